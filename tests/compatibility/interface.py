"""Lists the current cargo features, deployment parameters, metrics and JSON fields, one fact per line.

Run as a script, it prints the listing to freeze for a release.
"""

import gzip
import json
import re
import subprocess
import time
import unittest
import zlib
from collections.abc import Iterator
from typing import Any

from account import HERE, Account, aggregate, json_lines
from counting import BUCKET, QUEUE, StreamAccount, TableAccount
from local_aws import POISON, Run
from stack import CHANGES, PARAMETERS, ROOT, TEMPLATE, allows, arn

CDK_FILES = ("event-source.ts", "leasehold.ts", "parameters.ts")
JSON_TYPES = {str: "string", bool: "boolean", int: "number", float: "number", list: "array", dict: "object"}


def cargo_features() -> Iterator[str]:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    packages = json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]
    [features] = [package["features"] for package in packages if package["name"] == "leasehold"]

    def enabled_by(name: str) -> set[str]:
        direct = {other for other in features[name] if other in features}
        return direct.union(*map(enabled_by, direct))

    for name in features:
        yield f"feature {name}"
        yield from (f"feature {name} enables {other}" for other in enabled_by(name))


def template() -> Iterator[str]:
    for name, parameter in PARAMETERS.items():
        values = [parameter[key] for key in ("Default", "MinValue", "MaxValue") if key in parameter]
        values += parameter.get("AllowedValues", []) + [change[name] for change in CHANGES if name in change]
        yield from (f"template parameter {name} accepts {json.dumps(str(value))}" for value in values)
        if "Default" not in parameter:
            yield f"required template parameter {name}"
    yield from (f"template output {name}" for name in TEMPLATE["Outputs"])


def terraform() -> Iterator[str]:
    module = "".join(path.read_text() for path in ROOT.glob("deploy/terraform/*.tf"))
    for name, body in re.findall(r'^variable "(\w+)" \{\n(.*?)^\}', module, re.M | re.S):
        attributes = dict(re.findall(r"^  (\w+) *= (.*)", body, re.M))
        # The module leaves the type open only where it takes a string or a list.
        for accepted in [attributes["type"]] if "type" in attributes else ["string", "list(string)"]:
            yield f"terraform variable {name}: {accepted}"
        if "default" not in attributes:
            yield f"required terraform variable {name}"
    yield from (f"terraform output {name}" for name in re.findall(r'^output "(\w+)"', module, re.M))


def cdk() -> Iterator[str]:
    source = "".join((ROOT / "deploy/cdk" / name).read_text() for name in CDK_FILES)
    yield from (f"cdk export {name}" for name in re.findall(r"^export \w+ (\w+)", source, re.M))
    interfaces = "".join(re.findall(r"^export interface .*?^\}", source, re.M | re.S))
    for name, optional, types in re.findall(r"^  readonly (\w+)(\??): (.+);", interfaces, re.M):
        yield from (f"cdk prop {name}: {alternative}" for alternative in types.split(" | "))
        if not optional:
            yield f"required cdk prop {name}"
    yield from (f"cdk output {name}" for name in re.findall(r'^  \| "(\w+)"', source, re.M))


def fields(path: str, value: Any) -> Iterator[str]:
    yield path if value is None else f"{path}: {JSON_TYPES[type(value)]}"
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields(f"{path}.{name}", member)
    elif isinstance(value, list):
        for element in value:
            yield from fields(f"{path}[]", element)


def metrics(run: Run) -> Iterator[str]:
    for line in run.log:
        for group in line.get("_aws", {}).get("CloudWatchMetrics", []):
            for dimensions in group["Dimensions"]:
                for metric in group["Metrics"]:
                    name = f"{group['Namespace']}/{metric['Name']}"
                    yield f"metric {name} by {', '.join(sorted(dimensions))}: {metric['Unit']}"


def function(test: unittest.TestCase) -> Iterator[str]:
    account = Account(test)
    queue = account.client("sqs").create_queue(QueueName="failed")["QueueUrl"]
    account.put_record("key", aggregate("key", "one", POISON))

    giving_up = {"ON_FAILURE": arn("sqs", "failed"), "MAXIMUM_RETRY_ATTEMPTS": "0"}
    run = account.run_function(HANDLER="lambda:handle", DEAGGREGATE="true", NAMESPACE="app", **giving_up)
    yield from fields("json summary", run.result)
    yield from metrics(run)
    for event in account.target_events:
        yield from fields("json lambda-event", event)
    for message in account.client("sqs").receive_message(QueueUrl=queue).get("Messages", []):
        document = json.loads(message["Body"])
        yield from fields("json failure-document", document)
        yield from fields("json failure-payload", json.loads(document["payload"]))

    output = account.folder / "records"
    account.run_function(HANDLER=f"jsonl:{output}")
    for line in json_lines(output.read_text()):
        yield from fields("json jsonl", line)

    account.put_row("orders", paused={"S": "paused"})
    yield from metrics(account.run_function())

    yield f"error type for an invalid setting: {account.run_function(BATCH_SIZE='x').result.get('errorType')}"
    yield f"error type for a missing stream: {account.run_function(STREAMS='missing').result.get('errorType')}"
    # The function ignores keys that it does not know, so an error shows that it reads this one.
    for key in "run_ms", "stop_when_caught_up", "max_shards", "streams":
        account.invocation_event = {key: "invalid"}
        yield f"error type for an invalid {key} in the event: {account.run_function().result.get('errorType')}"


def status(test: unittest.TestCase) -> Iterator[str]:
    """`leasehold status --json` with a shard in each state."""
    account = Account(test, shards=6)
    account.client("kinesis").split_shard(
        StreamName="orders", ShardToSplit="shardId-000000000000", NewStartingHashKey="1000"
    )
    past, future = {"N": "1700000000000"}, {"N": str(int(time.time() + 3600) * 1000)}
    owner = {"S": "run/1"}
    held = {
        "lease_owner": owner,
        "lease_expiry": future,
        "checkpoint": {"S": "1"},
        "checkpoint_at": past,
        "releases_at": {"M": {"owner": owner, "at": future}},
        "parked": {"SS": ["key"]},
    }
    rows = [
        held,
        {"start_at": past},
        {"lease_owner": owner, "lease_expiry": past},
        {"failure": {"M": {"why": {"S": "the handler failed"}, "again_at": future}}},
        {"lease_counter": {"S": "invalid"}},
        {"checkpoint": {"S": "SHARD_END"}},
    ]
    account.put_row("app/orders", opened_at=past)
    for number, row in enumerate(rows):
        account.put_row(f"app/orders:shardId-{number:012}", **row)
    for line in json_lines(account.run_tool("status", "--json", "--namespace=app").stdout):
        yield from fields("json status", line)
        yield from (f"json status.shards[].state = {shard['state']}" for shard in line["shards"])


def modes(test: unittest.TestCase) -> Iterator[str]:
    """The events of tumbling windows and of transactions."""
    account = Account(test)
    account.create_table("totals", "id")
    account.put_record("key", b"one")
    account.reply = {"state": {}, "TransactItems": []}
    account.run_function(HANDLER="lambda:handle", NAMESPACE="windows", TUMBLING_WINDOW_IN_SECONDS="60")
    account.run_function(HANDLER="lambda:handle", NAMESPACE="transactions", TRANSACTION_TABLES="totals")
    for event in account.target_events:
        yield from fields("json lambda-event", event)


def records(test: unittest.TestCase) -> Iterator[str]:
    """The JSON of `tail`, `inspect`, `positions` and `run`, and the status of a blocked shard."""
    account = Account(test)
    for data in b"one", b"\xff", aggregate("key", "two", "three"):
        account.put_record("key", data)
    account.load_rows("v3", "blocked")
    for name, *arguments in [
        ("tail", "--since=trim_horizon", "--no-follow", "--json"),
        ("inspect", "0", "--records=2", "--json"),
        ("status", "--json"),
    ]:
        for line in json_lines(account.run_tool(name, *arguments).stdout):
            yield from fields(f"json {name}", line)
    yield from fields("json positions", json.loads(account.run_tool("positions").stdout))
    account.run_tool(
        "run", "--in-memory", "--start-at=trim_horizon", "--no-follow", "--", "/bin/sh", "-c", "cat >event"
    )
    yield from fields("json run-event", json.loads((account.folder / "event").read_text()))


def printed(account: Account, name: str, *arguments: str, **variables: str) -> Iterator[str]:
    """The fields that a command prints with `--json`."""
    result = account.run_tool(name, *arguments, "--json", **variables)
    assert result.stdout, result.stderr
    for line in json_lines(result.stdout):
        yield from fields(f"json {name}", line)


def repairs(test: unittest.TestCase) -> Iterator[str]:
    """With transactions: a failure document's receipt, and the JSON of `redrive`, `reset` and `status`."""
    account = StreamAccount(test)
    account.failing = {"c"}
    account.run_function(ON_FAILURE=QUEUE, MAXIMUM_RETRY_ATTEMPTS="0")
    document = account.run_tool("redrive", f"--from={QUEUE}", "--export=-").stdout
    yield from fields("json failure-document", json.loads(document))
    (account.folder / "exported").write_text(document)
    yield from printed(account, "status")
    yield from printed(account, "redrive", "--from=exported")
    yield from printed(account, "redrive", "--from=exported", "--apply", "--keep-going", "--kept=kept")
    yield from printed(account, "reset", "--to=trim_horizon", "--apply")
    yield from printed(account, "redrive", "--from=kept", "--apply")
    yield from printed(account, "reset", "--shard=0", "--after=3")
    yield from printed(account, "reset", "--shard=0", "--after=3", "--rewind-only")


def streams(test: unittest.TestCase) -> Iterator[str]:
    """The JSON of `streams` and `check`, and of unpacked payloads."""
    account = Account(test)
    for data in gzip.compress(b"one"), zlib.compress(b"\xff"), aggregate("key", "two", "three"):
        account.put_record("key", data)
    account.put_row("orders:shardId-000000000000", start_at={"N": "0"})
    yield from printed(account, "streams")
    yield from printed(account, "check", "--handler=count", f"--on-failure={arn('sqs', 'missing')}")
    yield from printed(account, "inspect", "0", "--records=3", LEASEHOLD_DEAGGREGATE="false")
    yield from printed(account, "tail", "--since=trim_horizon", "--no-follow")


def table(test: unittest.TestCase) -> Iterator[str]:
    """A table's changes, in the event, the failure document, `jsonl` and `tail`."""
    account = TableAccount(test)
    account.put_item("b", cents=300)
    account.failing = {"b"}
    run = account.run_function(ON_FAILURE=QUEUE, MAXIMUM_RETRY_ATTEMPTS="0")
    yield from (f"json summary.shards[].stream = {shard['stream']}" for shard in run.result["shards"])
    for event in account.target_events:
        yield from fields("json table-event", event)
    [message] = account.client("sqs").receive_message(QueueUrl=account.queue)["Messages"]
    document = json.loads(message["Body"])
    yield from fields("json table-failure-document", document)
    yield from fields("json table-failure-payload", json.loads(document["payload"]))

    output = account.folder / "records"
    account.settings = {"STREAMS": "dynamodb:orders"}
    account.run_function(HANDLER=f"jsonl:{output}", NAMESPACE="jsonl")
    for line in json_lines(output.read_text()):
        yield from fields("json table-jsonl", line)
    yield from printed(account, "tail", "--since=trim_horizon", "--limit=3")


def backfill(test: unittest.TestCase) -> Iterator[str]:
    """The status of an unfinished backfill."""
    account = TableAccount(test)
    account.load_backfill("v6", "delivery killed")
    yield from printed(account, "status")


def edits(test: unittest.TestCase) -> Iterator[str]:
    """The JSON of `redrive --edit`, and the file in which it drops a record."""
    account = StreamAccount(test)
    account.load_rows("v7", "edited:")
    (account.folder / "exported").write_text((HERE / "stored/v7/exported.jsonl").read_text())
    yield from printed(account, "redrive", "--from=exported", "--edit", "--yes", EDITOR="sed -i.old '/: b$/d'")
    [edited] = account.folder.glob("edited-*")
    yield from fields("json failure-document", json.loads(edited.read_text()))


def pending(test: unittest.TestCase) -> Iterator[str]:
    """The status of a call that makes no progress."""
    account = StreamAccount(test)
    account.load_rows("v8", "pending:")
    yield from printed(account, "status")


def unpark(test: unittest.TestCase) -> Iterator[str]:
    """The JSON of `redrive --unpark`."""
    yield from printed(StreamAccount(test), "redrive", "--apply", "--unpark", LEASEHOLD_ON_FAILURE=BUCKET)


def shared(test: unittest.TestCase) -> Iterator[str]:
    """The JSON of a redrive that leaves another lease table's batch alone."""
    account = StreamAccount(test)
    key, document = ((HERE / f"stored/v13/bucket-object-other.{suffix}").read_text() for suffix in ("key", "json"))
    account.client("s3").put_object(Bucket="failed", Key=key, Body=document)
    yield from printed(account, "redrive", f"--from={BUCKET}")


def current(test: unittest.TestCase) -> set[str]:
    observers = function, status, modes, records, repairs, streams, table, backfill, edits, pending, unpark, shared
    observed = (fact for observe in observers for fact in observe(test))
    return {*cargo_features(), *template(), *terraform(), *cdk(), *observed}


def breaking_changes(released: set[str], now: set[str]) -> list[str]:
    """Released facts that no longer hold, and inputs that were not required before."""
    # A field that was null in the release has no type in its listing.
    present = now | {fact.partition(": ")[0] for fact in now}

    def holds(fact: str) -> bool:
        if accepts := re.fullmatch(r"template parameter (\w+) accepts (.+)", fact):
            return accepts[1] in PARAMETERS and allows(accepts[1], json.loads(accepts[2]))
        return fact in present or fact.startswith("required ")

    lost = [f"lost: {fact}" for fact in released if not holds(fact)]
    return sorted(lost + [f"new: {fact}" for fact in now - released if fact.startswith("required ")])


if __name__ == "__main__":
    case = unittest.TestCase()
    facts = current(case)
    case.doCleanups()
    print(*sorted(facts - {fact.partition(": ")[0] for fact in facts if ": " in fact}), sep="\n")
