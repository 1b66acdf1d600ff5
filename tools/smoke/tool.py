"""Runs the operator's tool on the deployed stack. It follows the probes, which leave the stream paused."""

import json
import os
import subprocess
from pathlib import Path

from . import stack
from .cloud import Cloud, Unexpected, expect, say
from .modes import SHORT_RUN_SECONDS
from .probes.dynamodb_streams import Shard
from .scenario import Scenario

COMMAND_SECONDS = 300
# A change is assumed to be readable within a minute.
TAIL_SECONDS = 90


def environment(cloud: Cloud) -> dict[str, str]:
    """The test's own keys and region. The tool cannot ask for an MFA code, and must not find another account."""
    keys = cloud.session.get_credentials().get_frozen_credentials()
    # The caller's variables could name a real stream or table.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("LEASEHOLD_")}
    account = {
        "AWS_ACCESS_KEY_ID": keys.access_key,
        "AWS_SECRET_ACCESS_KEY": keys.secret_key,
        "AWS_SESSION_TOKEN": keys.token,
        "AWS_REGION": cloud.region,
    }
    variables = inherited | cloud.endpoint_variables() | account
    return {name: value for name, value in variables.items() if value is not None}


class Tool:
    """One step for each command. Each checks the command's effect without the tool."""

    def __init__(self, test: Scenario, binary: Path) -> None:
        self.test = test
        self.binary = binary.absolute()

    def play(self) -> None:
        say("\nRunning the tool")
        for step in self.tail, self.status, self.check:
            self.test.attempt(step)
        self.test.require(self.resume, self.pause, self.redrive)

    def tail(self) -> str:
        """The only step in which leasehold's own code reads a table's stream."""
        shard = Shard(self.test, "tail")
        shard.put()
        # It follows the stream, so it waits for a change that is not readable yet.
        arguments = ["tail", f"dynamodb:{shard.table}", "--since", "trim_horizon", "--limit", "1", "--json"]
        output = self.execute(arguments, TAIL_SECONDS, self.test.cloud.source_table_variables())
        found = [(line["shard"], line["change"]) for line in map(json.loads, output.splitlines())]
        expected = [(shard.id, {"event": "INSERT", "keys": {"id": "item"}})]
        expect(found == expected, f"expected {expected}, but tail printed: {output}")
        return "printed the one change of a table's open stream"

    def status(self) -> str:
        status = json.loads(self.run("status", "--all", "--json"))
        states = {shard["shard"]: shard["state"] for shard in status["shards"]}
        expected = {shard["ShardId"]: "free" for shard in self.test.shards()} | {self.test.parent: "finished"}
        expect(status["paused"] and states == expected, f"expected a pause and {expected}, found {status}")
        return f"paused, with one finished shard and {len(states) - 1} free ones"

    def check(self) -> str:
        calls = self.run("check", "--json").splitlines()
        expect(calls, "check made no call")
        return f"none of {len(calls)} calls was denied"

    def resume(self) -> str:
        test = self.test
        test.receive()  # A broken probe may have left its messages.
        test.cloud.client("kinesis").put_record(StreamName=test.name, PartitionKey="poison", Data="poison")
        self.run("resume")
        test.cloud.until("a message in the on-failure queue", self.queued, 420, every=3)
        return "a tick started a run, which gave another record up"

    def pause(self) -> str:
        self.test.cloud.until("a run to hold a shard", self.test.owners)
        self.run("pause", "--wait")
        expect(not self.test.owners(), "a shard is still held after pause --wait")
        # A full run would outlast the call.
        summary = self.test.run({"run_ms": SHORT_RUN_SECONDS * 1000})
        expect(summary["reason"] == "paused", "a run ignored the tool's pause")
        return "the active run exited, and the next one found the stream paused"

    def redrive(self) -> str:
        cloud = self.test.cloud
        target = f"{self.test.name}-target"
        stack.set_variables(cloud, target, stack.variables(cloud, target) | {"REPAIRED": "true"})
        # The reader may have gone past the record, and this handler only logs it.
        report = json.loads(self.run("redrive", "--apply", "--out-of-order", "--json"))
        expect(report["delivered"] == 1, f"expected one record to be delivered: {report}")
        cloud.until("the redriven record in the log", lambda: any("repaired" in it for it in self.test.log()), every=3)
        cloud.until("an empty queue", lambda: not self.queued(), every=3)
        return "the repaired handler got that record, and the queue is empty"

    def queued(self) -> int:
        """Counts the messages. Receiving them would hide them from the redrive."""
        names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        sqs = self.test.cloud.client("sqs")
        counts = sqs.get_queue_attributes(QueueUrl=self.test.outputs["QueueUrl"], AttributeNames=names)["Attributes"]
        return sum(int(counts[name]) for name in names)

    def run(self, *arguments: str) -> str:
        """The standard output of a command on the stack."""
        # Not the stack's name: the tool finds that by its log group, which the test's three functions share.
        return self.execute(["--function", self.test.outputs["FunctionName"], *arguments], COMMAND_SECONDS, {})

    def execute(self, arguments: list[str], seconds: int, variables: dict[str, str]) -> str:
        """The standard output of a command, which must succeed."""
        command = " ".join(["leasehold", *arguments])
        try:
            done = subprocess.run(
                [self.binary, *arguments],
                env=environment(self.test.cloud) | variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                encoding="utf-8",
                timeout=seconds,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            printed = ((error.stdout or b"") + (error.stderr or b"")).decode(errors="replace")
            raise Unexpected(f"`{command}` did not end within {seconds} s:\n{printed}") from error
        expect(not done.returncode, f"`{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout
