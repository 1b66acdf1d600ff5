"""`leasehold set` on a real stack. tests/process/tool/set has its questions, refusals and failures."""

import json
import re
import time

from emulator import orders
from scenario import Scenario

TOOL = f"leasehold --function {orders.STREAM_STACK}"
AGE_LIMIT = 60
TAGS = [{"Key": "team", "Value": "orders"}]
FILTER = '{"data": {"product": ["green tea"]}}'


def order(product, number):
    return json.dumps({"product": product, "number": number})


class Set(Scenario):
    def test_a_filter_changes_and_old_records_outlive_the_age_limit(self):
        with self.emulator("set") as self.aws:
            self.deploy()
            self.aws.step("pause one stream, while the other keeps the run alive")
            self.aws.run(f"{TOOL} pause refunds --wait")
            waiting = [order("green tea", number) for number in range(3)]
            self.put("refunds", waiting)
            too_old_at = time.monotonic() + AGE_LIMIT + 1

            matching = self.change_the_filter()
            self.aws.wait_for("the records to pass the limit", lambda: time.monotonic() > too_old_at)
            self.resume_as_advised()
            self.aws.wait_for("the old records", lambda: set(waiting) <= set(orders.delivered(self.aws)))
            self.assertEqual(orders.delivered(self.aws), matching + waiting)

    def deploy(self):
        self.aws.step("deploy a reader of two streams that discards old records")
        orders.prepare_stream(self.aws)
        self.aws.client("kinesis").create_stream(StreamName="refunds", ShardCount=1)
        deployment = orders.stream_deployment().replace("StreamName=orders", "StreamName=orders,refunds")
        # The test sends the ticks itself, so that it need not wait for them. With a disabled schedule, `set --wait`
        # would wait for the new run too.
        schedule = """'Schedule="cron(0 0 1 1 ? 2099)"'"""
        settings = f"MaximumRecordAgeInSeconds={AGE_LIMIT} OnFailure=discard {schedule}"
        self.aws.run(f"{deployment} {settings} --tags team=orders")
        self.function = self.aws.outputs(orders.STREAM_STACK)["FunctionName"]
        self.tick()
        self.aws.wait_for("a run", lambda: self.aws.run(f"{TOOL} status --json").count('"state":"held"') == 2)

    def change_the_filter(self):
        """Returns the records that the handler has got."""
        self.aws.step("set a filter with spaces, from an empty folder")
        parameters, code = self.parameters(), self.code()
        self.set_and_take_over(f"mkdir empty && cd empty && {TOOL} set --wait Filter='{FILTER}'")
        self.assertEqual(self.parameters(), parameters | {"Filter": FILTER})
        self.assertEqual((self.stack()["Tags"], self.code()), (TAGS, code))

        records = [order(product, 10) for product in ("green", "tea", "green tea")]
        self.put("orders", records)
        self.assertEqual(self.aws.wait_for("the last record", lambda: orders.delivered(self.aws)), records[-1:])
        return records[-1:]

    def resume_as_advised(self):
        """§set-waits-for-old-runs"""
        self.aws.step("remove the limit with the command that resume prints")
        refusal = self.aws.run(f"{TOOL} resume refunds || test $? = 5")
        [command] = re.findall(r"help: to keep those records.*?`(leasehold .+?)`", refusal)
        self.set_and_take_over(command)
        self.aws.run(f"{TOOL} resume refunds")
        self.tick()

    def set_and_take_over(self, script):
        """Runs a `set --wait`, which must last until a tick has taken the shards over."""
        command = self.aws.spawn(script)
        self.aws.wait_for("the update", lambda: "Updated" in command.output() or command.process.poll() is not None)
        # Without an old run, the command would end after 2 s.
        time.sleep(5)
        self.assertIsNone(command.process.poll(), command.output())
        self.tick()
        self.assertNotIn("warning:", self.aws.finish(command))

    def tick(self):
        self.aws.client("lambda").invoke(FunctionName=self.function, InvocationType="Event", Payload=b"{}")

    def put(self, stream, records):
        for record in records:
            self.aws.client("kinesis").put_record(StreamName=stream, PartitionKey="key", Data=record.encode())

    def stack(self):
        return self.aws.client("cloudformation").describe_stacks(StackName=orders.STREAM_STACK)["Stacks"][0]

    def parameters(self):
        return {it["ParameterKey"]: it["ParameterValue"] for it in self.stack()["Parameters"]}

    def code(self):
        return self.aws.client("lambda").get_function_configuration(FunctionName=self.function)["CodeSha256"]
