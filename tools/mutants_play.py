"""A copy of the checkout to break things in, what cargo builds of it, and tests that are run with a limit."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from mutants_format import Mutant

# A broken rule may well make a run endless: that, too, is found. A test has this, and many times what it takes
# without a mutant.
ENDLESS = 60
TIMES = 8

# What a mutant makes a property fail on must not be tried on the next one.
QUIET = {"PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}


def copy(checkout: Path, instead: dict[str, str]) -> Path:
    """The work tree as it stands now, but for these files, with a build folder of its own.

    What has not changed since the last time is left as it is, or cargo would build it again.
    """
    # Resolved, as the paths that cargo reports are.
    root = (checkout / "target" / "mutants").resolve()
    if not (root / "target").exists():
        borrow_dependencies(checkout / "target" / "debug", root / "target" / "debug")
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=checkout, check=True, capture_output=True,
    )
    for name in filter(None, listed.stdout.decode().split("\0")):
        source, goal = checkout / name, root / name
        if not source.is_file():
            goal.unlink(missing_ok=True)
            continue
        text = instead[name].encode() if name in instead else source.read_bytes()
        if not goal.is_file() or goal.read_bytes() != text:
            goal.parent.mkdir(parents=True, exist_ok=True)
            goal.write_bytes(text)
            goal.chmod(source.stat().st_mode)
    tools = checkout / ".venv"
    if tools.exists() and not (root / ".venv").exists():
        (root / ".venv").symlink_to(tools)
    return root


def borrow_dependencies(built: Path, goal: Path) -> None:
    """Hard links to what is built already, but for the packages of this repository."""
    (goal / "build").mkdir(parents=True)
    if paths := [path for path in built.glob("build/*") if "leasehold" not in path.name]:
        subprocess.run(["cp", "--archive", "--link", *paths, goal / "build"], check=True)


@dataclass
class Built:
    # By `--lib` or `--test broker`.
    executables: dict[str, Path]
    # What the compiler says, as its JSON.
    errors: list[dict]


def target(mutant: Mutant) -> str:
    """Of `--test broker limits::a_throttled` what cargo has to build for it: `--test broker`."""
    words = mutant.test.split()
    return " ".join(words[: 1 if words[0] == "--lib" else 2])


def build(root: Path, targets: set[str]) -> Built:
    words = [word for target in sorted(targets) for word in target.split()]
    # With --workspace, --lib would build the library twice: for its own tests, and for those of the testkit.
    command = ["cargo", "test", "--locked", "--all-features", "--no-run", "--message-format=json", *words]
    # Each mutant is a small edit, so a build is many times faster with the state of the last one, which CI turns off.
    environment = dict(os.environ, CARGO_TARGET_DIR=str(root / "target"), CARGO_INCREMENTAL="1")
    process = subprocess.run(command, cwd=root, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    built = Built({}, [])
    for line in process.stdout.decode().splitlines():
        told = json.loads(line) if line.startswith("{") else {}
        if told.get("reason") == "compiler-message" and told["message"]["level"] == "error":
            built.errors.append(told["message"])
        elif told.get("reason") == "compiler-artifact" and told["profile"]["test"] and told["executable"]:
            if Path(told["manifest_path"]).parent != root:
                continue
            kind, name = told["target"]["kind"][0], told["target"]["name"]
            built.executables["--test " + name if kind == "test" else "--lib"] = Path(told["executable"])
    if process.returncode and not built.errors:
        raise SystemExit("cargo cannot build this")
    if "--test process" in targets and not built.errors:
        # These tests start the examples, which `cargo test --test` does not build.
        command = ["cargo", "build", "--locked", "--all-features", "--examples"]
        subprocess.run(command, cwd=root, env=environment, stdin=subprocess.DEVNULL, check=True)
    return built


@dataclass
class Result:
    # None: it had to be ended.
    code: int | None
    output: str
    seconds: float

    def failed(self) -> list[str]:
        return [line.split()[1] for line in self.output.splitlines() if line.startswith("test ") and line.endswith("FAILED")]

    def passed(self) -> int:
        return sum(line.startswith("test ") and line.endswith("... ok") for line in self.output.splitlines())


def run(mutant: Mutant, built: Built, root: Path, limit: float | None) -> Result:
    """Runs a mutant's test in this build."""
    words = mutant.test.removeprefix(target(mutant)).split()
    arguments = [word for word in words if word != "--"]
    environment = {**os.environ, **QUIET, **mutant.variables, "CARGO_MANIFEST_DIR": str(root)}
    begun = time.monotonic()
    process = subprocess.Popen(
        [built.executables[target(mutant)], *arguments], cwd=root, env=environment, text=True, errors="replace",
        start_new_session=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )
    try:
        output, _ = process.communicate(timeout=limit)
        code = process.returncode
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        output, _ = process.communicate()
        code = None
    return Result(code, output, time.monotonic() - begun)
