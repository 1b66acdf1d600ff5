"""The tool blames the filter for the rows of 0.2.0 that a record blocks because the filter cannot read its payload."""

import json
import unittest

from account import HERE
from stored_account import Record, StoredAccount

NAN = b'{"n":1,"x":NaN}'
LARGE = b'{"n":1,"x":NaN,"text":"' + b"x" * 250_000 + b'"}'
RECORDS: dict[str, list[Record]] = {
    "alone": [("key", NAN)],
    "too large": [("key", LARGE)],
    "no room": [(f"k{number}", NAN) for number in range(101)],
    "faster lane": [("a", b'{"n":1}'), ("d", NAN)],
}


class Unreadable(unittest.TestCase):
    def follow_inspect(self, situation: str) -> tuple[str, list[bytes]]:
        """What `inspect` prints, and the payloads that a run without the filter then delivers."""
        account = StoredAccount(self, "v15", situation, RECORDS[situation])
        for name, row in json.loads((HERE / "v15/unreadable-rows.json").read_text()).items():
            if name.startswith(f"{situation}:"):
                account.dynamodb.put_item(TableName="leases", Item=row)

        inspected = account.run_tool("inspect", "0")
        self.assertEqual(inspected.returncode, 0, inspected.stderr)
        self.assertRegex(inspected.stderr, "note: .*remove Filter")
        # Without the filter's text, the tool cannot rule the handler out at the parking limit.
        self.assertNotRegex(inspected.stderr, "(?<!or else )correct the handler")
        self.assertNotIn("the handler fails", inspected.stdout)

        handled = account.run_function(HANDLER="lambda:handle").handled
        return inspected.stdout, [payload.encode() for payload in handled]

    def test_blocked_shard(self) -> None:
        for situation, payload in ("alone", NAN), ("too large", LARGE):
            with self.subTest(situation):
                printed, handled = self.follow_inspect(situation)
                self.assertIn("the filter cannot read a record", printed)
                self.assertEqual(handled, [payload])

    def test_no_room_to_park_the_key(self) -> None:
        printed, handled = self.follow_inspect("no room")
        self.assertIn("limit of 100 parked keys", printed)
        self.assertEqual(handled, [NAN])

    def test_faster_lane(self) -> None:
        printed, handled = self.follow_inspect("faster lane")
        self.assertIn("the filter cannot read a record", printed)
        self.assertEqual(handled, [b'{"n":1}', NAN])
