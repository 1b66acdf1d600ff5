"""The function `reader` of 0.6.0 had handled a and b under the namespace `live`, and left its function's row."""

import json
import unittest
from datetime import datetime
from typing import Any

from moto.kinesis.models import kinesis_backends

from account import HERE, Account
from counting import CREATED_AT
from local_aws import Run
from stack import ACCOUNT, REGION

ROWS = json.loads((HERE / "v19/function-rows.json").read_text())
FUNCTION_ROW = ROWS["the function's row"]


class FunctionRow(unittest.TestCase):
    def setUp(self) -> None:
        self.account = Account(self)
        self.stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        self.stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for data in b"a", b"b", b"c":
            self.account.put_record("key", data)
        self.dynamodb = self.account.client("dynamodb")
        for row in ROWS.values():
            self.dynamodb.put_item(TableName="leases", Item=row)

    def run_under(self, namespace: str) -> Run:
        return self.account.run_function(HANDLER="lambda:handle", TARGET_TIMEOUT_MS="1000", NAMESPACE=namespace)

    def function_row(self) -> dict[str, Any]:
        return self.dynamodb.get_item(TableName="leases", Key={"lease_key": FUNCTION_ROW["lease_key"]})["Item"]

    def test_a_changed_namespace_is_refused_and_the_old_one_continues(self) -> None:
        refused = self.run_under("pay")
        self.assertIn("set LEASEHOLD_NAMESPACE back to live", refused.result["errorMessage"])
        self.assertEqual(refused.handled, [])

        self.assertEqual(self.run_under("live").handled, ["c"])
        self.assertEqual(self.function_row(), FUNCTION_ROW)

    def test_the_row_refuses_no_recreated_stream(self) -> None:
        self.stream.creation_datetime = datetime.fromisoformat("2026-12-27T20:00:00+00:00")
        self.assertEqual(self.run_under("pay").handled, list("abc"))
        self.assertEqual(self.function_row()["reads"], {"S": "pay/orders"})

    def test_the_row_refuses_no_stream_of_another_account(self) -> None:
        arn = FUNCTION_ROW["reads_arn"]["S"].replace(ACCOUNT, "999999999999")
        self.dynamodb.put_item(TableName="leases", Item=FUNCTION_ROW | {"reads_arn": {"S": arn}})
        self.assertEqual(self.run_under("pay").handled, list("abc"))
        self.assertEqual(self.function_row()["reads_arn"], FUNCTION_ROW["reads_arn"])

    def test_clean_keeps_the_row(self) -> None:
        result = self.account.run_tool("clean", "--namespace=live", "--apply")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(self.function_row(), FUNCTION_ROW)
