"""Takes commands from the README and the guides, so that what runs is what users read."""

import itertools
import re
import shlex
import textwrap
from dataclasses import dataclass, field

from . import ROOT, EmulatorError

BLOCK = re.compile(r"^ *```(sh|console)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
CONTINUATIONS = ("\\", "&&", "|")
PROMPT = "$ "
OMISSION = "…"
# Prose leaves out the tool's name and its options.
SET = re.compile(r"(?:^|\bleasehold --function \S+ )set (.+)")


@dataclass
class Step:
    command: str
    # The lines that the page shows after it.
    output: list[str] = field(default_factory=list)

    def is_shown_in(self, printed: str) -> bool:
        """Whether the page's lines were printed, in their order. … stands for any text, and spacing does not count."""
        remaining = (" ".join(line.split()) for line in printed.splitlines())
        patterns = (".*".join(map(re.escape, " ".join(line.split()).split(OMISSION))) for line in self.output)
        return all(any(re.fullmatch(pattern, line) for line in remaining) for pattern in patterns)


def blocks(markdown: str) -> list[list[str]]:
    """The commands of each `sh` and `console` block, without prompts and output."""
    return [[step.command for step in block] for block in transcripts(markdown)]


def transcripts(markdown: str) -> list[list[Step]]:
    return [steps(textwrap.dedent(text), language == "console") for language, text in BLOCK.findall(markdown)]


def commands(block: str, has_prompts: bool) -> list[str]:
    return [step.command for step in steps(block, has_prompts)]


def steps(block: str, has_prompts: bool) -> list[Step]:
    """Lines that end in a backslash, `&&` or `|` form one command with the next. Here-documents are not supported."""
    found: list[Step] = []
    for line in block.splitlines():
        code = line.strip()
        if found and found[-1].command.endswith(CONTINUATIONS):
            found[-1].command = found[-1].command.removesuffix("\\").rstrip() + " " + code
        elif code and (not has_prompts or line.startswith(PROMPT)):
            found.append(Step(code.removeprefix(PROMPT)))
        elif found and has_prompts and line.strip() not in ("", OMISSION):
            found[-1].output.append(line)
    return found


def block_with(page: str, text: str) -> list[str]:
    """The commands of the page's only block that contains `text`. `page` is relative to the checkout."""
    found = [block for block in blocks((ROOT / page).read_text("utf-8")) if any(text in line for line in block)]
    if len(found) != 1:
        raise EmulatorError(f"{page} has {len(found)} shell blocks with `{text}` instead of one: update the caller")
    return found[0]


def assignments(command: str) -> dict[str, str]:
    """The parameters that a command gives to `leasehold set`, as a shell passes them. Empty for any other command."""
    found = SET.search(command)
    if not found:
        return {}
    words = itertools.takewhile(lambda word: word != "&&", shlex.split(found[1]))
    return dict(word.split("=", 1) for word in words if "=" in word)
