"""The tool continues from the rows and spools of backfills that 0.1.2 and 0.1.3 began, and shows their state."""

import json
import shutil
import unittest

from moto.dynamodb.models import dynamodb_backends

from account import HERE
from counting import StreamAccount, TableAccount
from stack import ACCOUNT, REGION

ITEMS = "abcdefghijklmno"
WITHOUT_C = '{"dynamodb.Keys.id.S": [{"anything-but": "c"}]}'
COUNTED_ONCE = dict.fromkeys(ITEMS.replace("c", ""), 1)


def stored_row(version, name):
    return json.loads((HERE / version / "rows.json").read_text())[name]


def status(account):
    return json.loads(account.run_tool("status", "--json").stdout)


class Killed(unittest.TestCase):
    version = "v6"

    def account_with(self, situation):
        account = TableAccount(self)
        for name in ITEMS:
            account.put_item(name)
        # Only the spool has this item, so a new scan would miss it.
        account.client("dynamodb").delete_item(TableName="orders", Key={"id": {"S": "a"}})
        # All that happened before the backfill's position.
        dynamodb_backends[ACCOUNT][REGION].get_table("orders").stream_shard.items.clear()

        account.load_backfill(self.version, situation)
        backfill = stored_row(self.version, f"{situation}: backfill")["backfill_id"]["S"]
        for file in HERE.glob(f"{self.version}/leasehold-backfill-{backfill}.*"):
            shutil.copyfile(file, account.folder / file.name)
        return account

    def repeat(self, account, pattern=WITHOUT_C):
        arguments = "backfill", "--apply", "--margin=1", f"--spool={account.folder}"
        return account.run_tool(*arguments, LEASEHOLD_FILTER=pattern)

    def assert_finishes(self, account):
        result = self.repeat(account)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(account.totals(), COUNTED_ONCE)
        after = status(account)
        self.assertEqual((after["paused"], after["backfill"], after["incomplete_since"]), (False, None, None))
        self.assertEqual(list(account.folder.glob("*.sqlite*")), [])

    def test_a_scan_continues_after_its_last_key(self):
        account = self.account_with("scan killed")
        before = status(account)["backfill"]
        self.assertEqual((before["phase"], before["items"]), ("preparing", 10))
        self.assertIsNotNone(before["heartbeat"])
        self.assert_finishes(account)

    def test_a_delivery_continues_after_its_count(self):
        account = self.account_with("delivery killed")
        for name in "abde":
            account.client("dynamodb").put_item(TableName="totals", Item={"id": {"S": name}, "seen": {"N": "1"}})
        self.assert_finishes(account)

    def test_a_delivery_is_refused_if_the_table_that_it_wrote_to_is_empty(self):
        account = self.account_with("delivery killed")
        self.assertIn("the table totals is empty", self.repeat(account).stderr)
        self.assertEqual(account.totals(), {})

    def test_another_filter_than_the_spools_is_refused(self):
        for situation in "scan killed", "delivery killed":
            with self.subTest(situation):
                account = self.account_with(situation)
                result = self.repeat(account, WITHOUT_C.replace('"c"', '"d"'))
                self.assertIn("the filter has changed", result.stderr)
                self.assertEqual(account.totals(), {})


class KilledInVersion7(Killed):
    """Its spools have no index of the keys, and its rows name the transaction tables."""

    version = "v7"

    def test_a_delivery_with_other_tables_is_refused(self):
        account = self.account_with("delivery killed")
        account.client("dynamodb").put_item(TableName="totals", Item={"id": {"S": "a"}, "seen": {"N": "1"}})
        account.create_table("others", "id")
        account.settings = account.settings | {"TRANSACTION_TABLES": "totals,others"}
        self.assertIn("its transaction tables have changed", self.repeat(account).stderr)
        self.assertEqual(account.totals(), {"a": 1})


class Status(unittest.TestCase):
    def test_only_an_abandoned_backfill_leaves_the_view_incomplete(self):
        for situation, is_incomplete in ("backfill abandoned:", True), ("backfill finished:", False):
            with self.subTest(situation):
                account = TableAccount(self)
                account.load_rows("v6", situation)
                self.assertEqual(status(account)["incomplete_since"] is not None, is_incomplete)

    def test_a_blocked_row_shows_its_root_error(self):
        account = StreamAccount(self)
        account.load_rows("v6", "blocked:")
        [shard] = status(account)["shards"]
        self.assertEqual(shard["blocked"]["error"], stored_row("v6", "blocked: shard")["blocked"]["M"]["error"]["S"])
        self.assertIn(": poison", account.run_tool("status").stdout)
