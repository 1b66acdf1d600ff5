"""The function and the archive example continue from the calls and windows that 0.1.5 and 0.1.6 left unfinished."""

import gzip
import json
import unittest
import zlib
from pathlib import Path
from unittest import mock

from account import HERE, SETTINGS, json_lines
from local_aws import BINARY
from stored_account import StoredAccount, with_one_key

ARCHIVE = Path(BINARY).parent / "examples/archive"


class CrashedFinalCall(unittest.TestCase):
    def test_the_next_owner_counts_on_and_closes_the_window(self) -> None:
        account = StoredAccount(self, "v9", "final call", with_one_key("abc"))
        account.reply = {"state": {}}
        account.run_function(HANDLER="lambda:handle", TUMBLING_WINDOW_IN_SECONDS="10")

        self.assertEqual(account.batches()[:2], ["", "c"])
        final = account.target_events[0]
        self.assertEqual((final["isFinalInvokeForWindow"], final["state"]), (True, {"count": 2}))
        # The stored call, and this one.
        self.assertEqual(account.rows_at_calls[0]["window"]["M"]["unended"], {"N": "2"})
        self.assertNotIn("unended", account.shard_row()["window"]["M"])


class CutOffCall(unittest.TestCase):
    def setUp(self) -> None:
        self.account = StoredAccount(self, "v9", "cut off", with_one_key("abcde"))

    def test_the_next_owner_starts_with_exactly_its_records(self) -> None:
        self.account.run_function(HANDLER="lambda:handle")
        first, *later = self.account.batches()
        self.assertEqual((first, "".join(later)), ("bc", "de"))
        self.assertNotIn("attempts", self.account.shard_row())

    def test_the_next_run_that_cuts_it_off_fails(self) -> None:
        self.account.answering.clear()
        self.account.invocation_event = {"run_ms": 10_000}
        run = self.account.run_function(HANDLER="lambda:handle")
        self.assertIn("did not finish", run.result["errorMessage"])


class Archive(unittest.TestCase):
    def join_staged_parts(self, version: str) -> bytes:
        """Lets the archive close the stored window, whose parts have a, b and c. Returns its object."""
        stored = HERE / version
        account = StoredAccount(self, version, "archive", with_one_key(json.dumps({"id": name}) for name in "abcd"))
        s3 = account.client("s3")
        s3.create_bucket(Bucket="archive")
        for part in stored.glob("archive/parts/*/*/*"):
            s3.put_object(Bucket="archive", Key=str(part.relative_to(stored / "archive")), Body=part.read_bytes())

        with mock.patch("local_aws.BINARY", ARCHIVE):
            account.invoke(SETTINGS | {"ARCHIVE_BUCKET": "archive", "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS": "10"})

        # Under another key, a final call that is repeated after an upgrade would archive its records twice.
        joined = s3.get_object(Bucket="archive", Key=(stored / "archive-object.key").read_text())["Body"].read()
        self.assertEqual(json_lines(gzip.decompress(joined).decode()), [{"id": name} for name in "abc"])
        self.assertEqual(account.shard_row()["checkpoint"], {"S": "4"})
        return joined

    def test_staged_parts_are_joined_under_the_key_that_the_release_gave_them(self) -> None:
        self.join_staged_parts("v9")

    def test_parts_whose_blocks_can_be_copied_become_one_gzip_member(self) -> None:
        first_member = zlib.decompressobj(wbits=31)
        first_member.decompress(self.join_staged_parts("v10"))
        self.assertEqual((first_member.eof, first_member.unused_data), (True, b""))
