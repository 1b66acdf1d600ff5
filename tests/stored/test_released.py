"""The function and the tool continue from a row that 0.2.0 released during its wait for a left call.

The records a and b were handled, and the reader was killed during the call of c.
"""

import json
import time
import unittest

from account import HERE, json_lines
from stored_account import SHARD_ROW, StoredAccount, with_one_key

POSITIONS = HERE / "v15/positions.json"


def released(test):
    return StoredAccount(test, "v15", "released", with_one_key("abc"))


def run(account):
    return account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="5000")


def recent_positions(account):
    """A copy of the file as if it were saved a minute ago. A restore asks once a checkpoint has left the retention."""
    positions = json.loads(POSITIONS.read_text())
    [shard] = positions["shards"].values()
    shift = int(time.time() - 60) * 1000 - positions["saved_at"]
    positions["saved_at"] += shift
    shard["checkpoint_at"] += shift
    copy = account.folder / POSITIONS.name
    copy.write_text(json.dumps(positions))
    return copy


class ReleasedRow(unittest.TestCase):
    def test_status_shows_its_checkpoint_and_no_owner(self):
        [status] = json_lines(released(self).run_tool("status", "--json").stdout)
        [shard] = status["shards"]
        self.assertEqual((shard["checkpoint"], shard["owner"]), ("2", None))

    def test_the_next_owner_waits_from_its_expiry_and_then_removes_that(self):
        account = released(self)
        expiry = int(time.time())
        account.dynamodb.update_item(
            **SHARD_ROW,
            UpdateExpression="SET lease_expiry = :now",
            ConditionExpression="attribute_exists(lease_expiry)",
            ExpressionAttributeValues={":now": {"N": str(expiry * 1000)}},
        )
        self.assertEqual(run(account).handled, ["c"])
        # The reader estimates the table's clock from headers in whole seconds.
        self.assertGreaterEqual(time.time(), expiry + 4)
        self.assertNotIn("lease_expiry", account.shard_row())

    def test_a_pause_without_settings_waits_for_the_timeout_in_the_streams_row(self):
        account = released(self)
        account.load_rows("v15", "continued")
        expiry = int(time.time()) + 10
        account.dynamodb.update_item(
            **SHARD_ROW,
            UpdateExpression="SET lease_expiry = :later",
            ExpressionAttributeValues={":later": {"N": str(expiry * 1000)}},
        )
        result = account.run_tool("pause", "--wait")
        # The row's timeout is 5 s, and a cold start 10 s. The table's clock is known only in whole seconds.
        self.assertGreaterEqual(time.time(), expiry + 14)
        self.assertEqual(result.returncode, 0, result.stderr)


class Positions(unittest.TestCase):
    def test_a_file_that_names_its_table_is_restored(self):
        self.assertEqual(json.loads(POSITIONS.read_text())["table"], "leases")
        account = released(self)
        self.assertEqual(run(account).handled, ["c"])
        result = account.run_tool("reset", f"--restore={POSITIONS}", "--apply", "--yes")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(run(account).handled, ["c"])

    def test_its_counters_let_a_script_undo_a_rewind(self):
        account = released(self)
        saved = json.loads(account.run_tool("positions").stdout)
        self.assertEqual(saved["counters"], json.loads(POSITIONS.read_text())["counters"])
        rewind = ["reset", "--to=trim_horizon", "--apply"]
        for command in ["pause"], rewind, ["reset", f"--restore={recent_positions(account)}", "--apply"]:
            result = account.run_tool(*command)
            self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("CANCELS the replay", result.stdout)
