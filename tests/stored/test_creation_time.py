"""A stored creation time fits its stream, whichever SDK has rounded it (§same-stream)."""

import unittest
from datetime import datetime

from moto.dynamodb.models import dynamodb_backends
from moto.kinesis.models import kinesis_backends

from account import Account
from stack import ACCOUNT, REGION

CREATED = datetime.fromisoformat("2026-12-26T08:52:13.396")
# What rows have for that time. The SDK may round it down, depending on its version and the service.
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

    def test_a_stored_time_may_differ_by_one_millisecond(self):
        for stream in STREAMS:
            self.account.run_function(STREAMS=stream)
        rows = self.stream_rows()
        times = [int(row["stream_created_at"]["N"]) for row in rows]
        self.assertEqual([time in (ROUNDED, EXACT) for time in times], [True, True], times)

        for offset, is_refused in (-2, True), (-1, False), (1, False), (2, True):
            for row, time in zip(rows, times, strict=True):
                self.dynamodb.put_item(TableName="leases", Item=row | {"stream_created_at": {"N": str(time + offset)}})
            for stream in STREAMS:
                with self.subTest(offset=offset, stream=stream):
                    status = self.account.run_tool("status", LEASEHOLD_STREAMS=stream)
                    self.assertEqual(status.returncode != 0, is_refused, status.stderr)
                    result = str(self.account.run_function(STREAMS=stream).result)
                    self.assertEqual("deleted and recreated" in result, is_refused, result)
