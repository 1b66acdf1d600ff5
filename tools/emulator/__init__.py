"""Runs the whole stack on MiniStack, an emulator of AWS: `make stack` and `make e2e`.

Start with `instance.Emulator`. docs/internals/emulator.md explains the design. This module and those that `__main__`
imports at its top need only the standard library, because they run before the tools are installed.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# `tools/bootstrap emulator` fills both.
SAM_PROGRAMS = ROOT / ".venv/bin"
MINISTACK_PROGRAMS = ROOT / ".venv/emulator/bin"

ACCOUNT = "000000000000"
# The manual's region.
REGION = "eu-west-1"
LOOPBACK = "127.0.0.1"
# The emulator's root user, whom IAM never denies.
ACCESS_KEY = "test"


class EmulatorError(Exception):
    """A step failed. The message is for the user, and needs no traceback."""
