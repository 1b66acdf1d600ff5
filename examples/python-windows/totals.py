"""A handler for an event source mapping with a tumbling window. It knows nothing of leasehold.

Each record is a sale, such as {"product": "tea", "cents": 450}. The handler adds them up by product.
"""

import base64
import json
import os
from typing import Any

import results


def handler(event: dict[str, Any], _context: object) -> dict[str, Any] | None:
    """Add the sales to the window's totals, or report the totals if the window is over."""
    state: dict[str, Any] = event["state"]
    if event["isFinalInvokeForWindow"]:
        # This call can be repeated, and a window that ends early has several results. Store each under
        # the shard, the window's start and its first record, and add up a window's results when reading.
        print(json.dumps({"shard": event["shardId"], "window": event["window"], **state}))
        if table := os.environ.get("RESULTS_TABLE"):
            results.store(table, event)
        return None
    totals: dict[str, int] = state.setdefault("totals", {})
    for record in event["Records"]:
        state.setdefault("first", record["eventID"])
        sale = json.loads(base64.b64decode(record["kinesis"]["data"]))
        if type(sale["product"]) not in (str, int):
            raise ValueError("a product must be a string or an integer")
        # The state passes through JSON, which turns the key 42 into "42", and a Decimal into an inexact float.
        product = str(sale["product"])
        if type(sale["cents"]) not in (int, float) or sale["cents"] % 1 != 0:
            raise ValueError("cents must be a whole number")
        totals[product] = totals.get(product, 0) + int(sale["cents"])
    return {"state": state}
