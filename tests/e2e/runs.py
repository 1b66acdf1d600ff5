"""Feeds the stream `orders` on an emulator, and starts single runs of a deployed reader."""

import json

from emulator import orders


def prepare(emulator):
    """Creates the stream with two shards, and the function `orders-handler`."""
    emulator.client("kinesis").create_stream(StreamName="orders", ShardCount=2)
    orders.create_target(emulator, orders.STREAM_TARGET, orders.STREAM_TARGET_SOURCE)


def put_records(emulator, prefix):
    """Puts records into both shards, and returns their data."""
    payloads = [f"{prefix}-{number}" for number in range(20)]
    records = [{"Data": payload.encode(), "PartitionKey": payload} for payload in payloads]
    emulator.client("kinesis").put_records(StreamName="orders", Records=records)
    return payloads


def catch_up(emulator, function, reason="caught_up"):
    """Runs the function until it ends for this reason, and returns the data that `orders-handler` got meanwhile."""
    earlier = len(orders.delivered(emulator))
    reply = emulator.client("lambda").invoke(FunctionName=function, Payload=b'{"stop_when_caught_up": true}')
    summary = json.load(reply["Payload"])
    emulator.check()
    assert summary.get("reason") == reason, summary
    return orders.delivered(emulator)[earlier:]


def tick_after_a_change(emulator, stack):
    """Returns a probe that starts a run once the reader has changed. That saves `set --wait` the wait for a tick."""
    functions = emulator.client("lambda")
    reader = emulator.outputs(stack)["FunctionName"]

    def variables():
        return functions.get_function_configuration(FunctionName=reader)["Environment"]["Variables"]

    before = variables()
    has_ticked = False

    def probe():
        nonlocal has_ticked
        if not has_ticked and variables() != before:
            functions.invoke(FunctionName=reader, InvocationType="Event")
            has_ticked = True

    return probe


def have_checkpoints(emulator, tool):
    """For each shard, whether it has a checkpoint. `tool` is the command line before `status`."""
    # The tool may first say which function it has found.
    status = json.loads(emulator.run(f"{tool} status --json").splitlines()[-1])
    return [bool(shard["checkpoint"]) for shard in status["shards"]]
