"""The windows example's stored results, and the script that deletes them before windows are computed again."""

import base64
import contextlib
import io
import json
import os
import subprocess
import sys
from unittest import mock

from example_handlers import SHARD, ExampleTest
from stack import ROOT

sys.path.append(str(ROOT / "examples/python-windows"))
import results
import totals

TABLE = "results"
START = "2026-05-04T12:01:00Z"


def compute(start, numbers):
    """One window with a sale of one cent for each number."""
    data = base64.b64encode(b'{"product":"tea","cents":1}').decode()
    records = [{"eventID": f"{SHARD}:{number}", "kinesis": {"data": data}} for number in numbers]
    event = {"shardId": SHARD, "window": {"start": start}, "isFinalInvokeForWindow": False}
    state = totals.handler({**event, "Records": records, "state": {}}, None)["state"]
    with contextlib.redirect_stdout(io.StringIO()):
        totals.handler({**event, "Records": [], "state": state, "isFinalInvokeForWindow": True}, None)


class WindowResults(ExampleTest):
    def test_a_window_is_exact_only_if_its_results_are_deleted_before_the_replay(self):
        self.patch(mock.patch.dict(os.environ, RESULTS_TABLE=TABLE))
        self.create_table(TABLE, "shard", "result")

        def total(start):
            items = [item for item in self.items(TABLE) if item["result"].startswith(start)]
            return sum(json.loads(item["totals"])["tea"] for item in items)

        earlier, start = "2026-05-04T12:00:00Z", "2026-05-04T12:01:00Z"
        compute(earlier, range(100, 105))
        compute(start, range(10, 30))
        compute(start, range(30))
        self.assertEqual(total(start), 50)

        self.assertEqual(results.forget(TABLE, SHARD, results.time_with_zone("2026-05-04T14:01:00+02:00")), 2)
        compute(start, range(30))
        self.assertEqual((total(earlier), total(start)), (5, 30))


class Script(ExampleTest):
    TABLE_SHARD = "shardId-00000001700000000000-0a1b2c3d"
    SHARDS = (SHARD, "shardId-000000000012", TABLE_SHARD)

    def setUp(self):
        super().setUp()
        self.create_table(TABLE, "shard", "result")

    def delete(self, *shards):
        """Stores a result for each shard, and runs the script. Returns its outcome, and the shards that lost theirs."""
        for shard in self.SHARDS:
            self.resource.Table(TABLE).put_item(Item={"shard": shard, "result": f"{START} 1"})
        command = [sys.executable, results.__file__, TABLE, START, *shards]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return done, set(self.SHARDS) - {item["shard"] for item in self.items(TABLE)}

    def test_a_shard_is_a_number_or_an_id(self):
        for typed, meant in [
            (["0"], {SHARD}),
            ([" 012\r", "shardId-0"], {SHARD, "shardId-000000000012"}),
            ([SHARD, self.TABLE_SHARD], {SHARD, self.TABLE_SHARD}),
        ]:
            with self.subTest(typed):
                done, deleted = self.delete(*typed)
                self.assertEqual((done.returncode, deleted), (0, meant), done.stderr)

    def test_anything_else_is_refused_before_any_deletion(self):
        for typed in "", "all", "shard-0", "shardid-0", "orders:shardId-0", "0,12", "1_2", "\u0660", "shardId-0-":
            with self.subTest(typed):
                done, deleted = self.delete(SHARD, typed)
                self.assertEqual((done.returncode, deleted), (2, set()))
                self.assertIn("give a shard's id or its number", done.stderr)
