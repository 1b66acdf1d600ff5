"""Stores orders such as `{"id": "o-1", "product": "tea"}`, and sets none aside while its database is down."""

import base64
import json
from typing import Any

import boto3
from botocore import exceptions
from botocore.config import Config

TABLE = "order-archive"
THROTTLES = {"ProvisionedThroughputExceededException", "RequestLimitExceeded", "ThrottlingException"}

# A hanging call must fail before the function times out, which would count as an attempt. The reader retries.
config = Config(connect_timeout=1, read_timeout=3, retries={"total_max_attempts": 1})
dynamodb = boto3.client("dynamodb", config=config)


class LeaseholdUnavailable(Exception):
    """The batch is retried, and no attempt is counted. Only the name matters."""


class LeaseholdThrottled(Exception):
    """The same, and fewer shards are handled at once."""


def handler(event: dict[str, Any], context: object) -> None:
    for record in event["Records"]:
        # A bad record raises an ordinary error here, and is set aside when its attempts are used up.
        order = json.loads(base64.b64decode(record["kinesis"]["data"]))
        store({"id": {"S": order["id"]}, "product": {"S": order["product"]}})


def store(item: dict[str, Any]) -> None:
    try:
        dynamodb.put_item(TableName=TABLE, Item=item)
    except (exceptions.ConnectionError, exceptions.HTTPClientError) as error:
        raise LeaseholdUnavailable(f"DynamoDB does not answer: {error}") from error
    except exceptions.ClientError as error:
        code = error.response["Error"]["Code"]
        if code in THROTTLES:
            # A retry repeats the whole batch. Keep BatchSize within the writes that the table accepts at once, divided
            # among shards and lanes, or a full batch never passes.
            raise LeaseholdThrottled(f"the table {TABLE} is throttled: {error}") from error
        # Of the rest, only a validation error is about this item. Others, such as a denial, would meet any record.
        if code != "ValidationException":
            raise LeaseholdUnavailable(f"the table {TABLE} cannot be written: {error}") from error
        raise
