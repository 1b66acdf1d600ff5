"""The tool continues from the backfill's row and spool, and from the receipts' ranges, that 0.1.1 stored."""

import json
import shutil
import unittest

from account import HERE
from counting import QUEUE, CountingAccount, StreamAccount, TableAccount

STORED = HERE / "v5"


def redrive(account: CountingAccount, document: str):
    account.client("sqs").send_message(QueueUrl=account.queue, MessageBody=(STORED / document).read_text())
    return account.run_tool("redrive", f"--from={QUEUE}", "--apply", "--out-of-order", "--json")


def owed(account: CountingAccount):
    found = json.loads(account.run_tool("status", "--json").stdout)["owed"]
    return found and (found["records"], found["in_doubt"])


class Backfills(unittest.TestCase):
    def test_an_interrupted_delivery_is_finished_from_its_spool(self) -> None:
        account = TableAccount(self)
        account.load_backfill("v5", "backfill interrupted")
        [spool] = STORED.glob("*.sqlite")
        shutil.copyfile(spool, account.folder / spool.name)
        # The spool has the items a to e, and these two were delivered.
        for name in "be":
            account.client("dynamodb").put_item(TableName="totals", Item={"id": {"S": name}, "seen": {"N": "1"}})

        result = account.run_tool("backfill", "--apply", f"--spool={account.folder}")

        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(account.totals(), dict.fromkeys("abcde", 1))
        self.assertFalse(json.loads(account.run_tool("status", "--json").stdout)["paused"])

    def test_a_finished_backfill_covers_what_was_given_up_before_it(self) -> None:
        account = TableAccount(self)
        account.load_rows("v5", "backfill finished:")
        result = redrive(account, "table-queue-message.json")
        self.assertEqual((result.returncode, account.totals()), (0, {}), result.stderr)


class Ranges(unittest.TestCase):
    def test_a_receipt_with_a_range_is_redriven_once(self) -> None:
        account = StreamAccount(self)
        account.load_rows("v5", "given up:")
        self.assertEqual(owed(account), (5, 0))
        for _ in range(2):
            self.assertEqual(redrive(account, "queue-message.json").returncode, 0)
        self.assertEqual(account.totals(), dict.fromkeys("abcde", 1))

    def test_a_range_shows_that_a_rewind_covers_its_records(self) -> None:
        account = StreamAccount(self)
        account.load_rows("v5", "rewound to the start:")
        self.assertEqual(owed(account), (5, 5))
        account.run_function()
        self.assertEqual(account.totals(), dict.fromkeys("abcde", 1))
