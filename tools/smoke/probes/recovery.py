"""Probes of the rule that starts a recovery run.

Lambda has no call that kills a run, so the target function crashes instead and reports to the stack's bus. Meanwhile
the schedule is off, so each run that starts is a recovery run. It finds the stream paused, and returns at once.
"""

import contextlib
import json
import time
from collections.abc import Iterator

from ..cloud import Unexpected, expect
from ..scenario import Scenario
from .common import probe
from .functions import tick_starts
from .long_calls import LONG_TIMEOUT_SECONDS, target_timeout

# A tick may be a minute late, and then wait a minute in Lambda's queue.
LAST_TICK_SECONDS = 125
# The template's maximum age of an event. A real run usually crashes when its tick is older than that.
EVENT_AGE_SECONDS = 60
LATE_TIMEOUT_SECONDS = 90
RECOVERY_SECONDS = 180
# A function's timeout counts from before its first line, by up to a cold start.
COLD_START_SECONDS = 5


@contextlib.contextmanager
def only_recovery_runs(test: Scenario) -> Iterator[None]:
    functions, events = test.cloud.client("lambda"), test.cloud.client("events")
    bus = f"{test.name}-Failures"
    functions.put_function_event_invoke_config(
        FunctionName=f"{test.name}-target",
        MaximumRetryAttempts=0,
        MaximumEventAgeInSeconds=EVENT_AGE_SECONDS,
        DestinationConfig={"OnFailure": {"Destination": events.describe_event_bus(Name=bus)["Arn"]}},
    )
    [rule] = [rule for rule in events.list_rules(EventBusName=bus)["Rules"] if "recover" in rule["EventPattern"]]
    events.enable_rule(Name=rule["Name"], EventBusName=bus)
    test.cloud.patient = True  # The stand-in applies the rule too, though its verdict does not count.
    test.set_schedule("DISABLED")
    try:
        test.cloud.idle(LAST_TICK_SECONDS)
        yield
    finally:
        test.set_schedule("ENABLED")


def start_target(test: Scenario, event: dict[str, object]) -> None:
    functions = test.cloud.client("lambda", retries=False)
    functions.invoke(FunctionName=f"{test.name}-target", InvocationType="Event", Payload=json.dumps(event))


def starts_after(test: Scenario, moment: float) -> list[float]:
    return [start for start in tick_starts(test) if start > moment]


def trigger_delay(test: Scenario, how: str, lasts: int) -> float:
    """Seconds from a crash to the start of the recovery run, both by the log's clock. The target `lasts` so long."""

    def announced() -> list[float]:
        return [line["logged_at"] for line in test.log() if line.get("crashed") == how]

    start_target(test, {"crash": how})
    began: float = test.cloud.until(f"the crash ({how})", announced, lasts + RECOVERY_SECONDS)[0]
    # The stand-in stores a function's lines only when it has ended.
    crashed = began + lasts if test.cloud.is_account else began
    # A run that starts while the target is still alive is not its recovery run.
    earliest = max(began, crashed - COLD_START_SECONDS)
    starts: list[float] = test.cloud.until(
        "a recovery run", lambda: starts_after(test, earliest), lasts + RECOVERY_SECONDS, every=3
    )
    return starts[0] - crashed


def record_of(test: Scenario, how: str) -> str:
    """Lambda's record of a crash, which shows why the rule did not match. The bus sends it to the dead-letter queue."""
    sqs = test.cloud.client("sqs")
    for _ in range(10):
        reply = sqs.receive_message(QueueUrl=test.outputs["DeadLettersUrl"], MaxNumberOfMessages=10, WaitTimeSeconds=1)
        for message in reply.get("Messages", []):
            if json.loads(message["Body"]).get("requestPayload") == {"crash": how}:
                return f"its record is {message['Body']}"
    return "the dead-letter queue has no record of it"


def crash_record(test: Scenario) -> str:
    delays: list[str] = []
    failures: list[str] = []

    def crash(how: str, lasts: int = 0) -> None:
        """One kind of crash without a recovery run says nothing about the others, so all are tried."""
        try:
            delays.append(f"{how} {trigger_delay(test, how, lasts):.1f} s")
        except Unexpected as error:
            failures.append(f"{how}: {error}, and {record_of(test, how)}")

    with only_recovery_runs(test):
        with target_timeout(test):
            crash("exit")
            crash("timeout", LONG_TIMEOUT_SECONDS)
            crash("memory")
        with target_timeout(test, LATE_TIMEOUT_SECONDS):
            crash("late timeout", LATE_TIMEOUT_SECONDS)

    remark = f"the recovery run started after: {', '.join(delays) or 'no crash'}"
    expect(not failures, "; ".join([*failures, remark]))
    return remark if test.cloud.is_account else f"{remark}; the stand-in ignores an event's age"


def no_recovery_loop(test: Scenario) -> None:
    with only_recovery_runs(test):
        began = time.time()
        start_target(test, {"crash": "again", "recover": True})
        start_target(test, {})  # It returns an error: the event has no records.
        test.cloud.until("the crash", lambda: any(line.get("crashed") == "again" for line in test.log()))
        test.cloud.idle(60)
        expect(not starts_after(test, began), "a returned error or a crashed recovery run started a run")


# Not as a decorator: `probe` has no annotations, and would erase theirs.
probe(crash_record)
probe(no_recovery_loop)
