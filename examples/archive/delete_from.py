"""Deletes a stream's archived objects from a window's start on, if the stream still has their records.

Pause the reader first, and reset it to the same time afterwards: see docs/archive.md.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

import boto3

# The oldest records must not expire before the replay has read them.
RESERVE = timedelta(hours=1)
# A read can return empty pages before its first record.
MAX_PAGES = 20
RECORD_ID = re.compile(r"_(shardId-\d+)-(\d+)(-\d+)?(_redriven)?\.json\.gz$")


def utc_time(text: str) -> datetime:
    return datetime.strptime(text, "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=timezone.utc)


def objects_from(s3: Any, bucket: str, stream: str, start: datetime) -> list[dict[str, Any]]:
    """The objects of windows and of redriven records. src/names.rs makes their keys."""
    first_key = f"data/dt={start:%Y-%m-%d}/hour={start:%H}/{start:%Y%m%dT%H%M%S}Z"
    of_stream = re.compile(
        rf"data/dt=[\d-]+/hour=\d+/\d+T\d+Z_{re.escape(stream)}_shardId-[\d-]+(_redriven)?\.json\.gz"
    )
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix="data/", StartAfter=first_key)
    return [found for page in pages for found in page.get("Contents", []) if of_stream.fullmatch(found["Key"])]


def oldest_records(objects: list[dict[str, Any]]) -> dict[str, int]:
    """For each shard, the lowest sequence number that an object's key names."""
    oldest: dict[str, int] = {}
    for found in objects:
        if record_id := RECORD_ID.search(found["Key"]):
            shard, sequence = record_id[1], int(record_id[2])
            oldest[shard] = min(sequence, oldest.get(shard, sequence))
    return oldest


def padded_length(kinesis: Any, stream: str) -> int:
    """A key has no leading zeros, but an emulator that writes them compares sequence numbers as text."""
    shard = kinesis.list_shards(StreamName=stream, MaxResults=1)["Shards"][0]
    example = shard["SequenceNumberRange"]["StartingSequenceNumber"]
    return len(example) if example.startswith("0") else 0


def is_readable(kinesis: Any, stream: str, shard: str, sequence: str) -> bool:
    try:
        iterator = kinesis.get_shard_iterator(
            StreamName=stream,
            ShardId=shard,
            ShardIteratorType="AT_SEQUENCE_NUMBER",
            StartingSequenceNumber=sequence,
        )["ShardIterator"]
    except (kinesis.exceptions.ResourceNotFoundException, kinesis.exceptions.InvalidArgumentException):
        return False
    for _ in range(MAX_PAGES):
        page = kinesis.get_records(ShardIterator=iterator, Limit=1)
        if page["Records"]:
            return int(page["Records"][0]["SequenceNumber"]) == int(sequence)
        if not (iterator := page.get("NextShardIterator")):
            break
    return False


def refusal(stream: Mapping[str, Any], start: datetime, window: int, objects: list[dict[str, Any]]) -> str | None:
    """Why a replay from `start` would not restore the objects, if it would not."""
    if start.timestamp() % window:
        return f"the time is not the start of a window of {window} s"
    hours = stream["RetentionPeriodHours"]
    if start < datetime.now(timezone.utc) - timedelta(hours=hours) + RESERVE:
        return f"the stream keeps records for {hours} hours, so those from then have expired, or will within an hour"
    # S3 gives whole seconds.
    created = stream["StreamCreationTimestamp"].replace(microsecond=0)
    if any(found["LastModified"] < created for found in objects):
        return "some objects come from an earlier stream of that name"
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("start", type=utc_time, help="a window's start, such as 2026-05-04T12:05:00Z")
    parser.add_argument("--bucket", required=True)
    parser.add_argument("--stream", required=True, help="the name of the Kinesis stream")
    parser.add_argument("--window", required=True, type=int, help="the stack's TumblingWindowInSeconds")
    arguments = parser.parse_args()
    if arguments.window <= 0:
        parser.error("--window must be positive")

    s3 = boto3.client("s3")
    kinesis = boto3.client("kinesis")
    stream = kinesis.describe_stream_summary(StreamName=arguments.stream)["StreamDescriptionSummary"]
    objects = objects_from(s3, arguments.bucket, arguments.stream, arguments.start)
    if reason := refusal(stream, arguments.start, arguments.window, objects):
        sys.exit(f"Nothing was deleted: {reason}.")
    digits = padded_length(kinesis, arguments.stream)
    # The setting alone proves nothing, because raising it brings no expired record back.
    for shard, sequence in oldest_records(objects).items():
        if not is_readable(kinesis, arguments.stream, shard, str(sequence).zfill(digits)):
            sys.exit(f"Nothing was deleted: the stream no longer has the record {sequence} of {shard}.")
    for found in objects:
        s3.delete_object(Bucket=arguments.bucket, Key=found["Key"])
    print(f"Deleted {len(objects)} of the objects of {arguments.stream}.")


if __name__ == "__main__":
    main()
