"""Finds out which programs the tests lack, and how far they can rely on this Rust's lints."""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

PINNED_RUST = (Path(__file__).resolve().parent.parent / ".ci/rust-version").read_text().strip()

# What the build and the tests run, besides a shell, coreutils and what tools/bootstrap installs.
CORE_PROGRAMS = ("cargo", "rustc", "cc")
UTILITIES = ("awk", "cmp", "diff", "find", "grep", "gzip", "sed", "tar", "xargs")
PLATFORM_UTILITY = "script" if sys.platform == "linux" else "ps"
ALL_PROGRAMS = (*CORE_PROGRAMS, "rustdoc", "git", "curl", "node", "npm", *UTILITIES, PLATFORM_UTILITY)


def missing_programs(names: tuple[str, ...]) -> list[str]:
    return [name for name in names if not shutil.which(name)]


def version_of(*command: str) -> str | None:
    """None if the program does not run. Being on the PATH is not enough: rustup has stubs for missing components."""
    try:
        words = subprocess.check_output([*command, "--version"], stderr=subprocess.DEVNULL, text=True).split()
    except (OSError, subprocess.CalledProcessError):
        return None
    return words[1] if len(words) > 1 else None


@dataclass(frozen=True)
class Toolchain:
    version: str
    missing_components: tuple[str, ...] = ()


def installed_toolchain() -> Toolchain | None:
    version = version_of(os.environ.get("RUSTC") or "rustc")
    if not version:
        return None
    is_usable = {
        # The clippy of another Rust cannot read this one's compiled dependencies.
        "clippy": version_of("clippy-driver", "--rustc") == version,
        "rustfmt": version_of("rustfmt") is not None,
    }
    return Toolchain(version, tuple(name for name in is_usable if not is_usable[name]))
