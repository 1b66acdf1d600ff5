"""A run of 0.5.0 had handled a, b and c when its shard's row was deleted, and paused the stream."""

import json
import unittest

from local_aws import Run
from stored_account import SHARD_ROW, StoredAccount, with_one_key


class DeletedRow(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StoredAccount(self, "v18", "deleted row", with_one_key("abcd"))

    def run_function(self) -> Run:
        return self.account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000")

    def tool(self, code: int, *arguments: str) -> str:
        """Asserts the exit code, and returns all output."""
        result = self.account.run_tool(*arguments)
        self.assertEqual(result.returncode, code, result.stderr)
        return result.stdout + result.stderr

    def test_a_run_obeys_the_pause_and_creates_no_row(self) -> None:
        run = self.run_function()
        self.assertEqual((run.result["reason"], run.handled), ("paused", []))
        self.assertNotIn("Item", self.account.dynamodb.get_item(**SHARD_ROW))

    def test_the_stream_resumes_only_once_the_shard_has_a_position(self) -> None:
        self.assertIn("Deleted rows", self.tool(6, "status", "--exit-code"))
        self.assertIn("Deleted rows", self.tool(5, "resume"))

        self.tool(0, "reset", "--shard=0", "--after=3", "--apply", "--yes")
        self.tool(0, "resume")
        self.assertEqual(self.run_function().handled, ["d"])

    def test_an_interrupted_reset_keeps_the_pause_and_its_reason(self) -> None:
        self.account = StoredAccount(self, "v18", "reset after a deleted row", with_one_key("abcd"), shards=2)
        self.assertEqual(self.run_function().result["reason"], "paused")
        status = json.loads(self.account.run_tool("status", "--json").stdout)
        self.assertTrue(status["editing"])
        self.assertTrue(status["row_deleted"])
        self.tool(5, "resume")

        self.tool(0, "reset", "--to=trim_horizon", "--apply", "--yes")
        self.tool(0, "resume")
        self.assertEqual(self.run_function().handled, list("abcd"))
