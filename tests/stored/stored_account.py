"""A local AWS account in the state in which a release left it: its records, and its stored rows."""

import base64
import json
import threading
import unittest
from collections.abc import Iterable
from datetime import datetime
from typing import Any

from moto.kinesis.models import kinesis_backends
from werkzeug import Response

from account import HERE, Account
from counting import CREATED_AT
from local_aws import RUN_SECONDS
from stack import ACCOUNT, REGION

SHARD_ROW = {"TableName": "leases", "Key": {"lease_key": {"S": "orders:shardId-000000000000"}}}

# A partition key and a payload.
Record = tuple[str, bytes]


def with_one_key(payloads: Iterable[str]) -> list[Record]:
    return [("key", payload.encode()) for payload in payloads]


class StoredAccount(Account):
    """Has the rows of a situation as they were stored, so that any lease has expired."""

    def __init__(
        self, test: unittest.TestCase, version: str, situation: str, records: list[Record], shards: int = 1
    ) -> None:
        super().__init__(test, shards)
        stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for key, data in records:
            self.put_record(key, data)

        self.dynamodb = self.client("dynamodb")
        for name, row in json.loads((HERE / version / "rows.json").read_text()).items():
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
