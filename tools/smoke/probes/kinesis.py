"""Probes of Kinesis."""

import hashlib
import re
from datetime import timedelta

from ..cloud import error_code, expect
from .common import KIB, MIB, at_once, date_of, equal, probe


def iterator(test, shard, kind="TRIM_HORIZON", **position):
    return test.cloud.client("kinesis").get_shard_iterator(
        StreamName=test.name, ShardId=shard, ShardIteratorType=kind, **position)["ShardIterator"]


def read(test, position, is_closed: bool = False):
    """The pages up to the shard's end, or up to three in a row that say that there is no more.

    A shard that `is_closed` may give more such pages before its end, so they do not stop its read.
    """
    pages, quiet = [], 0
    while position and (is_closed or quiet < 3):
        expect(len(pages) < 200, "200 pages reached neither the tip nor the end")
        test.cloud.idle(0.3)
        pages.append(page := test.cloud.client("kinesis").get_records(ShardIterator=position))
        quiet = 0 if page["Records"] or page.get("MillisBehindLatest") else quiet + 1
        position = page.get("NextShardIterator")
    return pages


def records(test, shard, *kind, **position):
    pages = read(test, iterator(test, shard, *kind, **position), is_closed=shard == test.parent)
    return [record for page in pages for record in page["Records"]]


def children(test):
    return [shard["ShardId"] for shard in test.shards() if shard.get("ParentShardId") == test.parent]


def described(test):
    return test.cloud.client("kinesis").describe_stream_summary(StreamName=test.name)


@probe
def sequence_order(test):
    numbers = [record["SequenceNumber"] for record in records(test, test.parent)]
    expect(numbers and all(re.fullmatch(r"0|[1-9]\d{0,128}", number) for number in numbers), "not decimal numbers")
    equal(numbers, sorted(set(numbers), key=int))


@probe
def sequence_position(test):
    every = records(test, test.parent)
    for kind, first in (("AT_SEQUENCE_NUMBER", 5), ("AFTER_SEQUENCE_NUMBER", 6)):
        equal(records(test, test.parent, kind, StartingSequenceNumber=every[5]["SequenceNumber"]), every[first:])


@probe
def time_position(test):
    every = records(test, test.parent)
    middle = every[len(every) // 2]["ApproximateArrivalTimestamp"].replace(microsecond=0)
    found = records(test, test.parent, "AT_TIMESTAMP", Timestamp=middle)
    equal([record for record in every if record["ApproximateArrivalTimestamp"] >= middle and record not in found], [])
    expect(len(found) < len(every), "the read began at the horizon")
    equal(records(test, test.parent, "AT_TIMESTAMP", Timestamp=middle - timedelta(days=2)), every)


@probe
def future_time(test):
    ahead = date_of(described(test)) + timedelta(minutes=10)
    code = error_code(iterator, test=test, shard=children(test)[0], kind="AT_TIMESTAMP", Timestamp=ahead)
    equal(code, "InvalidArgumentException")


@probe
def kinesis_clock(test):
    before = date_of(described(test))
    put = test.cloud.client("kinesis").put_record(StreamName=test.name, PartitionKey="clock", Data="0")
    found = test.cloud.until("the record", lambda: records(
        test, put["ShardId"], "AT_SEQUENCE_NUMBER", StartingSequenceNumber=put["SequenceNumber"]), 30)
    arrived, second = found[0]["ApproximateArrivalTimestamp"], timedelta(seconds=1)
    expect(before - second <= arrived <= date_of(put) + 2 * second, f"put at {before}, arrived at {arrived}")


@probe
def arrival_order(test):
    latest = step = 0
    for record in records(test, test.parent):
        arrived = record["ApproximateArrivalTimestamp"].timestamp()
        latest, step = max(latest, arrived), max(step, latest - arrived)
    expect(step < 60, f"arrival times stepped back by {step} s")
    return f"largest step back: {step * 1000:.0f} ms"


@probe
def key_hash(test):
    for shard in test.shards():
        low, high = (int(shard["HashKeyRange"][end]) for end in ("StartingHashKey", "EndingHashKey"))
        for key in {record["PartitionKey"] for record in records(test, shard["ShardId"])}:
            digest = hashlib.md5(key.encode(), usedforsecurity=False).hexdigest()
            expect(low <= int(digest, 16) <= high, f"{key} is outside the range of {shard['ShardId']}")


@probe
def iterator_reuse(test):
    position = iterator(test, test.parent)
    readings = (read(test, position, is_closed=True) for _ in range(2))
    first, second = ([record for page in pages for record in page["Records"]] for pages in readings)
    expect(first and first == second, "the same iterator led to other records")


@probe
def iterator_life(test):
    get = test.cloud.client("kinesis").get_records
    early, late = (iterator(test, shard) for shard in children(test))
    test.cloud.idle(240)
    get(ShardIterator=early)
    test.cloud.idle(80)
    equal(error_code(get, ShardIterator=late), "ExpiredIteratorException")


@probe
def lag(test):
    position = iterator(test, children(test)[0])
    equal(read(test, position)[-1].get("MillisBehindLatest"), 0)
    first = test.cloud.client("kinesis").get_records(ShardIterator=position, Limit=1)
    expect(first.get("MillisBehindLatest"), "no lag at the beginning of a shard")


@probe
def lineage(test):
    closed = [shard["ShardId"] for shard in test.shards() if "EndingSequenceNumber" in shard["SequenceNumberRange"]]
    equal((closed, len(children(test))), ([test.parent], 2))


@probe
def shard_end(test):
    equal(read(test, iterator(test, test.parent), is_closed=True)[-1].get("NextShardIterator"), None)
    expect(read(test, iterator(test, children(test)[0]))[-1].get("NextShardIterator"), "an open shard ended")


@probe
def child_shards(test):
    last = read(test, iterator(test, test.parent), is_closed=True)[-1]
    equal(sorted(child["ShardId"] for child in last.get("ChildShards", [])), sorted(children(test)))


@probe
def listing_pages(test):
    kinesis = test.cloud.client("kinesis")
    first = kinesis.list_shards(StreamName=test.name, MaxResults=3)
    expect(first.get("NextToken"), "no token for the second page")
    equal(first["Shards"] + kinesis.list_shards(NextToken=first["NextToken"])["Shards"], test.shards())


@probe
def stream_identity(test):
    first, second = (described(test)["StreamDescriptionSummary"] for _ in range(2))
    for member in ("StreamARN", "StreamCreationTimestamp", "RetentionPeriodHours"):
        expect(first.get(member) and first[member] == second.get(member), f"{member} is missing or changes")


@probe
def stream_by_arn(test):
    kinesis, stream = test.cloud.client("kinesis"), {"StreamARN": described(test)["StreamDescriptionSummary"]["StreamARN"]}
    kinesis.describe_stream_summary(**stream)
    position = kinesis.get_shard_iterator(**stream, ShardId=test.parent, ShardIteratorType="TRIM_HORIZON")
    kinesis.get_records(**stream, ShardIterator=position["ShardIterator"])
    equal(kinesis.list_shards(**stream)["Shards"], test.shards())


@probe
def least_retention(test):
    decrease = test.cloud.client("kinesis").decrease_stream_retention_period
    code = error_code(decrease, StreamName=test.name, RetentionPeriodHours=23)
    expect(code in ("InvalidArgumentException", "ValidationException"), f"23 hours: {code or 'accepted'}")


@probe
def read_quota(test):
    get, position = test.cloud.client("kinesis", retries=False).get_records, iterator(test, children(test)[0])
    codes = at_once(100, lambda _: error_code(get, ShardIterator=position, Limit=1))
    test.cloud.idle(5)
    get(ShardIterator=position, Limit=1)
    equal(set(codes) - {None}, {"ProvisionedThroughputExceededException"})
    return f"{codes.count(None)} of 100 calls passed"


@probe
def page_size(test):
    data = b"0".ljust(1000 * KIB)  # A number, because the target gets these records once the tool resumes the stream.
    for _ in range(12):
        put = test.cloud.client("kinesis").put_record(StreamName=test.name, PartitionKey="large", Data=data)
        test.cloud.idle(1.2)
    get, position = test.cloud.client("kinesis").get_records, iterator(test, put["ShardId"])
    sizes = []
    while sum(sizes) < 12_000 * KIB:
        expect(len(sizes) < 30, "30 pages did not bring the records")
        page = get(ShardIterator=position)
        position = page["NextShardIterator"]
        sizes.append(sum(len(record["Data"]) for record in page["Records"]))
        test.cloud.idle(1 + sizes[-1] / (2 * MIB))
    expect(max(sizes) <= 10 * MIB, f"a page of {max(sizes):,} bytes")
    return f"largest page: {max(sizes):,} bytes"
