"""`status` diagnoses a shard from the pace that an owner of 0.6.0 left in its row, and the function continues there.

The records had arrived 40 ms apart, with a key each. A call of five records took about 2 s.
"""

import json
import time
import unittest

from account import HERE
from stored_account import StoredAccount

# The first of the stream's records. The checkpoint is at the 60th.
RECORDS = [(f"key {number}", str(number).encode()) for number in range(63)]
ROWS = json.loads((HERE / "v19" / "pace-rows.json").read_text())
FIGURES = {
    "period_s": 21,
    "speed_percent": [11, 8],
    "handler_percent": 95,
    "commit_percent": 0,
    "failing_percent": 0,
    "rejected_percent": 0,
    "waiting_percent": 0,
    "call_ms": 2051,
    "call_records": 5,
    "largest_success": 5,
    "largest_failure": 0,
    "top_key_percent": 10,
    "throttled_percent": 0,
    "paced_percent": 0,
    "cpu_percent": 36,
    "memory_mb": 128,
    "lanes": 1,
    "batch_size": 5,
}


def stored(test):
    # This situation has a file of its own, so no row is loaded from rows.json.
    account = StoredAccount(test, "v18", "behind", RECORDS)
    for row in ROWS.values():
        account.dynamodb.put_item(TableName="leases", Item=row)
    return account


def status(account):
    return json.loads(account.run_tool("status", "--json").stdout)


class Pace(unittest.TestCase):
    def test_a_held_row_gives_its_figures_and_the_diagnosis(self):
        account = stored(self)
        row = account.shard_row()
        now_ms = int(time.time()) * 1000
        row["lease_expiry"]["N"] = row["owner_notes"]["M"]["expiry"]["N"] = str(now_ms + 3_600_000)
        row["checkpoint_at"]["N"] = str(now_ms - 1_200_000)
        account.dynamodb.put_item(TableName="leases", Item=row)

        found = status(account)
        self.assertEqual(found["shards"][0]["pace"], FIGURES)
        [problem] = found["problems"]
        diagnosis = [problem[name] for name in ("kind", "trend", "bottleneck", "parameters")]
        self.assertEqual(diagnosis, ["lag", "falling_behind", "handler", ["ParallelizationFactor=10"]])

    def test_the_next_owner_continues_and_keeps_no_figures(self):
        account = stored(self)
        row = account.shard_row()
        # The lease has long expired, whenever this test runs.
        row["lease_expiry"]["N"] = row["owner_notes"]["M"]["expiry"]["N"] = "1"
        account.dynamodb.put_item(TableName="leases", Item=row)
        self.assertIsNone(status(account)["shards"][0]["pace"])

        run = account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000")
        self.assertEqual(run.handled, ["60", "61", "62"])
        self.assertNotIn("owner_notes", account.shard_row())
