"""A handler with an effect that must not repeat. It needs boto3, and Powertools' idempotency table.

The key is the record's id. A hash of the whole event would differ after a hand-over, because `fencingToken` does.

Keep the stack's default `BisectBatchOnFunctionError=true`, with or without a retry limit. Otherwise a bad record keeps
the batch's good records unfinished, and their effect repeats when their ids expire.
"""

import os
from typing import Any

from aws_lambda_powertools.utilities.data_classes.kinesis_stream_event import KinesisStreamRecord
from aws_lambda_powertools.utilities.idempotency import DynamoDBPersistenceLayer, IdempotencyConfig, idempotent_function
from aws_lambda_powertools.utilities.typing import LambdaContext

config = IdempotencyConfig(event_key_jmespath="eventID")
# This handler does not report DynamoDB's outages. If you set a retry limit, do so as examples/python-outage does.
store = DynamoDBPersistenceLayer(table_name=os.environ["IDEMPOTENCY_TABLE"])


def handle_record(record: KinesisStreamRecord) -> None:
    print(f"handled {record.kinesis.sequence_number}: {record.kinesis.data_as_text()}")


handle_once = idempotent_function(handle_record, data_keyword_argument="record", config=config, persistence_store=store)


def handler(event: dict[str, Any], context: LambdaContext) -> None:
    config.register_lambda_context(context)
    # Catch nothing. If later records went ahead, the retry would skip them, and write the failed record's value last.
    for record in event["Records"]:
        handle_once(record=KinesisStreamRecord(record))
