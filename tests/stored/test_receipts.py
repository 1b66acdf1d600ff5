"""`leasehold redrive` applies exactly the records that the receipts and rewind logs of d62953f leave pending."""

import json
import shutil
import unittest

from account import HERE
from counting import BUCKET, QUEUE, CountingAccount, StreamAccount, TableAccount

STORED = HERE / "v4"
UNCONFIRMED = 5


def once(names: str) -> dict[str, int]:
    return dict.fromkeys(names, 1)


class Receipts(unittest.TestCase):
    def redrive(self, account: CountingAccount, situation: str | None, document: str, code: int = 0) -> dict[str, int]:
        """Redrives a stored document from where it was written, beside a situation's rows. Returns the report."""
        if situation:
            account.load_rows("v4", f"{situation}:")
        path = STORED / document
        variables: dict[str, str] = {}
        if path.suffix == ".jsonl":
            # A copy, so that nothing can be written beside the stored file.
            options = [f"--from={shutil.copy(path, account.folder)}"]
        elif path.stem.endswith("bucket-object"):
            key = path.with_suffix(".key").read_text()
            account.client("s3").put_object(Bucket="failed", Key=key, Body=path.read_bytes())
            options = [f"--from={BUCKET}"]
            variables["LEASEHOLD_NAMESPACE"] = "app"
        else:
            account.client("sqs").send_message(QueueUrl=account.queue, MessageBody=path.read_text())
            options = [f"--from={QUEUE}"]
        result = account.run_tool("redrive", *options, "--apply", "--out-of-order", "--json", **variables)
        self.assertEqual(result.returncode, code, result.stderr)
        return json.loads(result.stdout)

    def test_every_kind_of_document_is_applied_once_however_often_it_is_redriven(self) -> None:
        for kind, situation, document, pending in [
            (StreamAccount, "given up", "queue-message.json", "abcde"),
            (StreamAccount, "given up", "exported.jsonl", "abcde"),
            (StreamAccount, "given up to a bucket", "bucket-object.json", "abcde"),
            (StreamAccount, "skipped", "skipped.jsonl", "e"),
            (TableAccount, "table given up", "table-queue-message.json", "ab"),
            (TableAccount, "table given up", "table-exported.jsonl", "ab"),
            (TableAccount, "table given up to a bucket", "table-bucket-object.json", "ab"),
        ]:
            with self.subTest(document):
                account = kind(self)
                self.assertEqual(self.redrive(account, situation, document)["delivered"], len(pending))
                self.assertEqual(self.redrive(account, None, document)["delivered"], 0)
                self.assertEqual(account.totals(), once(pending))

    def test_records_that_a_receipt_marks_are_not_applied_again(self) -> None:
        for situation, document, pending in [
            ("partly redriven", "queue-message.json", "c"),
            ("partly redriven", "kept.jsonl", "c"),
            ("redriven", "queue-message.json", ""),
            ("redriven", "kept.jsonl", ""),
        ]:
            with self.subTest(situation, document=document):
                account = StreamAccount(self)
                self.redrive(account, situation, document)
                self.assertEqual(account.totals(), once(pending))

    def test_a_document_whose_receipt_is_missing_is_kept(self) -> None:
        for kind, document, count in (StreamAccount, "exported.jsonl", 5), (TableAccount, "table-exported.jsonl", 2):
            with self.subTest(document):
                account = kind(self)
                report = self.redrive(account, None, document, UNCONFIRMED)
                self.assertEqual((report["unconfirmed"], account.totals()), (count, {}))

    def test_records_that_a_rewind_covers_are_left_to_the_replay(self) -> None:
        for situation, pending in {
            "rewound to the start": "",
            "rewound into an aggregate": "ab",
            "rewound to a time": "abcd",
        }.items():
            with self.subTest(situation):
                account = StreamAccount(self)
                report = self.redrive(account, situation, "exported.jsonl", UNCONFIRMED)
                self.assertEqual((report["unconfirmed"], account.totals()), (5 - len(pending), once(pending)))

    def test_a_redrive_and_the_replay_together_apply_each_record_once(self) -> None:
        account = StreamAccount(self)
        self.redrive(account, "rewound into an aggregate", "exported.jsonl", UNCONFIRMED)
        account.run_function()
        self.assertEqual(account.totals(), once("abcde"))
