"""What an earlier redrive of a file has left: the note of 0.3.0, and the marks of 0.4.0."""

import json
import shutil
import unittest

from account import HERE, Account
from local_aws import FUNCTION_KEY, Run


class FileAccount(Account):
    """Its reader invokes the function `handle`, without transactions."""

    def __init__(self, test: unittest.TestCase, *files: str) -> None:
        super().__init__(test)
        self.test = test
        self.run = Run()
        for name in files:
            shutil.copy(HERE / name, self.folder)

    def tool(self, code: int, *arguments: str) -> str:
        """Asserts the exit code, and returns all output."""
        result = self.run_tool(
            *arguments,
            LEASEHOLD_HANDLER="lambda:handle",
            LEASEHOLD_TARGET_TIMEOUT_MS="10000",
            AWS_ACCESS_KEY_ID=FUNCTION_KEY,
            PATH="/usr/bin:/bin",
        )
        self.test.assertEqual(result.returncode, code, result.stderr)
        return result.stdout + result.stderr


class Note(unittest.TestCase):
    """A redrive delivered the file to the function `handle`, and another to the program `cat`. Both left a note."""

    def setUp(self) -> None:
        self.account = FileAccount(self, "v16/exported.jsonl", "v16/exported.jsonl.redriven")

    def redrive(self, code: int, *options: str) -> str:
        return self.account.tool(code, "redrive", "--from=exported.jsonl", *options)

    def test_a_redrive_or_an_edit_asks(self) -> None:
        for options in ["--apply"], ["--apply", "--handler=lambda:handle:live"], ["--apply", "--", "cat"], ["--edit"]:
            with self.subTest(options):
                printed = self.redrive(5, *options)
                self.assertIn("may get records TWICE", printed)
                self.assertIn("at 2027-01-05T19:21:22.888Z", printed)
        self.assertEqual(self.account.target_events, [])

    def test_the_records_are_delivered_with_consent(self) -> None:
        self.assertIn("5 records applied", self.redrive(0, "--apply", "--out-of-order", "--yes"))
        note = "exported.jsonl.redriven"
        self.assertEqual((self.account.folder / note).read_bytes(), (HERE / "v16" / note).read_bytes())


class Marks(unittest.TestCase):
    """`skip` saved a, an aggregate of b, c and d, and e. The function then got a and b, and a program got all five."""

    def setUp(self) -> None:
        self.account = FileAccount(self, "v17/marked.jsonl")
        for row in json.loads((HERE / "v17/marked-rows.json").read_text()).values():
            self.account.client("dynamodb").put_item(TableName="leases", Item=row)

    def redrive(self, code: int, *options: str) -> str:
        redrive = ["redrive", "--from=marked.jsonl", "--apply", "--out-of-order", "--deaggregate"]
        return self.account.tool(code, *redrive, *options)

    def owed(self) -> int:
        return json.loads(self.account.tool(0, "status", "--json").splitlines()[0])["owed"]["records"]

    def test_each_target_stops_at_its_own_marks(self) -> None:
        self.assertIn("found 2 marked records", self.redrive(5, "--yes"))
        self.assertIn("found 5 marked records", self.redrive(5, "--yes", "--", "cat"))
        self.assertEqual(self.account.target_events, [])

    def test_the_unmarked_records_are_owed_until_they_are_delivered(self) -> None:
        self.assertEqual(self.owed(), 2)
        self.redrive(0, "--unconfirmed=delete")
        self.assertEqual((self.account.run.handled, self.owed()), (["c", "d", "e"], 0))
