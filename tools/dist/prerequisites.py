"""Checks what `make dist` needs before it builds for minutes, and names everything that is missing."""

import argparse
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from . import ROOT, DistError, version
from .binaries import read_binary, read_function

OLDEST_NODE = int((ROOT / ".node-version").read_text())
ARCHITECTURES = ("aarch64", "x86_64")


def node_version() -> int:
    """The major version, or 0 without Node."""
    if not shutil.which("node"):
        return 0
    printed = subprocess.run(["node", "--version"], stdout=subprocess.PIPE, text=True, check=False).stdout
    found = re.match(r"v(\d+)", printed)
    return int(found[1]) if found else 0


def missing_programs(builds_function: bool) -> Iterator[str]:
    if not shutil.which("cargo"):
        yield "cargo is needed to build, and to collect licences: install Rust with rustup"
    if builds_function and not shutil.which("rustup"):
        yield "rustup is needed to fetch the function's target: install it, or give FUNCTION_BINARY"
    if not shutil.which("npm") or node_version() < OLDEST_NODE:
        yield f"Node {OLDEST_NODE} or newer with npm is needed to pack the CDK library: install it"


def problems(functions: list[Path], tools: list[Path], arch: str) -> Iterator[str]:
    """`functions` and `tools` are the binaries that are built already."""
    yield from missing_programs(builds_function=not functions)
    if not functions and arch not in ARCHITECTURES:
        yield f"Lambda has no architecture {arch}: give ARCH=aarch64 or ARCH=x86_64"
    for paths, read in (functions, read_function), (tools, read_binary):
        for path in paths:
            try:
                read(path)
            except (DistError, OSError) as error:
                yield str(error)
    try:
        version()
    except DistError as error:
        yield str(error)


def main() -> None:
    parser = argparse.ArgumentParser(prog="dist.prerequisites", description=__doc__)
    parser.add_argument("--function", type=Path, nargs="*", default=[])
    parser.add_argument("--tool", type=Path, nargs="*", default=[])
    parser.add_argument("--arch", required=True)
    arguments = parser.parse_args()
    if found := list(problems(arguments.function, arguments.tool, arguments.arch)):
        sys.exit("\n".join(f"dist: {problem}" for problem in found))


if __name__ == "__main__":
    main()
