"""The shell of `make stack`. It reads none of the user's start-up files, which could point it at AWS."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from .processes import process_group

PROMPT = "(emulated) $ "
POLL_SECONDS = 0.2
HANG_UP_SECONDS = 3
# Unlike zsh and fish, bash leaves its background jobs running when it exits.
BASH_START_UP = f"""\
PS1='{PROMPT}'
trap 'for job in $(jobs -p); do kill -KILL -- "-$job" 2>/dev/null; done' EXIT
"""


def interactive_command(users_shell: str, folder: Path) -> list[str]:
    """The user's shell if we know how to skip its start-up files, and otherwise bash."""
    name = Path(users_shell).name
    if name == "zsh":
        return [users_shell, "--no-rcs", "--no-global-rcs", "-i"]
    if name == "fish":
        return [users_shell, "--no-config", "--init-command", f"function fish_prompt; echo -n '{PROMPT}'; end"]
    start_up = folder / ".bashrc"
    start_up.write_text(BASH_START_UP)
    return [users_shell if name == "bash" else "bash", "--rcfile", str(start_up), "-i"]


def run(folder: Path, environment: Mapping[str, str]) -> int:
    """Returns the status of piped commands, which bash runs. A terminal's shell returns 0, whatever it ran last."""
    if not sys.stdin.isatty():
        with process_group(["bash"], cwd=folder, env=environment) as piped:
            return piped.wait()

    # The shell needs our terminal, so it stays in our session. Ctrl-C is meant for its commands.
    command = interactive_command(os.environ.get("SHELL", ""), folder)
    variables = {**environment, "PS1": PROMPT, "HISTFILE": str(folder / ".history")}
    signal.signal(signal.SIGINT, lambda *_: None)
    with subprocess.Popen(command, cwd=folder, env=variables) as shell:
        try:
            # When a terminal closes, only its first process gets SIGHUP. If that is make, it does not pass it on.
            while shell.poll() is None and sys.stdin.isatty():
                time.sleep(POLL_SECONDS)
        finally:
            # A shell passes this signal on to its jobs.
            shell.send_signal(signal.SIGHUP)
            with contextlib.suppress(subprocess.TimeoutExpired):
                shell.wait(HANG_UP_SECONDS)
            shell.kill()
    return 0
