"""The deployment guide's function `orders-handler`: it logs each record."""

import base64
from typing import Any


def handler(event: dict[str, Any], context: object) -> None:
    for record in event["Records"]:
        print("received", base64.b64decode(record["kinesis"]["data"]).decode(errors="replace"))
