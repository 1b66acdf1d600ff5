"""A reader of 0.6.0 gave up the record a to a bucket, and then b to a queue, which was exported."""

import json
import shutil
import subprocess
import unittest

from account import HERE
from counting import BUCKET, QUEUE
from local_aws import FUNCTION_KEY, Run
from stored_account import StoredAccount, with_one_key

STORED = HERE / "v19"
SETTINGS = {
    "HANDLER": "lambda:handle",
    "TARGET_TIMEOUT_MS": "5000",
    "MAXIMUM_RETRY_ATTEMPTS": "0",
    "ON_FAILURE": QUEUE,
}
APPLY = ["redrive", "--apply", "--out-of-order"]


class ChangedDestination(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StoredAccount(self, "v19", "changed destination", with_one_key("ab"))
        self.account.run = Run()
        s3 = self.account.client("s3")
        s3.create_bucket(Bucket="failed")
        key = (STORED / "earlier-bucket-object.key").read_text()
        s3.put_object(Bucket="failed", Key=key, Body=(STORED / "earlier-bucket-object.json").read_bytes())
        sqs = self.account.client("sqs")
        queue = sqs.create_queue(QueueName="failed")["QueueUrl"]
        sqs.send_message(QueueUrl=queue, MessageBody=(STORED / "exported-queue-message.json").read_text())

    def tool(self, code: int, *arguments: str) -> subprocess.CompletedProcess[str]:
        variables = {f"LEASEHOLD_{name}": value for name, value in SETTINGS.items()}
        # Only calls with this key reach the handler function.
        result = self.account.run_tool(*arguments, AWS_ACCESS_KEY_ID=FUNCTION_KEY, **variables)
        self.assertEqual(result.returncode, code, result.stderr)
        return result

    def earlier_batches(self) -> dict[str, int]:
        status = json.loads(self.tool(0, "status", "--json").stdout)
        return {stored["destination"]: stored["batches"] for stored in status["stored_earlier"]}

    def test_status_counts_the_earlier_bucket_until_its_redrive(self) -> None:
        self.assertEqual(self.earlier_batches(), {BUCKET: 1})
        self.tool(0, *APPLY, f"--from={BUCKET}")
        self.assertEqual((self.account.batches(), self.earlier_batches()), (["a"], {}))

    def test_a_run_without_a_destination_keeps_both_entries(self) -> None:
        self.account.run_function()
        row = self.account.dynamodb.get_item(TableName="leases", Key={"lease_key": {"S": "orders"}})["Item"]
        self.assertNotIn("on_failure", row)
        self.assertEqual({entry.split()[0] for entry in row["earlier_on_failure"]["SS"]}, {BUCKET, QUEUE})

    def test_the_export_stops_after_the_redrive_of_its_queue(self) -> None:
        export = shutil.copy(STORED / "noted-export.jsonl", self.account.folder)
        self.tool(0, *APPLY)
        self.assertIn("found 1 marked record", self.tool(5, *APPLY, f"--from={export}").stderr)
        self.assertEqual(self.account.batches(), ["b"])
