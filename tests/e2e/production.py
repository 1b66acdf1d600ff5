"""Takes a tutorial's running stack to production, with the commands of docs/production.md."""

import io
import json
import zipfile
from collections import Counter

from emulator import ACCOUNT, ROOT, manual

PAGE = "docs/production.md"
PAGES_ACCOUNT = "111122223333"
PAGES_STACK = "orders-reader"
# The stacks of the two tutorials.
RUST_STACK = "order-counts"
PYTHON_STACK = "counts-reader"
BAD_ORDER = '{"product":"tea","quantity":"two"}'
COMMANDS = [command for block in manual.blocks((ROOT / PAGE).read_text("utf-8")) for command in block]
ALWAYS, ADDS, OVERWRITES, RETRY_LIMIT, PROTECTION = filter(manual.assignments, COMMANDS)


def for_stack(command, stack):
    """The page's command, with the emulator's account and this stack's name."""
    return command.replace(PAGES_ACCOUNT, ACCOUNT).replace(PAGES_STACK, stack)


class Update:
    """`shell` is the terminal that deployed the stack, and `totals` are those that the tutorial ends with."""

    def __init__(self, test, shell, stack, totals):
        self.test = test
        self.aws = test.aws
        self.shell = shell
        self.stack = stack
        self.expected = Counter(totals)
        # The sequence number of each product's last order, since the handler began to keep a copy.
        self.expected_copy = {}
        self.has_copy = False
        self.outputs = self.aws.outputs(stack)
        self.topic = self.aws.client("sns").create_topic(Name="alarms")["TopicArn"]
        self.queue = self.aws.client("sqs").create_queue(QueueName="orders-failed")["QueueUrl"]

    def keep_a_copy(self, function):
        """Totals are right in any order. This handler also shows whether a product's last order came last."""
        code = io.BytesIO()
        with zipfile.ZipFile(code, "w") as archive:
            archive.write(ROOT / "examples/python-counts/app.py", "tutorial_app.py")
            archive.write(ROOT / "tests/e2e/copying_handler.py", "app.py")
        self.aws.client("lambda").update_function_code(FunctionName=function, ZipFile=code.getvalue())
        self.has_copy = True

    def change_while_orders_arrive(self):
        self.aws.step(f"{self.stack}: go to production while orders arrive")
        self.test.assertEqual(self.totals(), self.expected)
        # Only the Rust handler reports a bad order as invalid, so that the reader gives it up without a limit.
        limit = [] if self.stack == RUST_STACK else [RETRY_LIMIT]
        # The protection changes the function, but none of its variables. If it came last, a run from just before it
        # would never be superseded, and `set --wait` would wait for that run's whole timeout.
        self.change(ALWAYS, PROTECTION, ADDS, *limit)

        self.test.assertEqual(self.aws.outputs(self.stack), self.outputs)
        alarms = self.aws.client("cloudwatch").describe_alarms(AlarmNamePrefix=self.stack)["MetricAlarms"]
        self.test.assertEqual({tuple(alarm["AlarmActions"]) for alarm in alarms}, {(self.topic,)})
        table = self.aws.client("dynamodb").describe_table(TableName=self.outputs["LeaseTableName"])["Table"]
        self.test.assertTrue(table["DeletionProtectionEnabled"])

    def park_in_a_bucket(self):
        self.shell.run('aws --endpoint-url "$AWS_ENDPOINT_URL" s3 mb s3://orders-failed')
        # The other stack has the ready-made reader, which needs no edits.
        if self.stack == RUST_STACK:
            # The prebuilt binary has every feature, so SAM would find no changed resource without this edit.
            self.shell.run("sed -i.old 's/Description: !Sub Starts a run/& again/' template.yaml")
            for command in manual.block_with(PAGE, "Cargo.toml"):
                self.shell.run(for_stack(command, self.stack))
        # Without retries, the Python handler's bad orders are parked a minute sooner.
        self.change(f"{OVERWRITES} MaximumRetryAttempts=0")

    def change(self, *commands):
        """Types these `set` commands while orders arrive, and waits until a run has all the new values."""
        earlier = self.take_overs()
        for command in commands:
            self.shell.run(for_stack(command, self.stack), meanwhile=lambda: self.order("tea"))
        self.tick()
        self.order_until_the_new_run_takes_over(earlier)
        # That may have been the run of a tick between two commands.
        self.shell.run(f"leasehold --function {self.stack} set --wait")
        self.assert_exact_totals()

    def give_up_a_bad_order(self):
        self.aws.step(f"{self.stack}: a bad order goes to the queue, and its neighbours count")
        self.order("coffee")
        bad_order = self.put("tea", BAD_ORDER)
        self.order("tea")
        self.assert_exact_totals()
        sqs = self.aws.client("sqs")
        [message] = sqs.receive_message(QueueUrl=self.queue, MaxNumberOfMessages=10)["Messages"]
        # A redrive refuses a queue with hidden messages.
        sqs.change_message_visibility(QueueUrl=self.queue, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=0)
        self.test.assertEqual(json.loads(message["Body"])["KinesisBatchInfo"]["batchSize"], 1)
        return bad_order

    def tick(self):
        """Saves the wait for the schedule."""
        self.aws.client("lambda").invoke(FunctionName=self.outputs["FunctionName"], InvocationType="Event")

    def lift_the_protection(self):
        table = self.outputs["LeaseTableName"]
        self.aws.client("dynamodb").update_table(TableName=table, DeletionProtectionEnabled=False)

    def take_overs(self):
        return sum("run_superseded" in message for message in self.aws.log_messages(self.outputs["LogGroupName"]))

    def order_until_the_new_run_takes_over(self, earlier):
        def order_and_look():
            self.order("tea")
            return self.take_overs() > earlier

        self.aws.wait_for("the new run to take over", order_and_look)

    def assert_exact_totals(self):
        """The stream has one shard, so the order of a new product is counted after all earlier ones."""
        last = f"product-{len(self.expected)}"
        self.order(last)
        self.aws.wait_for("the last order's total", lambda: last in self.totals())
        self.test.assertEqual(self.totals(), self.expected)
        if self.has_copy:
            self.test.assertEqual(self.copy(), self.expected_copy)

    def order(self, product):
        self.expected_copy[product] = self.put(product, json.dumps({"product": product, "quantity": 1}))
        self.expected[product] += 1

    def put(self, key, data):
        reply = self.aws.client("kinesis").put_record(StreamName="orders", PartitionKey=key, Data=data.encode())
        return int(reply["SequenceNumber"])

    def totals(self):
        return {item["id"]["S"]: int(item["sold"]["N"]) for item in self.items()}

    def copy(self):
        return {item["id"]["S"]: int(item["latest"]["S"]) for item in self.items() if "latest" in item}

    def items(self):
        return self.aws.client("dynamodb").scan(TableName="counts", ConsistentRead=True)["Items"]
