"""Packs the release files from binaries that are built already: `make dist`."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class DistError(Exception):
    """An input cannot be packed. The message says what to do."""
