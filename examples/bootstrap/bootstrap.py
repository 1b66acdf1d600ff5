"""A minimal runtime client: `leasehold run --runtime -- python3 bootstrap.py app.handler`."""

from __future__ import annotations

import http.client
import importlib
import json
import logging
import os
import sys
import time
import traceback
import uuid
from decimal import Decimal
from types import SimpleNamespace


def call(
    api: http.client.HTTPConnection, path: str, body: bytes | None = None
) -> tuple[http.client.HTTPMessage, bytes]:
    sys.stdout.flush()
    api.request("GET" if body is None else "POST", f"/2018-06-01/runtime/invocation/{path}", body)
    response = api.getresponse()
    return response.headers, response.read()


def context_of(headers: http.client.HTTPMessage) -> SimpleNamespace:
    deadline = int(headers["Lambda-Runtime-Deadline-Ms"])
    return SimpleNamespace(
        aws_request_id=headers["Lambda-Runtime-Aws-Request-Id"],
        invoked_function_arn=headers["Lambda-Runtime-Invoked-Function-Arn"],
        function_name=os.environ["AWS_LAMBDA_FUNCTION_NAME"],
        function_version=os.environ["AWS_LAMBDA_FUNCTION_VERSION"],
        memory_limit_in_mb=os.environ["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"],
        log_group_name=os.environ["AWS_LAMBDA_LOG_GROUP_NAME"],
        log_stream_name=os.environ["AWS_LAMBDA_LOG_STREAM_NAME"],
        identity=SimpleNamespace(cognito_identity_id=None, cognito_identity_pool_id=None),
        client_context=None,
        tenant_id=None,
        get_remaining_time_in_millis=lambda: max(0, deadline - int(time.time() * 1000)),
        log=lambda message: sys.stdout.write(str(message)),
    )


def encode(reply: object) -> bytes:
    """As on Lambda, bytes are text, and a Decimal is a number with all its digits."""
    if isinstance(reply, bytes):
        return reply
    # `json` cannot write a number as it is given. So it writes a marked string, whose quotes are then removed.
    mark = uuid.uuid4().hex

    def convert(value: object) -> str:
        if isinstance(value, Decimal):
            return f"{mark}{value}{mark}"
        if isinstance(value, bytes):
            return value.decode()
        raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")

    return json.dumps(reply, default=convert).replace(f'"{mark}', "").replace(f'{mark}"', "").encode()


def main() -> None:
    if not os.environ.get("AWS_LAMBDA_RUNTIME_API"):
        sys.exit("AWS_LAMBDA_RUNTIME_API is not set: start this script with `leasehold run --runtime -- python3 ...`")
    api = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])

    # As on Lambda, the root logger has a handler, so that a function only needs to set the level.
    logging.basicConfig(
        stream=sys.stdout,
        format="[%(levelname)s]\t%(asctime)s\t%(message)s",
        level=os.environ.get("AWS_LAMBDA_LOG_LEVEL", "WARNING").replace("TRACE", "DEBUG"),
    )
    sys.path.insert(0, os.getcwd())
    module, name = sys.argv[1].rsplit(".", 1)
    handler = getattr(importlib.import_module(module.replace("/", ".")), name)

    while True:
        headers, event = call(api, "next")
        context = context_of(headers)
        os.environ["_X_AMZN_TRACE_ID"] = headers.get("Lambda-Runtime-Trace-Id", "")
        try:
            outcome, reply = "response", encode(handler(json.loads(event), context))
        except Exception as error:
            traceback.print_exc()
            document = {"errorType": type(error).__name__, "errorMessage": str(error)}
            outcome, reply = "error", encode({**document, "requestId": context.aws_request_id})
        call(api, f"{context.aws_request_id}/{outcome}", reply)


# With `spawn` or `forkserver`, multiprocessing imports this script in other processes, which must not ask for events.
if __name__ == "__main__":
    main()
