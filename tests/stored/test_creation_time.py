"""A stored creation time fits its stream, whichever SDK has rounded it (§same-stream)."""

import unittest
from datetime import datetime

from moto.dynamodb.models import dynamodb_backends
from moto.kinesis.models import kinesis_backends

from account import Account
from stack import ACCOUNT, REGION

CREATED = datetime.fromisoformat("2026-12-26T08:52:13.396")
# What rows have for that time. Some versions of the SDK round it down.
ROUNDED, EXACT = 1798275133395, 1798275133396
STREAMS = "orders", "dynamodb:changes"


class CreationTime(unittest.TestCase):
    def setUp(self):
        self.account = Account(self)
        self.account.create_source_table("changes")
        kinesis_backends[ACCOUNT][REGION].streams["orders"].creation_datetime = CREATED
        dynamodb_backends[ACCOUNT][REGION].get_table("changes").stream_shard.created_on = CREATED
        self.dynamodb = self.account.client("dynamodb")

    def stream_rows(self):
        return [row for row in self.dynamodb.scan(TableName="leases")["Items"] if "stream_created_at" in row]

    def test_the_time_is_stored_exactly_and_read_in_either_form(self):
        for stream in STREAMS:
            self.account.run_function(STREAMS=stream)
        rows = self.stream_rows()
        self.assertEqual([row["stream_created_at"] for row in rows], [{"N": str(EXACT)}] * 2)

        for stored, is_refused in (ROUNDED - 1, True), (ROUNDED, False), (EXACT + 1, False), (EXACT + 2, True):
            for row in rows:
                self.dynamodb.put_item(TableName="leases", Item=row | {"stream_created_at": {"N": str(stored)}})
            for stream in STREAMS:
                with self.subTest(stored=stored, stream=stream):
                    status = self.account.run_tool("status", LEASEHOLD_STREAMS=stream)
                    self.assertEqual(status.returncode != 0, is_refused, status.stderr)
                    result = str(self.account.run_function(STREAMS=stream).result)
                    self.assertEqual("deleted and recreated" in result, is_refused, result)
