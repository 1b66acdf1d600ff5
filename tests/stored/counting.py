"""A local AWS account whose function counts records exactly once, from a Kinesis stream or from a table's stream."""

import base64
import json
import re
import subprocess
import time
import unittest
from datetime import datetime
from io import BytesIO
from typing import Any

from moto.dynamodb.models import dynamodb_backends
from moto.dynamodbstreams.models import dynamodbstreams_backends
from moto.kinesis.models import kinesis_backends
from werkzeug import Request, Response

from account import HERE, Account, aggregate
from local_aws import FUNCTION_KEY, Run
from stack import ACCOUNT, REGION, arn

# Stored rows and files are refused for a stream with another creation time.
CREATED_AT = "2026-12-26T20:00:00.000"
QUEUE = arn("sqs", "failed")
BUCKET = "arn:aws:s3:::failed"
COUNTING = {"HANDLER": "lambda:handle", "TRANSACTION_TABLES": "totals"}


class CountingAccount(Account):
    """The function `handle` returns a write that counts each record in `totals`, or fails on a record in `failing`."""

    settings: dict[str, str]

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        self.failing: set[str] = set()
        self.run = Run()
        self.create_table("totals", "id")
        self.queue = self.client("sqs").create_queue(QueueName="failed")["QueueUrl"]
        self.client("s3").create_bucket(Bucket="failed")

    def name_of(self, record: Any) -> str:
        raise NotImplementedError

    def target(self, event: Any) -> Response:
        self.target_events.append(event)
        names = [self.name_of(record) for record in event["Records"]]
        if self.failing.intersection(names):
            return Response('{"errorMessage": "poison"}', headers={"X-Amz-Function-Error": "Unhandled"})
        add = {"UpdateExpression": "ADD seen :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
        writes = [{"Update": add | {"TableName": "totals", "Key": {"id": {"S": name}}}} for name in names]
        return Response(json.dumps({"TransactItems": writes}))

    def totals(self) -> dict[str, int]:
        items = self.client("dynamodb").scan(TableName="totals")["Items"]
        return {item["id"]["S"]: int(item["seen"]["N"]) for item in items}

    def run_function(self, **settings: str) -> Run:
        return super().run_function(**self.settings | settings)

    def run_tool(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        settings = {f"LEASEHOLD_{name}": value for name, value in self.settings.items()}
        # Only calls with this key reach `target`.
        return super().run_tool(*arguments, **settings | {"AWS_ACCESS_KEY_ID": FUNCTION_KEY} | variables)


class StreamAccount(CountingAccount):
    """The stream `orders` has three records: a, an aggregate of b, c and d, and e."""

    settings = COUNTING | {"DEAGGREGATE": "true"}

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        stream = kinesis_backends[ACCOUNT][REGION].streams["orders"]
        stream.creation_datetime = datetime.fromisoformat(f"{CREATED_AT}+00:00")
        for data in b"a", aggregate("key", "b", "c", "d"), b"e":
            self.put_record("key", data)

    def name_of(self, record: Any) -> str:
        return base64.b64decode(record["kinesis"]["data"]).decode()


def refusal(call: dict[str, Any]) -> str | None:
    """The error for a call to DynamoDB Streams that a stored row leads to, and on which moto would crash."""
    # A run reads from a time once the row's checkpoint is older than the retention.
    if call.get("ShardIteratorType") == "AT_TIMESTAMP":
        return "ValidationException"
    issued = dynamodbstreams_backends[ACCOUNT][REGION].shard_iterators
    if "ShardIterator" in call and call["ShardIterator"] not in issued:
        return "ExpiredIteratorException"
    return None


class TableAccount(CountingAccount):
    """The stream of the table `orders` has two changes: a and b were inserted."""

    settings = COUNTING | {"STREAMS": "dynamodb:orders"}

    def __init__(self, test: unittest.TestCase) -> None:
        super().__init__(test)
        self.create_source_table("orders")
        table = dynamodb_backends[ACCOUNT][REGION].get_table("orders")
        table.latest_stream_label = CREATED_AT
        table.stream_shard.created_on = datetime.fromisoformat(CREATED_AT)
        for name in "ab":
            self.put_item(name)

    def put_item(self, name: str, cents: int = 250) -> None:
        self.client("dynamodb").put_item(TableName="orders", Item={"id": {"S": name}, "cents": {"N": str(cents)}})

    def load_backfill(self, version: str, situation: str) -> None:
        """Puts stored rows. A backfill must end within the stream's retention, so its times move to a minute ago."""
        rows = json.loads((HERE / version / "rows.json").read_text())
        position = int(rows[f"{situation}: backfill"]["position"]["N"])
        shift = int(time.time() - 60) * 1000 - position

        def shifted(number: re.Match[str]) -> str:
            is_of_the_backfill = abs(int(number[1]) - position) < 60_000
            return f'"N": "{int(number[1]) + shift * is_of_the_backfill}"'

        for name, row in rows.items():
            if name.startswith(f"{situation}:"):
                item = json.loads(re.sub(r'"N": "(\d+)"', shifted, json.dumps(row)))
                self.client("dynamodb").put_item(TableName="leases", Item=item)

    def serve(self, environ: dict[str, Any], start_response: Any) -> Any:
        body = Request(environ).get_data()
        is_for_streams = environ.get("HTTP_X_AMZ_TARGET", "").startswith("DynamoDBStreams")
        if is_for_streams and (error := refusal(json.loads(body))):
            return Response(json.dumps({"__type": error}), status=400)(environ, start_response)
        return super().serve(environ | {"wsgi.input": BytesIO(body)}, start_response)

    def name_of(self, record: Any) -> str:
        return record["dynamodb"]["Keys"]["id"]["S"]
