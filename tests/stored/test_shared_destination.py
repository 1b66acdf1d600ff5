"""Two readers of 0.1.9 gave up the records a to e to one destination, and each document names its lease table.

The reader of `leases` has transactions, and that of `other-leases` has none.
"""

import json
import shutil
import unittest
from typing import Any

from account import HERE
from counting import BUCKET, QUEUE, StreamAccount

STORED = HERE / "v13"
DESTINATIONS = {"bucket": BUCKET, "queue": QUEUE}
WITHOUT_TRANSACTIONS = {"HANDLER": "jsonl:records", "DEAGGREGATE": "true"}


class SharedDestination(unittest.TestCase):
    def load(self, situation: str) -> None:
        self.account = StreamAccount(self)
        self.account.create_table("other-leases", "lease_key")
        self.account.load_rows("v13", f"{situation}:")
        for reader in "", "-other":
            if situation == "bucket":
                key, document = ((STORED / f"bucket-object{reader}.{suffix}").read_text() for suffix in ("key", "json"))
                self.account.client("s3").put_object(Bucket="failed", Key=key, Body=document)
            else:
                document = (STORED / f"queue-message{reader}.json").read_text()
                self.account.client("sqs").send_message(QueueUrl=self.account.queue, MessageBody=document)

    def redrive(self, source: str, *options: str) -> tuple[int, Any]:
        """The number of delivered records, and the batches that were left for each other table."""
        result = self.account.run_tool("redrive", f"--from={source}", "--apply", "--out-of-order", "--json", *options)
        self.assertEqual(result.returncode, 0, result.stderr)
        report = json.loads(result.stdout)
        return report["delivered"], report.get("left_of_tables")

    def test_each_table_gets_only_its_own_batch(self) -> None:
        for situation, destination in DESTINATIONS.items():
            with self.subTest(situation):
                self.load(situation)
                self.assertEqual(self.redrive(destination), (5, {"other-leases": 1}))
                self.assertEqual(self.account.totals(), dict.fromkeys("abcde", 1))

                self.account.settings = WITHOUT_TRANSACTIONS
                self.assertEqual(self.redrive(destination, "--table=other-leases", "--yes"), (5, None))

    def test_an_exported_file_is_delivered_whatever_table_it_names(self) -> None:
        self.load("bucket")
        self.account.settings = WITHOUT_TRANSACTIONS
        shutil.copy(STORED / "exported-other.jsonl", self.account.folder)
        self.assertEqual(self.redrive("exported-other.jsonl"), (5, None))
