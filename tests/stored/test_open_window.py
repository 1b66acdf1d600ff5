"""The tool restores the open window in a file of positions that 0.1.21 saved."""

import json
import unittest
from datetime import datetime

from moto.kinesis.models import kinesis_backends

from account import HERE, Account, json_lines
from counting import CREATED_AT
from stack import ACCOUNT, REGION

FILE = HERE / "v14/positions.json"


def account_with_two_records(test):
    account = Account(test)
    stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
    stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
    for data in b"one", b"two":
        account.put_record("key", data)
    account.reply = {"state": {"count": 2}}
    return account


def run_with_windows(account):
    return account.run_function(HANDLER="lambda:handle", TUMBLING_WINDOW_IN_SECONDS="900")


class Positions(unittest.TestCase):
    def test_an_open_window_is_read_again_from_its_start(self):
        account = account_with_two_records(self)
        run_with_windows(account)
        result = account.run_tool("reset", f"--restore={FILE}", "--apply", "--yes")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertNotIn("is unknown", result.stderr)

        [saved] = json.loads(FILE.read_text())["shards"].values()
        [status] = json_lines(account.run_tool("status", "--json").stdout)
        [shard] = status["shards"]
        self.assertEqual((shard["checkpoint"], shard["start_at"]), (None, saved["open_window"]))
        account.target_events.clear()
        self.assertEqual(run_with_windows(account).handled, ["one", "two"])
        self.assertEqual(account.target_events[0]["state"], {})

    def test_a_new_file_keeps_the_version_that_earlier_tools_require(self):
        account = account_with_two_records(self)
        run_with_windows(account)
        saved = json.loads(account.run_tool("positions").stdout)
        self.assertIn("open_window", saved["shards"]["shardId-000000000000"])
        self.assertEqual(saved["version"], 1)
