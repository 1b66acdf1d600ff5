import base64
import json
import unittest
from typing import Any

from app import add, handler


def event(*orders: dict[str, Any]) -> dict[str, Any]:
    records = [{"kinesis": {"data": base64.b64encode(json.dumps(order).encode()).decode()}} for order in orders]
    return {"Records": records, "transactional": True}


class Handler(unittest.TestCase):
    def test_orders_are_summed(self) -> None:
        reply = handler(event({"product": "tea", "quantity": 2}, {"product": "tea", "quantity": 3}), None)
        self.assertEqual(reply, {"TransactItems": [add("tea", 5)]})
