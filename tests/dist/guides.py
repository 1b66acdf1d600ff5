"""The shell blocks and the deployments that the manual shows."""

import re
import textwrap
from pathlib import Path

# Such a block is for a checkout, or for the reader's own Rust project.
NEEDS_SOURCES = re.compile(r"^ *(\w+=\S* )*(make|cargo) |tools/local\.env", re.MULTILINE)
FENCED = r"^ *```.*?^ *```"


def shell_blocks(page: Path) -> list[str]:
    """The blocks that can be pasted as they are. A `console` block has prompts and output."""
    found = re.findall(r"^ *```sh\n(.*?)^ *```", page.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    return [block for block in map(textwrap.dedent, found) if not NEEDS_SOURCES.search(block)]


def block_with(page: Path, text: str) -> str:
    """The page's first block that holds this text."""
    return next(block for block in shell_blocks(page) if text in block)


def deployments(text: str) -> list[str]:
    """The arguments of each `sam deploy` in a code block, and of each in the prose that names a stack."""
    prose, found = text.replace("\\\n", " "), []
    for block in re.findall(FENCED, prose, re.MULTILINE | re.DOTALL):
        found += re.findall(r"\bsam deploy\b([^\n&;|#)]*)", block)
    prose = re.sub(FENCED, "", prose, flags=re.MULTILINE | re.DOTALL)
    return found + re.findall(r"`sam deploy\b([^`]*--stack-name[^`]*)`", prose)


def has_own_prefix(arguments: str) -> bool:
    options = dict(re.findall(r"--(stack-name|s3-prefix)[=\s]+(\S+)", arguments))
    if "s3-prefix" not in options:
        return False
    if "stack-name" not in options:
        # A guided deployment asks for the stack's name.
        return "--guided" in arguments.split()
    return options["s3-prefix"] == options["stack-name"]
