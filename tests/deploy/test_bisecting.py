"""The real binary with a default stack's environment isolates a poison record from the rest of its batch."""

import base64
import json
import unittest

from local_aws import POISON, LocalAws
from stack import Stack, arn

EARLIER = [f"earlier-{number}" for number in range(60)]
LATER = [f"later-{number}" for number in range(39)]
SHARD_ROW = {"lease_key": {"S": "orders:shardId-000000000000"}}
# A blocked run lasts until its deadline. On a loaded machine, one run may be too short for all the halvings.
SHORT_RUN = {"run_ms": 20_000}
MOST_RUNS = 6


class DefaultStack(unittest.TestCase):
    def setUp(self):
        self.aws = LocalAws(self)

    def deploy(self, **given):
        """A stack whose only shard has one full batch, with a poison record in its middle."""
        stack = Stack(StartAt="trim_horizon", **given)
        table = stack.resources["LeaseTable"]
        schema = {key: table[key] for key in ("BillingMode", "AttributeDefinitions", "KeySchema")}
        self.aws.client("dynamodb").create_table(TableName=stack.environment["LEASEHOLD_TABLE"], **schema)
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=1)
        self.aws.put("orders", [*EARLIER, POISON, *LATER])
        return stack

    def blocking_range(self, stack):
        """The sequence numbers of the first and the last record that block the shard, if any do."""
        row = self.aws.client("dynamodb").get_item(TableName=stack.environment["LEASEHOLD_TABLE"], Key=SHARD_ROW)
        blocked = row.get("Item", {}).get("blocked")
        return [int(blocked["M"][end]["S"]) for end in ("first", "last")] if blocked else None

    def test_it_blocks_on_the_poison_record_alone_after_all_earlier_records(self):
        stack = self.deploy()
        self.aws.invocation_event = SHORT_RUN
        # moto numbers a shard's records from 1.
        poison_alone = [len(EARLIER) + 1] * 2
        handled = []
        for _ in range(MOST_RUNS):
            handled += self.aws.invoke(stack.environment).handled
            if self.blocking_range(stack) == poison_alone:
                break
        self.assertEqual(self.blocking_range(stack), poison_alone)
        self.assertEqual(handled, EARLIER)

    def test_with_a_retry_limit_only_the_poison_record_reaches_the_destination(self):
        sqs = self.aws.client("sqs")
        queue = sqs.create_queue(QueueName="failed")["QueueUrl"]
        stack = self.deploy(OnFailure=arn("sqs", "failed"), MaximumRetryAttempts=1)
        run = self.aws.invoke(stack.environment)
        self.assertEqual(run.result.get("reason"), "caught_up", run.result)
        self.assertEqual(run.handled, EARLIER + LATER)

        [message] = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)["Messages"]
        event = json.loads(json.loads(message["Body"])["payload"])
        given_up = [base64.b64decode(record["kinesis"]["data"]).decode() for record in event["Records"]]
        self.assertEqual(given_up, [POISON])
