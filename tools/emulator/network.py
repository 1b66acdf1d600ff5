"""The two loopback listeners: the emulator's port, and a proxy that refuses all other traffic."""

import contextlib
import errno
import socket
import socketserver
import threading
from collections.abc import Iterator

from . import LOOPBACK, EmulatorError

REQUEST_SECONDS = 30
REQUEST_BYTES = 4096


def listen(port: int = 0) -> socket.socket:
    """Reserves a port for the emulator, by default a free one."""
    try:
        return socket.create_server((LOOPBACK, port))
    except OSError as error:
        problem = "is in use, perhaps by another `make stack`" if error.errno == errno.EADDRINUSE else "is unavailable"
        raise EmulatorError(
            f"port {port} {problem} ({errno.errorcode[error.errno or errno.EINVAL]}): "
            "end the program that has it, or take a free port with `make stack STACK_PORT=0`"
        ) from error


def url_of(listener: socket.socket) -> str:
    return f"http://{LOOPBACK}:{listener.getsockname()[1]}"


@contextlib.contextmanager
def refusing_proxy(refused: list[str]) -> Iterator[str]:
    """Yields the URL of an HTTP proxy that forwards nothing, and appends each request's first line to `refused`."""

    class Refusal(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                self.request.settimeout(REQUEST_SECONDS)
                if request := self.request.recv(REQUEST_BYTES):
                    refused.append(request.splitlines()[0].decode(errors="replace"))
                    self.request.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    with socketserver.ThreadingTCPServer((LOOPBACK, 0), Refusal) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield url_of(server.socket)
        finally:
            server.shutdown()
