"""The function continues from the lanes' positions that 0.1.6 stored, and their failures that 0.1.7 stored."""

import base64
import json
import unittest

from account import aggregate
from stored_account import Record, StoredAccount

# Each of the four keys has a lane of its own. A payload is its key and a number.
RECORDS: list[Record] = [
    *((payload[0], payload.encode()) for payload in ("a1", "d1", "b1", "a2", "d2")),
    ("l", aggregate("l", "l1", "l2", "l3", "l4")),
    *((payload[0], payload.encode()) for payload in ("b2", "a3")),
]
LANES = {"HANDLER": "lambda:handle", "PARALLELIZATION_FACTOR": "4", "DEAGGREGATE": "true", "BATCH_SIZE": "2"}


def handled(test: unittest.TestCase, version: str, situation: str, **settings: str) -> list[str]:
    """The payloads that a run delivers, by key and then in the order of their calls. The record a4 is new."""
    account = StoredAccount(test, version, situation, [*RECORDS, ("a", b"a4")])
    account.run_function(**LANES | settings)
    test.assertEqual(account.shard_row()["checkpoint"], {"S": "9"})

    records = (record["kinesis"] for event in account.target_events for record in event["Records"])
    return sorted((base64.b64decode(record["data"]).decode() for record in records), key=lambda it: it[0])


class Positions(unittest.TestCase):
    """The checkpoint is at a1. The lanes of a and b have finished, and the others have stopped before d1 and l3."""

    def test_a_run_repeats_nothing_that_the_positions_of_a_blocked_shard_cover(self) -> None:
        self.assertEqual(handled(self, "v10", "blocked"), ["a4", "d1", "d2", "l3", "l4"])

    def test_the_positions_outlast_a_crash_during_recovery(self) -> None:
        self.assertEqual(handled(self, "v10", "crashed"), ["a4", "d1", "d2", "l3", "l4"])

    def test_another_number_of_lanes_repeats_all_after_the_checkpoint(self) -> None:
        repeated = handled(self, "v10", "blocked", PARALLELIZATION_FACTOR="3")
        self.assertEqual(repeated, ["a2", "a3", "a4", "b1", "b2", "d1", "d2", "l1", "l2", "l3", "l4"])


class Failures(unittest.TestCase):
    def test_status_shows_the_failing_batch(self) -> None:
        for situation, field, first in ("faster lane", "lane_failure", "6"), ("lane batch", "blocked", "2"):
            with self.subTest(situation):
                account = StoredAccount(self, "v11", situation, RECORDS)
                [shard] = json.loads(account.run_tool("status", "--json").stdout)["shards"]
                self.assertEqual((shard[field]["first"], shard[field]["batch_records"]), (first, 2))
                self.assertIn("poison", shard[field]["error"])

    def test_a_run_handles_only_the_unfinished_records(self) -> None:
        self.assertEqual(handled(self, "v11", "faster lane"), ["a4", "d1", "d2", "l3", "l4"])
        self.assertEqual(handled(self, "v11", "lane batch"), ["a4", "d1", "d2"])
