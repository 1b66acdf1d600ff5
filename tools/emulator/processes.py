"""Child processes that end together with their own children."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import FrameType
from typing import Any

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextlib.contextmanager
def process_group(command: Sequence[str | Path], **options: Any) -> Iterator["subprocess.Popen[bytes]"]:
    """Starts a command in a session of its own, out of reach of Ctrl-C, and kills its whole group afterwards."""
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            signal_group(process.pid, signal.SIGKILL)


def signal_group(group: int, number: signal.Signals) -> None:
    # macOS reports a group that has only zombies as a lack of permission.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)


def exit_on_signals() -> None:
    """Turns the first SIGINT, SIGTERM or SIGHUP into SystemExit. Later ones cannot interrupt the clean-up."""

    def leave(number: int, _: FrameType | None) -> None:
        for ending in ENDING_SIGNALS:
            signal.signal(ending, lambda *_: None)
        raise SystemExit(128 + number)

    for ending in ENDING_SIGNALS:
        signal.signal(ending, leave)
