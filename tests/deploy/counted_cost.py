"""Prices a month of an idle stream from what the real function does against moto: `make bench NAME=calls`.

The schedule runs `--speedup` times faster, with timeout, margin and relay shortened to match. Leases keep their real
intervals. A run that returns at once is billed per tick, and a run that stays is billed per second of the measured
hand-over cycles. That overstates the calls made at a hand-over by the speedup; `--speedup 1` does not.

With `--stop-when-caught-up`, each shard gets about one record before each tick.
"""

import argparse
import json
import math
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections import Counter
from dataclasses import dataclass, field
from io import BytesIO
from itertools import count, cycle

from moto.dynamodb.models import dynamodb_backends
from werkzeug import Request, Response

from cloudwatch import CloudWatch
from local_aws import LocalAws
from stack import ACCOUNT, REGION, ROOT, Stack, arn

sys.path.append(str(ROOT / "tools"))
import cost
from runtime_api import RuntimeApi

# Allowances for what Lambda and CloudWatch add: the platform's lines for an invocation, and the overhead of a line.
PLATFORM_LOG_BYTES, LINE_BYTES = 800, 26
# A run that lasts longer stood by or worked.
STAYS_SECONDS = 3
IDLE_TICKS = 10


@dataclass
class Invocation:
    tick: float = field(default_factory=time.monotonic)
    seconds: float = 0
    used: Counter = field(default_factory=Counter)
    result: dict = field(default_factory=dict)
    log: list[dict] = field(default_factory=list)
    done: threading.Event = field(default_factory=threading.Event)


class Meter(LocalAws):
    """Runs overlapping invocations, and counts the table's units by the access key that each one gets."""

    def __init__(self, cleanup: unittest.TestCase, binary: str, stack: Stack) -> None:
        super().__init__(cleanup)
        self.cleanup, self.binary, self.stack = cleanup, binary, stack
        self.invocations: list[Invocation] = []

    @Request.application
    def serve(self, request: Request) -> Response:
        body = request.get_data()
        if request.path.endswith("/invocations"):
            return Response("null")  # The user's function, which is not part of the bill.
        with self.lock:
            response = Response.from_app(self.moto, request.environ | {"wsgi.input": BytesIO(body)}, buffered=True)
            if signed := re.search(r"=run(\d+)/\d+/.+?/dynamodb/", request.headers.get("Authorization", "")):
                self.invocations[int(signed[1])].used.update(self.units(request.headers["X-Amz-Target"], body))
        return response

    def units(self, target: str, body: bytes) -> dict[str, int]:
        """A write is billed even if its condition fails. Reads are consistent."""
        table = dynamodb_backends[ACCOUNT][REGION].get_table(self.stack.environment["LEASEHOLD_TABLE"])
        sizes = {item.hash_key.value: item.size() for item in table.all_items()}
        keys = re.findall(r'"lease_key": ?\{"S": ?"(.*?)"', body.decode())
        item, unit = ("Table reads", 4096) if target.endswith("GetItem") else ("Table writes", 1024)
        return {item: sum(math.ceil(sizes.get(key, 1) / unit) for key in keys)}

    def tick(self) -> Invocation:
        self.invocations.append(run := Invocation())
        threading.Thread(target=self.execute, args=[run, len(self.invocations) - 1], daemon=True).start()
        return run

    def execute(self, run: Invocation, number: int) -> None:
        timeout = int(self.stack.parameters["Timeout"])
        api = RuntimeApi("{}", timeout, arn("lambda", "function:reader"), "5f0b1d4e-7c0a-4c56-9d6e-2b3f8a1c9e70")
        environment = self.stack.environment | {
            "AWS_ACCESS_KEY_ID": f"run{number}",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_REGION": REGION,
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_LAMBDA_RUNTIME_API": api.address,
            "AWS_LAMBDA_FUNCTION_NAME": "reader",
            "AWS_LAMBDA_FUNCTION_VERSION": "$LATEST",
            "AWS_LAMBDA_FUNCTION_MEMORY_SIZE": self.stack.parameters["MemorySize"],
        }
        with api, tempfile.TemporaryFile("w+") as log:
            with subprocess.Popen([self.binary], env=environment, stdout=log, stderr=log) as process:
                self.cleanup.addCleanup(process.kill)
                api.frozen.wait(timeout + 10)
                process.kill()
            log.seek(0)
            lines = log.readlines()
        run.result = api.result()
        run.seconds = api.seconds
        run.log = [json.loads(line) for line in lines if line.endswith("\n")]
        run.used["Logs"] = (PLATFORM_LOG_BYTES + sum(len(line) + LINE_BYTES for line in lines)) / 1e9
        run.used["Lambda time"] = run.seconds * int(self.stack.parameters["MemorySize"]) / 1024
        run.done.set()


def finished(run: Invocation, stack: Stack) -> Invocation:
    if not run.done.wait(int(stack.parameters["Timeout"]) + 20) or "reason" not in run.result:
        sys.exit(f"A run failed or did not end: {run.result or run.log}")
    return run


def relay(meter: Meter, every: float, cycles: int) -> tuple[list[Invocation], float]:
    """The runs of whole cycles, from one worker's tick to another's, and their length. The first worker is left out."""
    start, timeout = time.monotonic(), int(meter.stack.parameters["Timeout"])
    for tick in count():
        time.sleep(max(0, start + tick * every - time.monotonic()))
        meter.tick()
        # Only a run that took over outlasts half the timeout.
        workers = [run.tick for run in meter.invocations if run.seconds > timeout / 2]
        workers += [
            run.tick for run in meter.invocations if not run.seconds and time.monotonic() - run.tick > timeout / 2
        ]
        if len(workers) >= cycles + 2:
            break
        if tick * every > (cycles + 3) * timeout:
            sys.exit(f"No relay formed: {finished(meter.invocations[0], meter.stack).result}")
    first, last = sorted(workers)[1], sorted(workers)[cycles + 1]
    return [finished(run, meter.stack) for run in meter.invocations if first <= run.tick < last], last - first


def idle(meter: Meter) -> tuple[list[Invocation], float]:
    """The runs after the first, which waits for the silence."""
    runs = [finished(meter.tick(), meter.stack) for _ in range(1 + IDLE_TICKS)]
    if reasons := {run.result["reason"] for run in runs} - {"idle"}:
        sys.exit(f"Runs on a silent stream ended with {sorted(reasons)}")
    return runs[1:], 0


def caught_up(meter: Meter, every: float, shards: int) -> tuple[list[Invocation], float]:
    """The runs after the first, which only sets the starting point."""
    runs = [finished(meter.tick(), meter.stack)]
    for tick in range(1, 1 + IDLE_TICKS):
        meter.put("orders", [f"order {tick}-{number}" for number in range(shards)])
        time.sleep(max(0, runs[0].tick + tick * every - time.monotonic()))
        runs.append(finished(meter.tick(), meter.stack))
    if (results := {(run.result["reason"], run.result["records"]) for run in runs[1:]}) != {("caught_up", shards)}:
        sys.exit(f"Each run should catch up with {shards} records, but they ended with {sorted(results)}")
    return runs[1:], 0


def raised_alarms(stack: Stack, runs: list[Invocation]) -> set[str]:
    """The alarms that a new stack raises in two hours, if its ticks log what these short runs did."""
    cloudwatch, ticks = CloudWatch(created=0), range(60, 2 * 3600, 60)
    for at, run in zip(ticks, cycle(runs), strict=False):
        for line in run.log:
            cloudwatch.log(stack, at, line)
    return cloudwatch.ringing(stack, 0, ticks[-1])


def month(stack: Stack, runs: list[Invocation], seconds: float) -> Counter:
    """The units of each item of `cost.PRICES`."""
    ticks = cost.MONTH / 60
    used = Counter({"Lambda requests": ticks, "Scheduler": ticks})
    staying = [run for run in runs if seconds and run.seconds > STAYS_SECONDS]
    cloudwatch = CloudWatch()
    for run in runs:
        times = cost.MONTH / seconds if run in staying else ticks / (len(runs) - len(staying))
        used.update({item: units * times for item, units in run.used.items()})
        for line in run.log:
            cloudwatch.log(stack, 0, line)
    used["Metrics"] = len(cloudwatch.points)
    used["Alarms"] = str(stack.of_type("AWS::CloudWatch::Alarm")).count("'MetricName'")
    used["Dashboard"] = len(stack.of_type("AWS::CloudWatch::Dashboard"))
    return used


def deploy(cleanup: unittest.TestCase, options: argparse.Namespace) -> Meter:
    defaults = Stack().parameters
    given = {name: int(defaults[name]) // options.speedup for name in ("Timeout", "MarginMs", "RelayMs")}
    given |= {"IdleExitMs": 10_000} if options.idle_exit else {}
    given |= {"StopWhenCaughtUp": "true"} if options.stop_when_caught_up else {}
    given |= {"Standby": "true"} if options.standby else {}
    stack = Stack(Monitoring=options.monitoring, MemorySize=cost.Stack(options.shards).memory, **given)
    meter, table = Meter(cleanup, options.binary, stack), stack.resources["LeaseTable"]
    schema = {key: table[key] for key in ("BillingMode", "AttributeDefinitions", "KeySchema")}
    meter.client("dynamodb").create_table(TableName=stack.environment["LEASEHOLD_TABLE"], **schema)
    meter.client("kinesis").create_stream(StreamName="orders", ShardCount=options.shards)
    return meter


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True, help="the function, built for this machine")
    parser.add_argument("--shards", type=int, default=1, choices=range(1, 101), metavar="1..100")
    parser.add_argument("--monitoring", choices=("lean", "full"), default="lean")
    ending = parser.add_mutually_exclusive_group()
    ending.add_argument("--idle-exit", action="store_true", help="set IdleExitMs")
    ending.add_argument("--stop-when-caught-up", action="store_true", help="set StopWhenCaughtUp")
    parser.add_argument("--standby", action="store_true", help="set Standby")
    parser.add_argument("--speedup", type=int, default=6, choices=range(1, 11), metavar="1..10")
    parser.add_argument("--cycles", type=int, default=2, choices=range(1, 101), metavar="1..100", help="hand-overs")
    options, cleanup = parser.parse_args(), unittest.TestCase()
    try:
        meter = deploy(cleanup, options)
        if options.idle_exit:
            runs, seconds = idle(meter)
        elif options.stop_when_caught_up:
            runs, seconds = caught_up(meter, 60 / options.speedup, options.shards)
        else:
            runs, seconds = relay(meter, 60 / options.speedup, options.cycles)
    finally:
        cleanup.doCleanups()
    used = month(meter.stack, runs, seconds)
    counted = {item: used[item] / per * price for item, (_, per, price) in cost.PRICES.items()}
    has_short_runs = options.idle_exit or options.stop_when_caught_up
    given = {"lean": options.monitoring == "lean", "idle": 100 * has_short_runs, "standby": options.standby}
    formula = cost.Stack(options.shards, **given).bill()
    print(f"{len(runs)} runs: {dict(Counter(run.result['reason'] for run in runs))}")
    print(f"{'':16}{'units':>14}{'counted':>9}{'formula':>9}")
    for item in counted:
        print(f"{item:16}{used[item]:14,.2f}{counted[item]:9.2f}{formula[item]:9.2f}")
    print(f"{'Dollars a month':30}{sum(counted.values()):9.2f}{sum(formula.values()):9.2f}")
    if has_short_runs:
        print(f"Alarms raised: {', '.join(sorted(raised_alarms(meter.stack, runs))) or 'none'}")


if __name__ == "__main__":
    main()
