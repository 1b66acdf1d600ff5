"""A redrive of 0.6.0 kept c and d of a paused stream, and stored that their batch ends at e."""

import json
import unittest

from account import HERE
from counting import StreamAccount

KEPT = HERE / "v19/kept-with-batch-end.jsonl"


class KeptAccount(StreamAccount):
    """Has the rows that the redrive left, and its kept file as `kept.jsonl`."""

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        for row in json.loads((HERE / "v19/kept-rows.json").read_text()).values():
            self.client("dynamodb").put_item(TableName="leases", Item=row)
        self.kept = self.folder / "kept.jsonl"
        self.kept.write_bytes(KEPT.read_bytes())


class BatchEnd(unittest.TestCase):
    def test_the_guard_goes_by_the_end_of_the_batch(self) -> None:
        account = KeptAccount(self)
        result = account.run_tool("redrive", "--from=kept.jsonl", "--apply")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(account.totals(), {"c": 1, "d": 1})

    def test_without_that_end_the_records_count_as_overtaken(self) -> None:
        account = KeptAccount(self)
        document = json.loads(KEPT.read_text())
        del document["leasehold"]["batchEndSequenceNumber"]
        account.kept.write_text(json.dumps(document))
        result = account.run_tool("redrive", "--from=kept.jsonl", "--apply")
        self.assertEqual((result.returncode, account.totals()), (5, {}), result.stderr)
        self.assertIn("the reader has gone past these records", result.stderr)
