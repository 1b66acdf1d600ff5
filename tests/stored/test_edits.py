"""`leasehold redrive` honours an edit of 0.1.3, which dropped the record b and corrected c to x."""

import shutil
import unittest

from account import HERE
from counting import StreamAccount


class Edits(unittest.TestCase):
    def totals_after(self, situation: str, *files: str) -> dict[str, int]:
        account = StreamAccount(self)
        account.load_rows("v7", f"{situation}:")
        for file in files:
            shutil.copy(HERE / "v7" / file, account.folder)
            result = account.run_tool("redrive", f"--from={file}", "--apply", "--out-of-order")
            self.assertEqual(result.returncode, 0, result.stderr)
        return account.totals()

    def test_an_edited_file_delivers_the_correction_and_not_the_dropped_record(self) -> None:
        self.assertEqual(self.totals_after("edited", "edited.jsonl"), dict.fromkeys("axde", 1))

    def test_a_correction_that_failed_is_applied_once(self) -> None:
        for files in ("kept.jsonl", "edited.jsonl"), ("edited.jsonl", "kept.jsonl"):
            with self.subTest(files):
                self.assertEqual(self.totals_after("edit partly redriven", *files), {"x": 1})

    def test_the_receipt_keeps_the_original_file_from_delivering_a_dropped_record(self) -> None:
        self.assertEqual(self.totals_after("edit partly redriven", "exported.jsonl"), {"c": 1})
