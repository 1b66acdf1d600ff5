"""The tool and the function open the rows that 0.4.0 left under `cargo lambda watch`.

That run handled the records a and b, and marked its entry in the stream's row as local.
"""

import json
import unittest
from datetime import datetime

from moto.kinesis.models import kinesis_backends

from account import HERE, Account
from counting import CREATED_AT
from stack import ACCOUNT, REGION


class WatchedRows(unittest.TestCase):
    def setUp(self) -> None:
        self.account = Account(self)
        stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for data in b"a", b"b", b"c":
            self.account.put_record("key", data)
        for row in json.loads((HERE / "v17/watched-rows.json").read_text()).values():
            self.account.client("dynamodb").put_item(TableName="leases", Item=row)

    def entry(self) -> dict[str, object]:
        return dict(json.loads(self.account.run_tool("status", "--json").stdout)["consumption"])

    def test_status_shows_a_local_run(self) -> None:
        self.assertIn("consumed by a local run", self.account.run_tool("status").stdout)

    def test_a_deployed_run_continues_at_the_checkpoint_and_replaces_the_entry(self) -> None:
        self.assertLessEqual({"local": True, "deaggregate": True}.items(), self.entry().items())
        run = self.account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000")
        self.assertEqual(run.handled, ["c"])
        self.assertLessEqual({"local": False, "deaggregate": False}.items(), self.entry().items())
