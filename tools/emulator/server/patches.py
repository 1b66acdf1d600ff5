"""The gaps in MiniStack that our stack meets, and the probes that feed the journal and the log files."""

import asyncio
import functools
import json
import os
import threading
import time
import uuid
from collections.abc import Callable
from contextvars import ContextVar
from datetime import datetime
from pathlib import Path
from typing import IO, Any
from urllib.parse import parse_qs

from ministack.core import iam_evaluator, lambda_runtime, responses
from ministack.services import cloudwatch_logs, dynamodb_streams, eventbridge, iam, kinesis, lambda_svc, scheduler, sts
from ministack.services.cloudformation import engine, provisioners

from ..journal import Journal
from .patching import Function, Patch

Json = dict[str, Any]

JOURNAL = Journal(Path(os.environ["EMULATOR_LOGS"]))
PATCHES: list[Patch] = []


def patch(target: str, digest: str) -> Callable[[Function], Function]:
    def register(replacement: Function) -> Function:
        PATCHES.append(Patch(f"ministack.{target}", digest, replacement))
        return replacement

    return register


# CloudFormation

# These read a whole template, which takes a second on an idle machine. They touch only a stack that is idle, so a
# thread may run them.
SLOW_ACTIONS = {b"GetTemplateSummary", b"CreateChangeSet", b"UpdateStack"}
# SAM's transform changes the process's environment meanwhile.
ONE_SLOW_ACTION = asyncio.Lock()
SERVER_LOOP: ContextVar[asyncio.AbstractEventLoop] = ContextVar("SERVER_LOOP")


@patch("services.cloudformation:handle_request", "af2b98f8e97b")
async def templates_in_a_thread(
    original: Function, method: str, path: str, headers: Json, body: bytes, query: Json
) -> Any:
    """MiniStack answers nothing while it reads a template. On a busy machine, a run would lose its leases."""
    SERVER_LOOP.set(asyncio.get_running_loop())
    request = original(method, path, headers, body, query)
    if SLOW_ACTIONS.isdisjoint(parse_qs(body).get(b"Action", [])):
        return await request
    async with ONE_SLOW_ACTION:
        return await asyncio.to_thread(asyncio.run, request)


@patch("services.cloudformation.stacks:_create_stack_task_in_region", "56e8e40df26f")
def stacks_on_the_servers_loop(original: Function, *arguments: Any) -> None:
    """The loop of the thread that has read the template would end before the stack's update."""
    SERVER_LOOP.get().call_soon_threadsafe(original, *arguments)


@patch("services.cloudformation.engine:_evaluate_conditions", "e7f9e29b6c01")
def functions_in_conditions(original: Function, template: Json, parameters: Json) -> Any:
    """MiniStack does not evaluate Fn::Split and Fn::Sub under a condition's Fn::Select."""

    def resolved(node: Any) -> Any:
        if isinstance(node, dict) and "Fn::Select" in node:
            return engine._resolve_refs(node, {}, parameters, {}, {}, "", "")
        if isinstance(node, dict):
            return {key: resolved(value) for key, value in node.items()}
        return [resolved(item) for item in node] if isinstance(node, list) else node

    return original({"Conditions": resolved(template.get("Conditions", {}))}, parameters)


@patch("services.cloudformation.provisioners:_cw_metric_alarm_record", "4565fcede1eb")
def inert_metric_math(original: Function, name: str, properties: Json) -> Any:
    """MiniStack rejects an alarm with metric math. Such an alarm now watches a metric that never has data."""
    inert = {"Metrics": None, "Namespace": "inert", "MetricName": "inert"}
    return original(name, properties | inert if properties.get("Metrics") else properties)


@patch("services.cloudformation.provisioners:_check_nested_stack_capabilities", "c1d289970d32")
def nested_transforms(original: Function, parent: str, template: Json, *rest: Any) -> None:
    """MiniStack does not apply SAM's transform to a nested stack, which is how the CDK library deploys the template."""
    original(parent, template, *rest)
    transformed = dict(engine._apply_transforms(template))
    template.clear()
    template.update(transformed)


@patch("services.cloudformation.engine:validate_template_support", "7c997894cac1")
def stream_consumers(original: Function, *arguments: Any, **named: Any) -> Any:
    """MiniStack's Kinesis registers consumers, but its CloudFormation lacks their resource type."""

    def create(_: str, properties: Json, stack: str) -> tuple[str, Json]:
        reply = json.loads(kinesis._register_consumer(properties)[2])
        if "Consumer" not in reply:
            raise ValueError(reply["message"])
        return reply["Consumer"]["ConsumerARN"], reply["Consumer"]

    def delete(arn: str, _: Json) -> None:
        kinesis._deregister_consumer({"ConsumerARN": arn})

    provisioners._RESOURCE_HANDLERS.setdefault("AWS::Kinesis::StreamConsumer", {"create": create, "delete": delete})
    return original(*arguments, **named)


# IAM


@patch("core.iam_actions:extract_resource_arn", "907f2fdf7d64")
def streams_as_resources(
    original: Function, service: str, method: str, path: str, headers: Json, body: bytes, *rest: Any
) -> Any:
    """MiniStack authorizes reads by iterator, and DynamoDB Streams, on `*`, which a narrow role denies."""
    if service in ("kinesis", "dynamodbstreams"):
        call = json.loads(body or b"{}")
        if token := call.get("ShardIterator"):
            iterator = kinesis._shard_iterators.get(token) or dynamodb_streams._decode_iterator(token) or {}
            return iterator.get("stream_arn") or iterator.get("arn") or "*"
        if "StreamArn" in call:
            return call["StreamArn"]
    return original(service, method, path, headers, body, *rest)


@patch("core.iam_evaluator:pin_request_origin", "de819c1bd9ac")
def requests_count_as_tls(original: Function, source_ip: str, _: bool) -> None:
    """The emulator serves plain HTTP where AWS has TLS, and the policy of SAM's bucket denies requests without TLS."""
    original(source_ip, True)


@functools.cache
def record_allowed_call(role: str, action: str, resource: str) -> None:
    JOURNAL.record("allowed", role=role, action=action, resource=resource)


def record_call(role: str, action: str, resource: str, is_allowed: bool) -> None:
    """Every denial is recorded, because a test may expect one only for a while."""
    if is_allowed:
        record_allowed_call(role, action, resource)
    else:
        JOURNAL.record("denied", role=role, action=action, resource=resource)


@patch("core.iam_evaluator:enforce", "c2d86da4a5c7")
def record_decisions(
    original: Function, key: str, action: str, service: str, region: str, resource_arn: str = "*", **named: Any
) -> Any:
    """A function may tolerate a denied call, so the tests need a record of each decision on a role."""
    denial = original(key, action, service, region, resource_arn, **named)
    role = iam_evaluator._role_name_from_assumed_arn(sts._sessions.get(key, {}).get("Arn", ""))
    # A run outlives the deletion of its stack, and then has no role.
    if role in iam._roles:
        record_call(role, action, resource_arn, is_allowed=not denial)
    return denial


@patch("services.eventbridge:_invoke_target", "289ff350a67c")
def schedule_role(original: Function, target: Json, event: Json, rule: Json, *rest: Any, **named: Any) -> None:
    """MiniStack lets a schedule invoke a function whatever the schedule's role allows."""
    if event.get("Source") == "aws.scheduler" and ":lambda:" in target["Arn"]:
        account = responses.get_account_id()
        role = target["RoleArn"].rpartition("/")[2]
        action = "lambda:InvokeFunction"
        call = iam_evaluator.EvalContext(
            target["RoleArn"], "AssumedRole", account, action, target["Arn"], responses.get_region()
        )
        is_allowed = (
            iam_evaluator.evaluate(call, iam_evaluator._gather_role_policies(role, account)).decision == "Allow"
        )
        record_call(role, action, target["Arn"], is_allowed=is_allowed)
        if not is_allowed:
            return
    original(target, event, rule, *rest, **named)


# Schedules and invocations


@patch("services.scheduler:_ticker_loop", "51e1b1334023")
def punctual_ticks(original: Function) -> None:
    """MiniStack looks for due schedules only every 10 s, which delays each step that waits for a tick."""
    scheduler._SCHEDULE_TICK_INTERVAL = 1
    original()


@patch("services.eventbridge:_dispatch_to_lambda", "2d8b5f7d9f3a")
def record_invocations(original: Function, arn: str, payload: str) -> None:
    """The tests need a record of the events with which schedules and rules have invoked a function."""
    function, _, name = lambda_svc._get_func_record_for_ref(arn)
    if function:
        JOURNAL.record("invoked", function=name, event=json.loads(payload))
    original(arn, payload)


@patch("services.lambda_svc:_route_async_failure", "c023331e333f")
def bus_as_failure_destination(original: Function, destination: str, name: str, event: Json, result: Json) -> None:
    """MiniStack cannot send a failed invocation to an event bus, which is how a crash starts a recovery run."""
    if ":event-bus/" not in destination:
        original(destination, name, event, result)
        return
    entry = {
        "EventBusName": destination,
        "Source": "lambda",
        "DetailType": "Lambda Function Invocation Result - Failure",
        "Detail": json.dumps({"requestPayload": event, "responsePayload": result.get("body")}),
    }
    eventbridge._put_events({"Entries": [entry]})


@patch("core.lambda_runtime:kill_workers", "56a6df63f9bd")
def updates_spare_invocations(original: Function, workers: list[Any]) -> None:
    """MiniStack kills a function's running invocations when it is updated. Lambda lets them finish."""

    def kill_when_idle(worker: Any) -> None:
        while worker.in_use:
            time.sleep(1)
        original([worker])

    # A worker that is still in a pool is being killed for another reason, such as a timeout.
    pooled = [worker for pool in list(lambda_runtime._workers.values()) for worker in pool]
    spared = [worker for worker in workers if worker and worker.in_use and worker not in pooled]
    for worker in spared:
        threading.Thread(target=kill_when_idle, args=[worker], daemon=True).start()
    original([worker for worker in workers if worker not in spared])


# Functions

REPLY_LIMIT = 6 * 1024 * 1024 + 100


@patch("core.lambda_runtime:host_process_env", "0ba2201fe2d7")
def confined_functions(original: Function) -> Any:
    """MiniStack hides the server's variables from functions, which would then lack the refusing proxy."""
    return dict(os.environ) | original()


@patch("services.lambda_svc:_execute_function_dispatch", "e3ecdc072bef")
def reply_limit(original: Function, *arguments: Any) -> Any:
    """MiniStack passes on a reply of any size."""
    result = original(*arguments)
    body = result.get("body")
    reply = body if isinstance(body, bytes) else json.dumps(body, ensure_ascii=False).encode(errors="replace")
    if result.get("error") or len(reply) <= REPLY_LIMIT:
        return result
    message = f"Response payload size exceeded maximum allowed payload size ({REPLY_LIMIT} bytes)."
    return result | {"error": True, "body": {"errorType": "Function.ResponseSizeTooLarge", "errorMessage": message}}


# Logs


def log_group_of(configuration: Json) -> str:
    return (configuration.get("LoggingConfig") or {}).get("LogGroup") or f"/aws/lambda/{configuration['FunctionName']}"


def append_to_log_file(group: str, text: str) -> None:
    with (JOURNAL.logs / f"{group.rpartition('/')[2]}.log").open("a", encoding="utf-8") as file:
        file.write(f"{text}\n")


@patch("core.lambda_runtime:ProvidedWorker._pump_output", "0ee89e67e926")
def live_logs(_: Function, worker: Any, output: IO[bytes], queue: object) -> None:
    """MiniStack publishes a function's output only when the invocation ends, and a run lasts 15 minutes."""
    if process := worker._proc:
        JOURNAL.record("started", function=worker.func_name, pid=process.pid)
    account, region = lambda_runtime._account_region_from_function_config(worker.config)
    responses.set_request_account_id(account)
    responses.set_request_region(region)
    group = log_group_of(worker.config)
    stream = {"logGroupName": group, "logStreamName": uuid.uuid4().hex}
    cloudwatch_logs._create_log_group(stream)
    cloudwatch_logs._create_log_stream(stream)
    with output:
        for line in output:
            message = line.decode(errors="replace").rstrip()
            append_to_log_file(group, message)
            cloudwatch_logs._put_log_events(stream | {"logEvents": [{"message": message}]})


@patch("services.lambda_svc:_emit_lambda_logs", "2382b4a92b00")
def log_files(original: Function, function: Json, request: str, text: str, *rest: Any, **named: Any) -> None:
    """MiniStack keeps logs in memory, where a failed test loses them and `tail -f` cannot follow them."""
    if text:
        append_to_log_file(log_group_of(function.get("config") or function), text.rstrip())
    original(function, request, text, *rest, **named)


# DynamoDB Streams


@patch("services.dynamodb_streams:_describe_stream", "c86090092ee5")
def stream_creation_time(original: Function, request: Json) -> Any:
    """MiniStack gives each stream its table's creation time, by which `reset` cannot recognise a replaced stream."""
    status, headers, body = original(request)
    reply = json.loads(body)
    if stream := reply.get("StreamDescription"):
        created = datetime.fromisoformat(stream["StreamLabel"].removesuffix("Z") + "+00:00")
        stream["CreationRequestDateTime"] = created.timestamp()
        return responses.json_response(reply)
    return status, headers, body
