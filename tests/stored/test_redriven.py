"""A redrive of 0.3.0 delivered a file to the function `handle`, and another to the program `cat`. Both left a note."""

import shutil
import unittest

from account import HERE, Account
from local_aws import FUNCTION_KEY, Run


class Redriven(unittest.TestCase):
    def setUp(self) -> None:
        self.account = Account(self)
        self.account.run = Run()
        for name in "exported.jsonl", "exported.jsonl.redriven":
            shutil.copy(HERE / "v16" / name, self.account.folder)

    def redrive(self, code: int, *target: str) -> str:
        result = self.account.run_tool(
            "redrive",
            "--from=exported.jsonl",
            "--apply",
            *target,
            LEASEHOLD_TARGET_TIMEOUT_MS="10000",
            AWS_ACCESS_KEY_ID=FUNCTION_KEY,
            PATH="/usr/bin:/bin",
        )
        self.assertEqual(result.returncode, code, result.stderr)
        return result.stderr

    def test_the_same_targets_ask(self) -> None:
        for target in ["--handler=lambda:handle"], ["--handler=lambda:handle:live"], ["--", "cat"]:
            with self.subTest(target):
                self.assertIn("would get records TWICE", self.redrive(5, *target))
        self.assertEqual(self.account.target_events, [])

    def test_another_target_gets_the_records(self) -> None:
        self.assertIn("5 records applied", self.redrive(0, "--", "cat", "-"))
