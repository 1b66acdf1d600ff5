"""The windows example's stored results, when a window whose first batch was given up is computed again."""

import base64
import contextlib
import io
import json
import os
import sys
from unittest import mock

from example_handlers import SHARD, ExampleTest
from stack import ROOT

sys.path.append(str(ROOT / "examples/python-windows"))
import results
import totals

TABLE = "results"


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
