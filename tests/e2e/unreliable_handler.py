"""Logs each record, as `orders-handler` does. The variable CONDITION can make it fail, or slow it down."""

import base64
import os
import time
from typing import Any

SLOW_SECONDS = 5


class LeaseholdUnavailable(Exception):
    """The reader recognises an outage by this name."""


def handler(event: dict[str, Any], context: object) -> None:
    condition = os.environ.get("CONDITION")
    if condition == "broken":
        raise RuntimeError("a bad release")
    if condition == "down":
        raise LeaseholdUnavailable("connection to db.internal refused")
    if condition == "slow":
        time.sleep(SLOW_SECONDS)
    for record in event["Records"]:
        print("received", base64.b64decode(record["kinesis"]["data"]).decode())
