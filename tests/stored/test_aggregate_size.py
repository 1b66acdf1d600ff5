"""A redrive of 0.5.0 unpacked an aggregate of b, c and d, and stored its size in the receipt. Only c failed."""

import json
import shutil
import unittest

from account import HERE
from counting import StreamAccount


class AggregateSize(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StreamAccount(self)
        self.account.load_rows("v18", "aggregate:")
        shutil.copy(HERE / "v18/rest.jsonl", self.account.folder)

    def owed(self) -> int:
        return json.loads(self.account.run_tool("status", "--json").stdout)["owed"]["records"]

    def test_the_last_user_record_settles_the_aggregate_and_is_applied_once(self) -> None:
        self.assertEqual(self.owed(), 1)
        for _ in range(2):
            result = self.account.run_tool("redrive", "--from=rest.jsonl", "--apply", "--out-of-order")
            self.assertEqual(result.returncode, 0, result.stderr)
            self.assertEqual((self.account.totals(), self.owed()), ({"c": 1}, 0))
