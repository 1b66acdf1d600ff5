"""Lambda's runtime API for one invocation of a real binary, for the tests and the smoke test's stand-ins."""

import json
import threading
import time
from types import TracebackType
from typing import Any

from werkzeug import Request, Response
from werkzeug.serving import make_server


class RuntimeApi:
    """Serves one event on a loopback port, from entering the context until leaving it."""

    def __init__(self, event: str | bytes, timeout_seconds: int, function_arn: str, request_id: str) -> None:
        self.event = event
        self.timeout_seconds = timeout_seconds
        self.function_arn = function_arn
        self.request_id = request_id
        self.answer: bytes | None = None
        self.succeeded = False
        # Set when the function asks for the next event. It then has nothing more to log, and Lambda would freeze it.
        self.frozen = threading.Event()
        # From handing out the event until the freeze.
        self.seconds = 0.0
        self._began = 0.0
        self._closed = threading.Event()
        self._server = make_server("127.0.0.1", 0, Request.application(self._serve), threaded=True)
        self.address = f"127.0.0.1:{self._server.port}"

    def __enter__(self) -> "RuntimeApi":
        threading.Thread(target=self._server.serve_forever, args=[0.02], daemon=True).start()
        return self

    def __exit__(self, kind: type | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._closed.set()
        self._server.shutdown()

    def result(self) -> Any:
        """The function's response or error, or an empty object if it gave none."""
        return json.loads(self.answer or "{}")

    def _serve(self, request: Request) -> Response:
        if request.method == "POST":
            self.succeeded = request.path.endswith("/response")
            self.answer = request.get_data()
            return Response(status=202)
        if self.answer is not None:
            self.seconds = time.monotonic() - self._began
            self.frozen.set()
            self._closed.wait()
            return Response(status=500)
        self._began = time.monotonic()
        headers = {
            "Lambda-Runtime-Aws-Request-Id": self.request_id,
            "Lambda-Runtime-Deadline-Ms": str(int((time.time() + self.timeout_seconds) * 1000)),
            "Lambda-Runtime-Invoked-Function-Arn": self.function_arn,
        }
        return Response(self.event, headers=headers)
