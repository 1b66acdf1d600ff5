"""`check --wait` after a deployment that `set` did not make. tests/process/tool/check_wait.rs has the other states."""

import json
import time

from emulator import orders
from scenario import Scenario

CHECK = f"leasehold --function {orders.STREAM_STACK} check --strict"
STREAMS = ("orders", "refunds")


def record(product, stream, when):
    return json.dumps({"product": product, "stream": stream, "when": when})


def filter_for(*products):
    return json.dumps({"data": {"product": products}})


class CheckWait(Scenario):
    def test_records_are_lost_only_until_the_wait_has_ended(self):
        with self.emulator("check-wait") as self.aws:
            self.deploy()
            self.aws.step("widen the filter and add a stream, without `set`")
            self.update(StreamName=",".join(STREAMS), Filter=filter_for("tea", "coffee"))

            self.aws.step("release the producer after a check that does not wait")
            self.aws.run(CHECK)
            self.put_coffee("too early")
            # The old run has dropped the coffee by the time that it delivers this.
            tea = self.put("tea", "orders", "after the early coffee")
            self.aws.wait_for("the tea", lambda: tea in orders.delivered(self.aws))

            self.aws.step("release the producer after `check --wait`")
            self.check_and_wait("Waiting until no run from before")
            in_time = self.put_coffee("in time")
            self.aws.wait_for("the coffee", lambda: set(in_time) <= set(orders.delivered(self.aws)))
            self.assertCountEqual(orders.delivered(self.aws), [tea, *in_time])

    def deploy(self):
        self.aws.step("deploy a reader of one stream, whose filter matches only tea")
        orders.prepare_stream(self.aws)
        self.aws.client("kinesis").create_stream(StreamName="refunds", ShardCount=1)
        # The test sends the ticks itself, so that none comes between the update and the early records.
        self.aws.run(f"{orders.stream_deployment()} ScheduleState=DISABLED")
        self.update(Filter=filter_for("tea"))
        # `--strict` needs a record that the filter matches.
        for stream in STREAMS:
            self.put("tea", stream, "before the first run")
        self.check_and_wait("Waiting until a run has opened")
        self.aws.wait_for("a run", lambda: orders.is_held(self.aws, orders.STREAM_STACK))

    def update(self, **changes):
        """Changes the stack's parameters as a pipeline would, without the tool."""
        cloudformation = self.aws.client("cloudformation")

        def stack():
            return cloudformation.describe_stacks(StackName=orders.STREAM_STACK)["Stacks"][0]

        values = {it["ParameterKey"]: it["ParameterValue"] for it in stack()["Parameters"]} | changes
        cloudformation.update_stack(
            StackName=orders.STREAM_STACK,
            UsePreviousTemplate=True,
            Parameters=[{"ParameterKey": name, "ParameterValue": value} for name, value in values.items()],
            Capabilities=["CAPABILITY_IAM", "CAPABILITY_AUTO_EXPAND"],
        )
        self.aws.wait_for("the update", lambda: stack()["StackStatus"] == "UPDATE_COMPLETE")

    def check_and_wait(self, waiting):
        """Runs `check --wait`, which must stay in the wait that prints `waiting` until a tick has come."""
        command = self.aws.spawn(f"{CHECK} --wait")
        self.aws.wait_for(waiting, lambda: waiting in command.output() or command.process.poll() is not None)
        # With nothing to wait for, the command would end after 2 s.
        time.sleep(5)
        self.assertIsNone(command.process.poll(), command.output())
        self.assertIn(waiting, command.output().splitlines()[-1])

        function = self.aws.outputs(orders.STREAM_STACK)["FunctionName"]
        self.aws.client("lambda").invoke(FunctionName=function, InvocationType="Event", Payload=b"{}")
        self.aws.finish(command)

    def put_coffee(self, when):
        return [self.put("coffee", stream, f"{when} {number}") for stream in STREAMS for number in range(5)]

    def put(self, product, stream, when):
        data = record(product, stream, when)
        self.aws.client("kinesis").put_record(StreamName=stream, PartitionKey="key", Data=data.encode())
        return data
