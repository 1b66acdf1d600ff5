"""The function and the tool continue from what 0.1.4 stored about a call that hung, and about an invalid record.

Both times the record was c, the second of an aggregate.
"""

import base64
import json
import shutil
import unittest

from account import HERE, json_lines
from counting import QUEUE, StreamAccount

STORED = HERE / "v8"


class PendingCall(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StreamAccount(self)
        self.account.load_rows("v8", "pending:")

    def pending(self) -> object:
        [shard] = json.loads(self.account.run_tool("status", "--json").stdout)["shards"]
        return shard["pending"]

    def test_status_and_inspect_show_the_call(self) -> None:
        self.assertLessEqual({"since": 1798581148341, "first": "2", "records": 2}.items(), self.pending().items())
        [record] = json_lines(self.account.run_tool("inspect", "0", "--json").stdout)
        self.assertEqual(base64.b64decode(record["data"]), b"c")

    def test_the_next_owner_continues_with_the_calls_records(self) -> None:
        self.account.client("dynamodb").update_item(
            TableName="leases",
            Key={"lease_key": {"S": "orders:shardId-000000000000"}},
            UpdateExpression="SET lease_expiry = :past",
            ExpressionAttributeValues={":past": {"N": "1700000000000"}},
        )
        self.account.run_function()
        self.assertEqual(self.account.totals(), dict.fromkeys("cde", 1))
        self.assertIsNone(self.pending())


class InvalidRecord(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StreamAccount(self)
        self.account.load_rows("v8", "invalid:")
        message = (STORED / "queue-message.json").read_text()
        self.account.client("sqs").send_message(QueueUrl=self.account.queue, MessageBody=message)
        shutil.copy(STORED / "exported.jsonl", self.account.folder)

    def test_a_dry_run_shows_the_reason_and_the_error(self) -> None:
        result = self.account.run_tool("redrive", f"--from={QUEUE}")
        self.assertRegex(result.stdout + result.stderr, r"(?s)RecordInvalid.*LeaseholdInvalid: not an order")

    def test_the_message_and_its_exported_copy_apply_it_once(self) -> None:
        for source in QUEUE, "exported.jsonl":
            result = self.account.run_tool("redrive", f"--from={source}", "--apply", "--out-of-order")
            self.assertEqual(result.returncode, 0, result.stderr)
            self.assertEqual(self.account.totals(), {"c": 1})
