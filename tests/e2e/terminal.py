"""A user's terminal, in which the steps of a page are typed and their output is compared."""

import contextlib
import itertools
import os
import re
import shlex
import signal
import subprocess
import termios
import time

from emulator import EmulatorError
from emulator.instance import COMMAND_SECONDS, QUOTED_LINES, WAIT_SECONDS
from emulator.processes import process_group, signal_group

POLL_SECONDS = 0.2
# Each repetition starts a program, which costs up to a second of CPU time.
REPEAT_SECONDS = 3
NUMBERS = itertools.count(1)
# Only our own programs get a keyboard. Another might wait for an answer that no page gives.
ASKS = re.compile(r"\bleasehold |delete_from\.py")
PROMPT = " [y/N] "
# An index into the result of `tcgetattr`.
LOCAL_MODES = 3


class Terminal:
    """Keeps its folder and variables from one command to the next. Each command's output is a file in `logs`."""

    def __init__(self, folder, environment, logs, check=lambda: None):
        self.environment = environment
        self.logs = logs
        self.check = check
        self.seconds = COMMAND_SECONDS
        self.state = logs / f"terminal-{next(NUMBERS)}.sh"
        self.state.write_text(f"cd {shlex.quote(str(folder))}\n", "utf-8")

    def follow(self, step, meanwhile=lambda: None):
        printed = self.run(step.command, meanwhile)
        if not step.is_shown_in(printed):
            raise mismatch(step, printed)
        return printed

    def repeat(self, step):
        """Repeats a command that only reads, until it prints what the page shows."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not step.is_shown_in(printed := self.run(step.command)):
            if time.monotonic() > deadline:
                raise mismatch(step, printed)
            time.sleep(REPEAT_SECONDS)
        return printed

    def start(self, step, lifetime):
        """Starts a command that runs until `lifetime` ends. Returns its output once that has the page's lines."""
        log = self.new_log(step.command)
        process = lifetime.enter_context(self.spawn(f"exec env {step.command}", log))
        # cargo-lambda gives each function a process group of its own, which only it can end.
        lifetime.callback(process.wait, WAIT_SECONDS)
        lifetime.callback(signal_group, process.pid, signal.SIGTERM)
        self.wait_for(step.command, lambda: step.is_shown_in(read(log)) or process.poll() is not None)
        if process.poll() is not None:
            raise mismatch(step, read(log))
        return read(log)

    def run(self, command, meanwhile=lambda: None):
        """Answers the command's questions, and returns its output. Calls `meanwhile` repeatedly until it ends."""

        def has_ended():
            meanwhile()
            answer(log, keyboard)
            return process.poll() is not None

        log = self.new_log(command)
        save = f"{{ export -p; printf 'cd %q\\n' \"$PWD\"; }} >{shlex.quote(str(self.state))}"
        # -a exports every assignment, so that it is saved.
        script = f"set -a\n{command} || exit\n{save}"
        with pseudo_terminal() as (keyboard, terminal):
            stdin = terminal if ASKS.search(command) else subprocess.DEVNULL
            with self.spawn(script, log, stdin) as process:
                self.wait_for(command, has_ended)
        if process.returncode:
            raise EmulatorError(f"`{command}` ended with status {process.returncode}:\n{ending(read(log))}")
        return read(log)

    def new_log(self, command):
        log = self.logs / f"typed-{next(NUMBERS):02}.log"
        with (self.logs / "commands.log").open("a", encoding="utf-8") as index:
            print(f"{log.name}: {command}", file=index)
        log.touch()
        return log

    def spawn(self, script, log, stdin=subprocess.DEVNULL):
        redirected = f"exec >>{shlex.quote(str(log))} 2>&1\n. {shlex.quote(str(self.state))}\n{script}"
        command = ["bash", "-o", "pipefail", "-c", redirected]
        return process_group(command, env=self.environment, stdin=stdin)

    def wait_for(self, command, probe):
        deadline = time.monotonic() + self.seconds
        while not probe():
            self.check()
            if time.monotonic() > deadline:
                raise EmulatorError(f"waited {self.seconds} s for `{command}`")
            time.sleep(POLL_SECONDS)


@contextlib.contextmanager
def pseudo_terminal():
    keyboard, terminal = os.openpty()
    try:
        os.set_blocking(keyboard, False)
        # `answer` writes the echo itself, so that it comes before the command's next line.
        modes = termios.tcgetattr(terminal)
        modes[LOCAL_MODES] &= ~termios.ECHO
        termios.tcsetattr(terminal, termios.TCSANOW, modes)
        yield keyboard, terminal
    finally:
        os.close(keyboard)
        os.close(terminal)


def answer(log, keyboard):
    """If the output ends with a question, types yes. A test's editor would repeat its mistake, so it gets no."""
    with log.open("ab", buffering=0) as screen:
        # bash may make this its controlling terminal, and the tool then prints its question there.
        with contextlib.suppress(BlockingIOError):
            screen.write(os.read(keyboard, 4096))
        printed = read(log)
        if printed.endswith(PROMPT):
            keys = b"n\n" if printed.endswith(f"Edit again?{PROMPT}") else b"y\n"
            screen.write(keys)
            os.write(keyboard, keys)


def read(log):
    return log.read_text("utf-8", errors="replace")


def ending(printed):
    return "\n".join(printed.splitlines()[-QUOTED_LINES:])


def mismatch(step, printed):
    shown = "\n".join(step.output)
    return EmulatorError(f"after `{step.command}`, the page shows:\n{shown}\nbut it printed:\n{ending(printed)}")
