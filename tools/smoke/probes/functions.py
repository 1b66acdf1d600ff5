"""Probes of Lambda and the scheduler."""

import json
import time

from botocore.config import Config
from botocore.exceptions import ReadTimeoutError

from ..cloud import Unexpected, error_code, expect
from ..scenario import Scenario
from ..stack import TIMEOUT, set_variables, variables
from .common import equal, probe
from .long_calls import target_timeout

# How long after its request a call may start. The reader waits this long beyond the function's timeout.
START_DELAY_SECONDS = 10
SLOW_INIT_SECONDS = 8


@probe
def deadline(test):
    # Without a plausible deadline the run would have lasted LEASEHOLD_RUN_MS, and have said so.
    seconds = test.survivor.result()["duration_ms"] / 1000
    expect(TIMEOUT - 10 < seconds < TIMEOUT, f"a run with a timeout of {TIMEOUT} s lasted {seconds} s")
    equal([line for line in test.log() if "LEASEHOLD_RUN_MS" in str(line)], [])


@probe
def longest_timeout(test):
    functions, name = test.cloud.client("lambda"), f"{test.name}-doomed"
    functions.update_function_configuration(FunctionName=name, Timeout=900)
    functions.get_waiter("function_updated_v2").wait(FunctionName=name)
    return f"1,800 s: {error_code(functions.update_function_configuration, FunctionName=name, Timeout=1800) or 'accepted'}"


@probe
def function_error(test):
    expect(test.cloud.invoke(f"{test.name}-target", {})[0], "an exception was no function error")
    expect(test.doomed.result()[0], "a crash was no function error")
    equal(error_code(test.cloud.invoke, function=f"{test.name}-none", event={}), "ResourceNotFoundException")


@probe
def error_type(test):
    failure, document = test.cloud.invoke(f"{test.name}-target", {})
    equal((bool(failure), document.get("errorType")), (True, "KeyError"))


@probe
def limit_errors(test):
    expected = {"reply": ["Function.ResponseSizeTooLarge"], "timeout": ["Sandbox.Timedout"],
                "memory": ["Runtime.OutOfMemory", "Runtime.ExitError", "MemoryError"]}
    untyped = "Task timed out after", "Process exited before completing request", "Runtime exited"
    with target_timeout(test):
        found = {limit: test.cloud.invoke(f"{test.name}-target", {"exceed": limit}) for limit in expected}
    for limit, (failure, document) in found.items():
        expect(failure, f"exceeding the {limit} limit was no function error")
        kind, message = document.get("errorType"), document.get("errorMessage", "")
        is_known = kind in expected[limit] if kind else any(part in message for part in untyped)
        expect(is_known, f"leasehold would not halve the batch after: {document}")
    return ", ".join(f"{limit}: {document.get('errorType', 'no type')}" for limit, (_, document) in found.items())


@probe
def request_size(test):
    event = {"Records": [], "padding": ""}
    event["padding"] = "x" * (6_000_000 - len(json.dumps(event)))
    equal(test.cloud.invoke(f"{test.name}-target", event), (None, {"batchItemFailures": []}))


def abandon_call(test: Scenario, event: dict[str, object]) -> float:
    """Calls the target, and disconnects after 2 s. Returns the time of the request, in epoch seconds."""
    hasty = test.cloud.session.client("lambda", endpoint_url=test.cloud.endpoint("lambda"),
                                      config=Config(read_timeout=2, retries={"total_max_attempts": 1}))
    sent_at = time.time()
    try:
        hasty.invoke(FunctionName=f"{test.name}-target", Payload=json.dumps(event | {"Records": []}))
    except ReadTimeoutError:
        test.cloud.patient = True  # The stand-in finishes the call too.
        return sent_at
    raise Unexpected("the call ended before it could be abandoned")


@probe
def target_goes_on(test):
    with target_timeout(test):
        abandon_call(test, {"sleep": 5})
        test.cloud.until("the abandoned call to end", lambda: any("slept" in line for line in test.log()), every=5)


def logged_start(test: Scenario) -> float | None:
    """When the target's handler began the call that asked for a report. None if the log shows no such call."""
    def starts() -> list[float]:
        return [line["started_at"] for line in test.log() if "started_at" in line]

    try:
        return float(test.cloud.until("the abandoned call to start", starts, 90, every=3)[0])
    except Unexpected:
        return None


@probe
def late_start(test: Scenario) -> str:
    target = f"{test.name}-target"
    usual = variables(test.cloud, target)
    with target_timeout(test):
        # A change of the variables also makes the next call a cold start.
        set_variables(test.cloud, target, usual | {"INIT_SECONDS": str(SLOW_INIT_SECONDS)})
        try:
            sent_at = abandon_call(test, {"report_start": True})
            started_at = logged_start(test)
        finally:
            set_variables(test.cloud, target, usual)

    call = f"a call that was abandoned during {SLOW_INIT_SECONDS} s of Init"
    if started_at is None:
        return f"{call} never ran"
    remark = f"{call} ran {started_at - sent_at:.1f} s after its request, by this machine's clock"
    expect(started_at - sent_at <= START_DELAY_SECONDS, remark)
    return remark


@probe
def failed_tick(test):
    def letters():  # They stay in the queue, for its alarm.
        reply = test.cloud.client("sqs").receive_message(
            QueueUrl=test.outputs["DeadLettersUrl"], MaxNumberOfMessages=10, VisibilityTimeout=1, WaitTimeSeconds=1)
        contexts = [json.loads(message["Body"]).get("requestContext", {}) for message in reply.get("Messages", [])]
        return [context for context in contexts if context.get("requestId") == test.failed_request]

    equal(test.cloud.until("the failed invocation in the dead-letter queue", letters)[0].get("approximateInvokeCount"), 1)


@probe
def log_level(test):
    # The doomed copy logs as plain text, which Lambda does not filter.
    invocation = test.survivor.result()["invocation"]
    lines = test.log()
    expect(any(line.get("level") == "DEBUG" and line.get("invocation") == invocation for line in lines), "no debug line")
    expect(any("_aws" in line for line in lines), "no line without a level")


@probe
def errors_timestamp(test):
    def minutes():
        points = test.metric("AWS/Lambda", "Errors", FunctionName=f"{test.name}-doomed")
        return [minute for minute, errors in points.items() if errors]

    equal(test.cloud.until("the kill in Lambda's Errors", minutes, every=10), [test.doomed_at // 60])


def tick_starts(test):
    starts = (line["logged_at"] - line["summary"]["duration_ms"] / 1000 for line in test.log() if "summary" in line)
    return sorted(start for start in starts if start > test.scheduled_at)


@probe
def tick_precision(test):
    test.cloud.until("five scheduled runs", lambda: len(tick_starts(test)) >= 5, 420, every=10)
    starts = tick_starts(test)
    longest = max(later - earlier for earlier, later in zip(starts, starts[1:]))
    expect(longest < 120, f"two runs began {longest:.0f} s apart")
    return f"{len(starts)} runs, at most {longest:.0f} s apart"


@probe
def tick_event(test):
    expect(tick_starts(test), "no tick led to a run")
