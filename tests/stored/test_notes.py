"""The tool shows the notes that owners of 0.3.0 left in their rows, and the function continues from those rows.

The filter matched the second of three records.
"""

import json
import time
import unittest

from stored_account import SHARD_ROW, StoredAccount

RECORDS = [("key", json.dumps({"kind": kind}).encode()) for kind in ("view", "buy", "view")]
FACTS = ("waits_until", "throttled_since", "polled", "filter")


def stored(test, situation):
    return StoredAccount(test, "v16", situation, RECORDS)


def make_live(account):
    """Moves the lease's expiry, and the times in its notes, an hour ahead of now."""
    row = account.shard_row()
    shift = (int(time.time()) + 3600) * 1000 - int(row["lease_expiry"]["N"])
    notes = row["owner_notes"]["M"]
    for value in [row["lease_expiry"], *(notes[name] for name in ("expiry", "waits_until") if name in notes)]:
        value["N"] = str(int(value["N"]) + shift)
    account.dynamodb.put_item(TableName="leases", Item=row)


def status(account):
    return json.loads(account.run_tool("status", "--json").stdout)


def facts(account):
    [shard] = status(account)["shards"]
    return {name: shard[name] for name in FACTS if shard[name]}


class Notes(unittest.TestCase):
    def test_a_released_row_shows_the_filters_verdicts(self):
        account = stored(self, "filtered")
        self.assertLessEqual({"matched": 1, "dropped": 2}.items(), facts(account)["filter"].items())
        self.assertIn("the filter matched 1 of 3 records", account.run_tool("status").stdout)

    def test_a_held_row_shows_its_facts_only_while_its_lease_lasts(self):
        for situation, expected in ("waiting", {"waits_until"}), ("throttled", {"throttled_since", "polled"}):
            with self.subTest(situation):
                account = stored(self, situation)
                self.assertEqual(facts(account), {})
                make_live(account)
                self.assertEqual(facts(account).keys(), expected)

    def test_an_owner_that_keeps_no_notes_does_not_show_the_last_ones(self):
        account = stored(self, "throttled")
        make_live(account)
        account.dynamodb.update_item(
            **SHARD_ROW,
            UpdateExpression="SET lease_owner = :owner, lease_expiry = lease_expiry + :one",
            ExpressionAttributeValues={":owner": {"S": "older release"}, ":one": {"N": "1"}},
        )
        self.assertEqual(facts(account), {})

    def test_a_failed_run_is_a_problem_until_the_next_one_makes_progress(self):
        account = stored(self, "failed")
        [problem] = status(account)["problems"]
        self.assertEqual(problem["kind"], "failed")
        self.assertIn("GetRecords", problem["message"])

        self.assertEqual(len(account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000").handled), 3)
        self.assertNotIn("owner_notes", account.shard_row())
        self.assertNotIn("failed", [problem["kind"] for problem in status(account)["problems"]])

    def test_a_row_of_an_earlier_version_shows_none(self):
        self.assertEqual(facts(StoredAccount(self, "v15", "released", RECORDS)), {})
