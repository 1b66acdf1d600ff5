"""Serves MiniStack on an inherited socket: `python -m emulator.server DESCRIPTOR LOGS`."""

import asyncio
import contextlib
import os
import resource
import signal
import socket
import sys
import threading

from .. import LOOPBACK, EmulatorError

OPEN_FILES = 4096


def end_with_parent() -> None:
    """Kills this process and its functions when the parent's pipe closes, as it does even after a SIGKILL."""
    while os.read(sys.stdin.fileno(), 1):
        pass
    os.killpg(os.getpid(), signal.SIGKILL)


def main(descriptor: int, logs: str) -> None:
    threading.Thread(target=end_with_parent, daemon=True).start()
    # macOS allows only 256 by default.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, OPEN_FILES), hard))
    with socket.socket(fileno=os.dup(descriptor)) as listener:
        port = listener.getsockname()[1]
    os.environ.update(
        AUTH="true",
        GATEWAY_PORT=str(port),
        EMULATOR_LOGS=logs,
        # At its start, MiniStack would remove its containers from the user's Docker.
        DOCKER_HOST=f"unix://{os.getcwd()}/no-docker.sock",
        # Some services, such as load balancers, open ports of their own, by default on every interface.
        BIND_HOST=LOOPBACK,
        # These two would listen on every interface.
        SFTP_ENABLED="0",
        IOT_MTLS_ENABLED="0",
    )

    # MiniStack reads its settings when it is imported.
    from hypercorn.asyncio import serve
    from hypercorn.config import Config
    from ministack.app import app

    from .patches import PATCHES

    for patch in PATCHES:
        patch.apply()
    asyncio.run(serve(app, Config.from_mapping(bind=[f"fd://{descriptor}"], keep_alive_timeout=75)))


if __name__ == "__main__":
    try:
        main(int(sys.argv[1]), sys.argv[2])
    except EmulatorError as error:
        sys.exit(str(error))
