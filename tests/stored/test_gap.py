"""The tool shows the gap and the failing reads that runs of 0.4.0 stored. The function continues from their rows."""

import json
import unittest
from typing import Any

from stored_account import StoredAccount, with_one_key
from test_notes import make_live

GAP_AT = 1799426896712


def status(account: StoredAccount) -> Any:
    return json.loads(account.run_tool("status", "--json").stdout)


def kinds(account: StoredAccount) -> list[str]:
    return [problem["kind"] for problem in status(account)["problems"]]


class Gap(unittest.TestCase):
    def test_a_gap_outlasts_runs_and_a_resume_until_it_is_cleared(self) -> None:
        account = StoredAccount(self, "v17", "gap", with_one_key("abcd"))
        self.assertEqual(account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000").handled, ["d"])
        self.assertIn("still has the GAP", account.run_tool("resume").stderr)
        self.assertEqual((status(account)["gap_at"], kinds(account)), (GAP_AT, ["gap"]))

        self.assertIn("Cleared the gap", account.run_tool("resume", "--clear-gap").stdout)
        self.assertEqual((status(account)["gap_at"], kinds(account)), (None, []))

    def test_failing_reads_are_shown_while_their_owners_lease_lasts(self) -> None:
        account = StoredAccount(self, "v17", "failing reads", with_one_key("abc"))
        self.assertIsNone(status(account)["shards"][0]["failing_reads"])

        make_live(account)
        [shard] = status(account)["shards"]
        self.assertIn("GetRecords", shard["failing_reads"]["error"])
        self.assertIsNone(shard["throttled_since"])
