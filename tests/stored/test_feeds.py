"""The function `reader` of 0.7.0 had handled a and b, and left `feeds` in the stream's row of its lease table."""

import json
import unittest
from datetime import datetime

from moto.kinesis.models import kinesis_backends

from account import HERE, Account
from counting import CREATED_AT
from stack import ACCOUNT, REGION

ROWS = json.loads((HERE / "v20/rows.json").read_text())
OLD = "old-LeaseTable"
REFUSAL = f"ANOTHER lease table, so nothing is read: {OLD} was in use"
# The stored rows are those of the alias `live`.
FUNCTION = {"HANDLER": "lambda:handle", "TARGET_TIMEOUT_MS": "1000"}


class Feeds(unittest.TestCase):
    def load(self, situation: str) -> None:
        """Puts the situation's rows into the old table. The record c waits."""
        self.account = Account(self)
        self.stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        self.stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for data in b"a", b"b", b"c":
            self.account.put_record("key", data)
        self.account.create_table(OLD, "lease_key")
        for name, row in ROWS.items():
            if name.startswith(situation):
                self.account.client("dynamodb").put_item(TableName=OLD, Item=row)

    def test_a_new_table_is_refused_and_the_old_one_continues(self) -> None:
        for situation, settings in ("handler function", FUNCTION), ("inside the reader", {"HANDLER": "count"}):
            with self.subTest(situation):
                self.load(situation)
                self.assertIn(REFUSAL, self.account.run_function(**settings).result["errorMessage"])
                self.assertEqual(self.account.run_function(TABLE=OLD, **settings).result["records"], 1)

    def test_the_row_refuses_no_other_handler(self) -> None:
        self.load("handler function")
        self.assertEqual(self.account.run_function(**FUNCTION | {"HANDLER": "lambda:other"}).handled, list("abc"))

    def test_the_row_refuses_no_recreated_stream(self) -> None:
        self.load("handler function")
        self.stream.creation_datetime = datetime.fromisoformat("2026-12-27T20:00:00+00:00")
        self.assertEqual(self.account.run_function(**FUNCTION).handled, list("abc"))
