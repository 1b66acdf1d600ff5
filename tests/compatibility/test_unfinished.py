"""The function and the archive example continue from the calls and windows that 0.1.5 left unfinished."""

import base64
import gzip
import json
import threading
import unittest
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest import mock

from moto.kinesis.models import kinesis_backends
from werkzeug import Response

from account import HERE, SETTINGS, Account, json_lines
from counting import CREATED_AT
from local_aws import BINARY, RUN_SECONDS
from stack import ACCOUNT, REGION

STORED = HERE / "stored/v9"
SHARD_ROW = {"TableName": "leases", "Key": {"lease_key": {"S": "orders:shardId-000000000000"}}}
ARCHIVE = Path(BINARY).parent / "examples/archive"


class StoredAccount(Account):
    """Has the rows of a situation as they were stored, so that any lease has expired."""

    def __init__(self, test: unittest.TestCase, situation: str, payloads: list[str]) -> None:
        super().__init__(test)
        stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for payload in payloads:
            self.put_record("key", payload.encode())

        self.dynamodb = self.client("dynamodb")
        for name, row in json.loads((STORED / "rows.json").read_text()).items():
            if name.startswith(f"{situation}:"):
                self.dynamodb.put_item(TableName="leases", Item=row)

        self.rows_at_calls: list[dict[str, Any]] = []
        # Calls return only while it is set.
        self.answering = threading.Event()
        self.answering.set()
        test.addCleanup(self.answering.set)

    def shard_row(self) -> dict[str, Any]:
        return self.dynamodb.get_item(**SHARD_ROW)["Item"]

    def target(self, event: Any) -> Response:
        self.rows_at_calls.append(self.shard_row())
        self.answering.wait(RUN_SECONDS)
        return super().target(event)

    def batches(self) -> list[str]:
        """Each call's payloads, joined."""
        calls = (event["Records"] for event in self.target_events)
        return ["".join(base64.b64decode(it["kinesis"]["data"]).decode() for it in call) for call in calls]


class CrashedFinalCall(unittest.TestCase):
    def test_the_next_owner_counts_on_and_closes_the_window(self) -> None:
        account = StoredAccount(self, "final call", list("abc"))
        account.reply = {"state": {}}
        account.run_function(HANDLER="lambda:handle", TUMBLING_WINDOW_IN_SECONDS="10")

        self.assertEqual(account.batches()[:2], ["", "c"])
        final = account.target_events[0]
        self.assertEqual((final["isFinalInvokeForWindow"], final["state"]), (True, {"count": 2}))
        # The stored call, and this one.
        self.assertEqual(account.rows_at_calls[0]["window"]["M"]["unended"], {"N": "2"})
        self.assertNotIn("unended", account.shard_row()["window"]["M"])


class CutOffCall(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StoredAccount(self, "cut off", list("abcde"))

    def test_the_next_owner_starts_with_exactly_its_records(self) -> None:
        self.account.run_function(HANDLER="lambda:handle")
        first, *later = self.account.batches()
        self.assertEqual((first, "".join(later)), ("bc", "de"))
        self.assertNotIn("attempts", self.account.shard_row())

    def test_the_next_run_that_cuts_it_off_fails(self) -> None:
        self.account.answering.clear()
        self.account.invocation_event = {"run_ms": 10_000}
        run = self.account.run_function(HANDLER="lambda:handle")
        self.assertIn("did not finish", run.result["errorMessage"])


class Archive(unittest.TestCase):
    def test_staged_parts_are_joined_under_the_key_that_the_release_gave_them(self) -> None:
        account = StoredAccount(self, "archive", [json.dumps({"id": name}) for name in "abcd"])
        s3 = account.client("s3")
        s3.create_bucket(Bucket="archive")
        for part in STORED.glob("archive/parts/*/*/*"):
            s3.put_object(Bucket="archive", Key=str(part.relative_to(STORED / "archive")), Body=part.read_bytes())

        with mock.patch("local_aws.BINARY", ARCHIVE):
            account.invoke(SETTINGS | {"ARCHIVE_BUCKET": "archive", "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS": "10"})

        # Under another key, a final call that is repeated after an upgrade would archive its records twice.
        joined = s3.get_object(Bucket="archive", Key=(STORED / "archive-object.key").read_text())["Body"].read()
        self.assertEqual(json_lines(gzip.decompress(joined).decode()), [{"id": name} for name in "abc"])
        self.assertEqual(account.shard_row()["checkpoint"], {"S": "4"})
