"""examples/bootstrap/bootstrap.py against a scripted runtime API. tests/process/run has it under the real tool."""

import multiprocessing
import os
import subprocess
import sys
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from stack import ROOT

APP = """\
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

def double(number):
    return 2 * number

def handler(event, context):
    with ProcessPoolExecutor(1, get_context({method!r})) as pool:
        return pool.submit(double, event).result()
"""
VARIABLES = "FUNCTION_NAME", "FUNCTION_VERSION", "FUNCTION_MEMORY_SIZE", "LOG_GROUP_NAME", "LOG_STREAM_NAME"


def requests_of(app: str, event: bytes) -> list[str]:
    """Serves one event, and returns "next" for each request for an event, and the body of each reply."""
    requests: list[str] = []

    class Api(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append("next")
            # A connection that closes without a response ends the client.
            if len(requests) > 1:
                return
            self.send_response_only(200)
            for name in "Deadline-Ms", "Aws-Request-Id", "Invoked-Function-Arn":
                self.send_header(f"Lambda-Runtime-{name}", "1")
            self.end_headers()
            self.wfile.write(event)

        def do_POST(self) -> None:
            requests.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response_only(202)
            self.end_headers()

    with tempfile.TemporaryDirectory() as folder, HTTPServer(("127.0.0.1", 0), Api) as server:
        Path(folder, "app.py").write_text(app)
        environment = os.environ | {f"AWS_LAMBDA_{name}": "1" for name in VARIABLES}
        environment["AWS_LAMBDA_RUNTIME_API"] = f"127.0.0.1:{server.server_port}"
        command = [sys.executable, ROOT / "examples/bootstrap/bootstrap.py", "app.handler"]
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()
        try:
            subprocess.run(command, cwd=folder, env=environment, capture_output=True, timeout=600, check=False)
        finally:
            server.shutdown()
    return requests


class Multiprocessing(unittest.TestCase):
    def test_a_handlers_children_do_their_work_and_ask_for_no_event(self) -> None:
        for method in multiprocessing.get_all_start_methods():
            with self.subTest(method):
                self.assertEqual(requests_of(APP.format(method=method), b"21"), ["next", "42", "next"])
