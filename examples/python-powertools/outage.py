"""Stores orders such as `{"id": "o-1", "product": "tea"}`, and sets none aside while its database is down."""

from typing import Any

import boto3
from aws_lambda_powertools.utilities.batch import (
    BatchProcessor,
    EventType,
    ExceptionInfo,
    FailureResponse,
    process_partial_response,
)
from aws_lambda_powertools.utilities.batch.types import PartialItemFailureResponse
from aws_lambda_powertools.utilities.data_classes.kinesis_stream_event import KinesisStreamRecord
from aws_lambda_powertools.utilities.typing import LambdaContext
from botocore import exceptions
from botocore.config import Config


class LeaseholdUnavailable(Exception):
    """The batch is retried, and no attempt is counted. Only the name matters."""


class OutageAwareProcessor(BatchProcessor):
    """Ends the call with an outage's own error. `BatchProcessor` would catch it, and blame the record."""

    def failure_handler(self, record: Any, exception: ExceptionInfo) -> FailureResponse:
        _, error, _ = exception
        if isinstance(error, LeaseholdUnavailable):
            raise error
        return super().failure_handler(record, exception)


processor = OutageAwareProcessor(EventType.KinesisDataStreams)

# A hanging call must fail before the function times out, which would count as an attempt. The reader retries.
config = Config(connect_timeout=1, read_timeout=3, retries={"total_max_attempts": 1})
dynamodb = boto3.client("dynamodb", config=config)


def handle_record(record: KinesisStreamRecord) -> None:
    order = record.kinesis.data_as_json()
    item = {"id": {"S": order["id"]}, "product": {"S": order["product"]}}
    try:
        dynamodb.put_item(TableName="order-archive", Item=item)
    except (exceptions.ConnectionError, exceptions.HTTPClientError) as error:
        raise LeaseholdUnavailable(f"DynamoDB does not answer: {error}") from error
    except exceptions.ClientError as error:
        # Only a validation error is about this item. Others, such as a denial, would meet any record.
        if error.response["Error"]["Code"] == "ValidationException":
            raise
        raise LeaseholdUnavailable(f"the table cannot be written: {error}") from error


def handler(event: dict[str, Any], context: LambdaContext) -> PartialItemFailureResponse:
    return process_partial_response(event, handle_record, processor, context)
