"""One running emulator, and the means to run commands against it and to observe it."""

import contextlib
import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import botocore.session
from botocore.config import Config

from . import ACCESS_KEY, MINISTACK_PROGRAMS, REGION, ROOT, EmulatorError, network, workspace
from .journal import Journal
from .processes import process_group

# Enough for a machine on which each process gets a tenth of a core.
WAIT_SECONDS = 600
COMMAND_SECONDS = 1200
POLL_SECONDS = 1
READY = "Running on"
QUOTED_LINES = 25

T = TypeVar("T")


def local_client(service: str, endpoint: str) -> Any:
    """A botocore client that ignores the user's profiles and proxies."""
    no_file = (None, None, os.devnull, None)
    settings = {"profile": (None, None, None, None), "config_file": no_file, "credentials_file": no_file}
    return botocore.session.Session(settings).create_client(
        service,
        region_name=REGION,
        endpoint_url=endpoint,
        aws_access_key_id=ACCESS_KEY,
        aws_secret_access_key=ACCESS_KEY,
        config=Config(proxies={}, read_timeout=WAIT_SECONDS),
    )


@dataclass(frozen=True)
class Command:
    script: str
    process: "subprocess.Popen[bytes]"
    log: Path
    # Kills the command and its children, unless that has been done.
    stop: Callable[[], None]

    def output(self) -> str:
        """Its standard output and error so far."""
        return self.log.read_text("utf-8", errors="replace")


class Emulator:
    """An empty AWS account with enforced IAM roles. Use it from one thread:

        with Emulator.start(binaries) as emulator:
            emulator.step("create a stream")
            emulator.run("aws kinesis create-stream --stream-name orders --shard-count 1")
            emulator.wait_for("the stream", lambda: emulator.client("kinesis").list_streams()["StreamNames"])

    Commands run in `folder`, which has template.yaml and function.zip, with the variables in `environment`.
    """

    @classmethod
    @contextlib.contextmanager
    def start(
        cls, binaries: Path, name: str = "emulator", listener: socket.socket | None = None
    ) -> Iterator["Emulator"]:
        """Runs an emulator for the block, and then ends all its processes.

        `binaries` is a folder with shard-processor and leasehold. `name` labels the progress lines. The port is a free
        one unless `listener` holds one. An exception keeps the logs, and becomes an EmulatorError that names the step.
        """
        folder = Path(tempfile.mkdtemp(prefix=f"leasehold-{name}-")).resolve()
        emulator = cls(folder, name)
        try:
            with emulator._resources:
                emulator._launch(binaries, listener or network.listen())
                yield emulator
        except Exception as error:
            shutil.rmtree(folder / "built", ignore_errors=True)
            report = f'step "{emulator._step}" failed: {error}\nThe logs are in {emulator.logs}'
            raise EmulatorError(report) from (None if isinstance(error, EmulatorError) else error)
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise
        shutil.rmtree(folder, ignore_errors=True)

    def __init__(self, folder: Path, name: str) -> None:
        self.folder = folder
        self.logs = folder / "logs"
        self.journal = Journal(self.logs)
        self.endpoint = ""
        self.environment: dict[str, str] = {}
        # The first line of each request that was meant for another host.
        self.refused: list[str] = []
        # Actions that a test makes a role deny on purpose, such as `kinesis:GetRecords`.
        self.expected_denials: set[str] = set()
        # How many of the journal's first denials were expected at their time.
        self._excused_denials = 0
        self._name = name
        self._step = ""
        self._started_at = time.monotonic()
        self._resources = contextlib.ExitStack()
        self._clients: dict[str, Any] = {}
        self._command_numbers = itertools.count(1)

    def _launch(self, binaries: Path, listener: socket.socket) -> None:
        with listener:
            self.step("start the emulator")
            if not (MINISTACK_PROGRAMS / "python").exists():
                raise EmulatorError("MiniStack is not installed: run `tools/bootstrap emulator`")
            self.logs.mkdir()
            self.endpoint = network.url_of(listener)
            proxy = self._resources.enter_context(network.refusing_proxy(self.refused))
            confined = workspace.confinement(self.endpoint, proxy)
            self.environment = workspace.client_environment(self.folder, confined, os.environ)
            self._server = self._start_server(listener, confined)
        workspace.copy_binaries(binaries.resolve(), self.folder)
        workspace.write_bundle(self.folder)
        workspace.write_programs(self.folder, confined)
        self.wait_for("the emulator to start", lambda: READY in self._server.output())

    def _start_server(self, listener: socket.socket, confined: dict[str, str]) -> Command:
        """Functions inherit the server's environment, which therefore has nothing of the user's."""
        home = self.folder / ".server"
        home.mkdir()
        environment = confined | {
            # Functions get the Node that `make node` has linked there, or else the system's.
            "PATH": f"{ROOT / '.venv'}:{os.defpath}",
            "HOME": str(home),
            "TMPDIR": str(home),
            "TZ": "UTC",
            "PYTHONPATH": str(ROOT / "tools"),
        }
        command = [str(MINISTACK_PROGRAMS / "python"), "-m", "emulator.server", str(listener.fileno()), str(self.logs)]
        options = {"cwd": home, "env": environment, "pass_fds": [listener.fileno()], "stdin": subprocess.PIPE}
        return self._start_process("MiniStack", command, self.logs / "emulator.log", **options)

    def _start_process(self, script: str, command: list[str], log: Path, **options: Any) -> Command:
        lifetime = self._resources.enter_context(contextlib.ExitStack())
        with log.open("wb") as output:
            process = lifetime.enter_context(process_group(command, stdout=output, stderr=output, **options))
        return Command(script, process, log, lifetime.close)

    def step(self, description: str) -> None:
        """Prints a line of progress. A failure names the latest step."""
        self._step = description
        print(f"{self._name}: {time.monotonic() - self._started_at:3.0f} s  {description}", file=sys.stderr)

    def client(self, service: str) -> Any:
        """A botocore client of the account's root user."""
        if service not in self._clients:
            self._clients[service] = local_client(service, self.endpoint)
        return self._clients[service]

    def spawn(self, script: str, typed: str = "") -> Command:
        """Starts a bash script that stops at its first failure. `typed` is its standard input."""
        log = self.logs / f"command-{next(self._command_numbers):02}.log"
        with (self.logs / "commands.log").open("a", encoding="utf-8") as index:
            print(f"{log.name}: {script}", file=index)
        with tempfile.TemporaryFile("w+") as keys:
            keys.write(typed)
            keys.seek(0)
            command = ["bash", "-e", "-o", "pipefail", "-c", script]
            return self._start_process(script, command, log, cwd=self.folder, env=self.environment, stdin=keys)

    def finish(self, command: Command) -> str:
        """Waits until the command succeeds, and returns its output."""

        def has_ended() -> bool:
            return command.process.poll() is not None

        self.wait_for(f"`{command.script}` to end", has_ended, COMMAND_SECONDS, poll_seconds=0.2)
        command.stop()
        if command.process.returncode != 0:
            raise failure_of(command)
        return command.output()

    def run(self, script: str, typed: str = "") -> str:
        return self.finish(self.spawn(script, typed))

    def wait_for(
        self,
        description: str,
        probe: Callable[[], T],
        seconds: float = WAIT_SECONDS,
        poll_seconds: float = POLL_SECONDS,
    ) -> T:
        """Returns the probe's first true result. Fails early if `check` does."""
        deadline = time.monotonic() + seconds
        while True:
            self.check()
            if result := probe():
                return result
            if time.monotonic() > deadline:
                raise EmulatorError(f"waited {seconds:g} s for {description}")
            time.sleep(poll_seconds)

    def check(self) -> None:
        """Fails if the emulator has ended, a role has denied a call, or a client has tried to leave the machine."""
        if self._server.process.poll() is not None:
            raise failure_of(self._server)
        recent = self.journal.entries("denied")[self._excused_denials :]
        if denied := [call for call in recent if call["action"] not in self.expected_denials]:
            calls = (f"the role {call['role']} denied {call['action']} on {call['resource']}" for call in denied)
            raise EmulatorError("\n".join(dict.fromkeys(calls)))
        if self.refused:
            raise EmulatorError(f"a client ignored the emulator's endpoint, and was refused: {self.refused[0]}")

    def expect_no_more_denials(self) -> None:
        """From now on, `check` fails for any denied call, even if the same call was expected to be denied before."""
        denials = len(self.journal.entries("denied"))
        self.check()
        self._excused_denials = denials
        self.expected_denials.clear()

    def outputs(self, stack: str) -> dict[str, str]:
        [described] = self.client("cloudformation").describe_stacks(StackName=stack)["Stacks"]
        return {output["OutputKey"]: output["OutputValue"] for output in described["Outputs"]}

    def log_messages(self, group: str) -> list[str]:
        """The messages in a CloudWatch log group, which need not exist yet."""
        logs = self.client("logs")
        try:
            return [event["message"] for event in logs.filter_log_events(logGroupName=group)["events"]]
        except logs.exceptions.ResourceNotFoundException:
            return []

    def kill_runs(self, function: str) -> int:
        """Kills the processes of a function with a `provided` runtime, and returns their number."""
        killed = 0
        for started in self.journal.entries("started"):
            with contextlib.suppress(ProcessLookupError):
                # Another program may have got the id of a process that has ended.
                if started["function"] == function and os.getpgid(started["pid"]) == self._server.process.pid:
                    os.kill(started["pid"], signal.SIGKILL)
                    killed += 1
        return killed


def failure_of(command: Command) -> EmulatorError:
    ending = "\n".join(command.output().splitlines()[-QUOTED_LINES:])
    return EmulatorError(f"`{command.script}` ended with status {command.process.returncode}:\n{ending}")
