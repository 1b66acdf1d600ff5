"""`leasehold redrive` recovers the records from failure documents that earlier releases wrote."""

import base64
import json
import shutil
import unittest
from datetime import datetime
from typing import Any

from account import HERE, Account, json_lines
from stack import arn

VERSIONS = [HERE / "v1", HERE / "v2", HERE / "v3"]


def contents(records: list[Any]) -> list[tuple[str, int | None, str, bytes]]:
    return [(r["sequence"], r["sub_sequence"], r["partition_key"], base64.b64decode(r["data"])) for r in records]


class Documents(unittest.TestCase):
    def redrive(self, account: Account, source: str, **variables: str) -> list[Any]:
        result = account.run_tool("redrive", f"--from={source}", "--handler=jsonl:records", "--apply", **variables)
        self.assertEqual(result.returncode, 0, result.stderr)
        records = json_lines((account.folder / "records").read_text())
        self.assertEqual({(r["stream"], r["shard"]) for r in records}, {("orders", "shardId-000000000000")})
        return records

    def redrive_message(self, account: Account, body: str) -> list[Any]:
        sqs = account.client("sqs")
        sqs.send_message(QueueUrl=sqs.create_queue(QueueName="failed")["QueueUrl"], MessageBody=body)
        return self.redrive(account, arn("sqs", "failed"))

    def assert_arrival_times(self, records: list[Any], document: str) -> None:
        batch = json.loads(document)["KinesisBatchInfo"]
        times = [batch[f"approximateArrivalOf{end}Record"].replace("Z", "+00:00") for end in ("First", "Last")]
        expected = [round(datetime.fromisoformat(time).timestamp() * 1000) for time in times]
        self.assertEqual([record["arrived_at"] for record in records], expected)

    def test_a_queue_message(self) -> None:
        for version in VERSIONS:
            with self.subTest(version.name):
                document = (version / "queue-message.json").read_text()
                records = self.redrive_message(Account(self), document)
                self.assertEqual(contents(records), [("1", None, "a", b"\xff\x00"), ("2", None, "b", b"two")])
                self.assert_arrival_times(records, document)

    def test_a_queue_message_whose_record_is_only_in_the_stream(self) -> None:
        for version in VERSIONS:
            with self.subTest(version.name):
                account = Account(self)
                account.put_record("large", b"from the stream")
                records = self.redrive_message(account, (version / "queue-message-without-payload.json").read_text())
                self.assertEqual(contents(records), [("1", None, "large", b"from the stream")])

    def test_the_files_of_export_and_of_skip(self) -> None:
        for name, expected in {
            "exported.jsonl": [("1", None, "a", b"\xff\x00"), ("2", None, "b", b"two")],
            "skipped.jsonl": [("2", None, "key", b"poison")],
        }.items():
            with self.subTest(name):
                # A copy, so that nothing can be written beside the stored file.
                account = Account(self)
                shutil.copy(HERE / "v3" / name, account.folder)
                self.assertEqual(contents(self.redrive(account, name)), expected)

    def test_an_object_with_a_namespace_and_records_of_an_aggregate(self) -> None:
        for version in VERSIONS:
            with self.subTest(version.name):
                account = Account(self)
                key, document = ((version / f"bucket-object.{suffix}").read_text() for suffix in ("key", "json"))
                account.client("s3").create_bucket(Bucket="failed")
                account.client("s3").put_object(Bucket="failed", Key=key, Body=document)
                records = self.redrive(account, "arn:aws:s3:::failed", LEASEHOLD_NAMESPACE="app")
                self.assertEqual(contents(records), [("1", 0, "key", b"one"), ("1", 1, "key", b"two")])
                self.assert_arrival_times(records, document)
