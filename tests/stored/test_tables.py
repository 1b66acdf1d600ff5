"""The function and the tool continue from what d62953f stored about a table's stream."""

import json
import unittest
from typing import Any

from account import HERE
from counting import TableAccount

STORED = HERE / "v4"
LAST_CHANGE = "1100000000017454423010"


class Tables(unittest.TestCase):
    def account_with(self, situation: str) -> TableAccount:
        account = TableAccount(self)
        account.load_rows("v4", f"{situation}:")
        return account

    def status(self, account: TableAccount) -> Any:
        # Without the variable, the tool can know the transaction tables only from the row.
        account.settings = {"STREAMS": "dynamodb:orders"}
        return json.loads(account.run_tool("status", "--all", "--json").stdout)

    def test_reading_continues_after_the_checkpoint(self) -> None:
        account = self.account_with("table read")
        account.put_item("c")
        account.run_function()
        self.assertEqual(account.totals(), {"c": 1})

    def test_status_shows_the_checkpoint_and_how_the_stream_is_consumed(self) -> None:
        status = self.status(self.account_with("table read"))
        self.assertEqual([(shard["state"], shard["checkpoint"]) for shard in status["shards"]], [("free", LAST_CHANGE)])
        consumption = {"deaggregate": False, "transaction_tables": ["totals"], "window_ms": 0, "local": False}
        self.assertLessEqual(consumption.items(), status["consumption"].items())

    def test_a_finished_shard_is_not_read_again_and_keeps_its_expiry(self) -> None:
        account = self.account_with("table finished")
        stored = json.loads((STORED / "rows.json").read_text())["table finished: shard"]
        self.assertEqual(account.run_function().result.get("records"), 0)
        row = account.client("dynamodb").get_item(TableName="leases", Key={"lease_key": stored["lease_key"]})["Item"]
        self.assertEqual(row["expires_at"], stored["expires_at"])
        self.assertEqual([shard["state"] for shard in self.status(account)["shards"]], ["finished"])

    def test_saved_positions_are_restored(self) -> None:
        account = TableAccount(self)
        account.put_item("c")
        result = account.run_tool("reset", f"--restore={STORED / 'table-positions.json'}", "--apply", "--yes")
        self.assertEqual(result.returncode, 0, result.stderr)
        account.run_function()
        self.assertEqual(account.totals(), {"c": 1})
