import base64
import json
from collections import Counter
from typing import Any


def handler(event: dict[str, Any], context: object) -> dict[str, Any]:
    if not event.get("transactional"):
        raise RuntimeError("the reader would drop these writes: set LEASEHOLD_TRANSACTION_TABLES=counts")
    sums: Counter[str] = Counter()
    for record in event["Records"]:
        order = json.loads(base64.b64decode(record["kinesis"]["data"]))
        sums[order["product"]] += order["quantity"]
    return {"TransactItems": [add(product, quantity) for product, quantity in sums.items()]}


def add(product: str, quantity: int) -> dict[str, Any]:
    update = {"UpdateExpression": "ADD sold :sum", "ExpressionAttributeValues": {":sum": {"N": str(quantity)}}}
    return {"Update": {"TableName": "counts", "Key": {"id": {"S": product}}, **update}}
