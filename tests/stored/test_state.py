"""The function and the tool continue from the rows and files that 68e837c wrote."""

import json
import time
import unittest
from datetime import datetime, timezone

from moto.kinesis.models import kinesis_backends

from account import HERE, Account, aggregate, json_lines
from local_aws import FUNCTION_KEY
from stack import ACCOUNT, REGION

STORED = HERE / "v3"
STREAM_ROW = {"TableName": "leases", "Key": {"lease_key": {"S": "orders"}}}


class AccountWithStandby(Account):
    """Renews the standby's claim before each call of the function, however late that comes."""

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        self.dynamodb = self.client("dynamodb")

    def serve(self, environ, start_response):
        if f"Credential={FUNCTION_KEY}/" in environ.get("HTTP_AUTHORIZATION", ""):
            until = {":until": {"N": str(int(time.time() + 10) * 1000)}}
            update = {"UpdateExpression": "SET claimed_until = :until", "ExpressionAttributeValues": until}
            self.dynamodb.update_item(**STREAM_ROW, **update)
        return super().serve(environ, start_response)


class Rows(unittest.TestCase):
    def test_status_shows_why_a_shard_is_blocked_and_its_owners_load(self) -> None:
        account = Account(self)
        account.load_rows("v3", "blocked")
        [shard] = json.loads(account.run_tool("status", "--json").stdout)["shards"]
        error = "the handler failed on the record 2 of shardId-000000000000: the function handle failed: poison"
        blocked = {"since": 1798275091880, "cause": "records", "error": error, "first": "2", "last": "2", "records": 1}
        self.assertLessEqual(blocked.items(), shard["blocked"].items())
        self.assertEqual((shard["owner_cpu_percent"], shard["attempts"]), (11, 7))

    def test_reading_continues_after_the_checkpoint(self) -> None:
        for situation, expected in {
            "released while blocked": ["two", "three"],
            "committed": ["two", "three"],
            "skipped": ["three"],
        }.items():
            with self.subTest(situation):
                account = self.account_with(situation)
                self.assertEqual(account.run_function(HANDLER="lambda:handle").handled, expected)

    def test_an_open_window_keeps_its_state(self) -> None:
        for situation, state in {
            "small window": {"count": 2},
            "large window": {"count": 2, "text": "x" * 1100},
        }.items():
            with self.subTest(situation):
                account = self.account_with(situation)
                account.reply = {"state": {}}
                run = account.run_function(HANDLER="lambda:handle", TUMBLING_WINDOW_IN_SECONDS="60")
                self.assertEqual(run.handled, ["three"])
                first = account.target_events[0]
                self.assertEqual((first["state"], first["window"]["start"][:19]), (state, "2026-12-26T08:52:00"))

    def test_a_standby_is_not_joined_by_a_second_one(self) -> None:
        account = AccountWithStandby(self)
        claimant = json.loads((STORED / "rows.json").read_text())["stream with a standby"]["claimed_by"]
        account.put_row("orders", claimed_by=claimant)
        account.put_row("orders:shardId-000000000000", lease_owner={"S": "run/1"}, lease_expiry={"N": "9" * 13})
        account.invocation_event = {}
        summary = account.run_function(STANDBY="true", RELAY_MS="1000").result
        self.assertEqual(summary["reason"], "nothing_to_take")
        # A run that stands by writes its own claim.
        self.assertEqual(account.client("dynamodb").get_item(**STREAM_ROW)["Item"]["claimed_by"], claimant)

    def account_with(self, situation: str) -> Account:
        account = Account(self)
        for data in b"one", b"two", b"three":
            account.put_record("key", data)
        account.load_rows("v3", situation)
        return account


class Positions(unittest.TestCase):
    def test_saved_positions_are_restored(self) -> None:
        account = Account(self, shards=4)
        # The file is refused for a stream with another creation time. Sent as a float, this one is read as 13.395 s.
        stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        stream.creation_datetime = datetime(2026, 12, 26, 8, 52, 13, 396_000, timezone.utc)
        for data in b"one", aggregate("key", "two", "three"), b"four":
            account.put_record("key", data)

        result = account.run_tool("reset", f"--restore={STORED / 'positions.json'}", "--apply", "--yes")
        self.assertEqual(result.returncode, 0, result.stderr)
        [status] = json_lines(account.run_tool("status", "--json").stdout)
        self.assertEqual([shard["checkpoint"] for shard in status["shards"]], ["1", None, "7", None])
        self.assertEqual(status["shards"][1]["start_at"], 1700000000002)
        self.assertEqual(account.run_function(HANDLER="lambda:handle", DEAGGREGATE="true").handled, ["three", "four"])
