"""Packs the release files from binaries that are built already: `make dist`."""

import json
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# Contents by path.
Files = dict[str, bytes]


class DistError(Exception):
    """An input cannot be packed. The message says what to do."""


def replace_once(content: bytes, pattern: str, replacement: str, source: str) -> bytes:
    text, count = re.subn(pattern, replacement, content.decode(), flags=re.MULTILINE)
    if count != 1:
        raise DistError(f"{source} matches {pattern!r} {count} times instead of once: update tools/dist")
    return text.encode()


def version() -> str:
    [crate] = re.findall(r'^version = "(.+)"', (ROOT / "Cargo.toml").read_text("utf-8"), re.MULTILINE)
    library = json.loads((ROOT / "deploy/cdk/package.json").read_bytes())["version"]
    if library != crate:
        raise DistError(f"deploy/cdk/package.json has version {library}, but Cargo.toml has {crate}: make them equal")
    return f"v{crate}"
