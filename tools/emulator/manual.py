"""Takes commands from the README and the guides, so that what runs is what users read."""

import re
import textwrap

from . import ROOT, EmulatorError

BLOCK = re.compile(r"^ *```(sh|console)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
# Quoted text and escapes are matched too, so that a # in them is skipped.
QUOTED_OR_COMMENT = re.compile(r"""('[^']*'|"(?:\\.|[^"\\])*"|\\.)|(?:^|\s+)#.*""")
CONTINUATIONS = ("\\", "&&", "|")
PROMPT = "$ "


def blocks(markdown: str) -> list[list[str]]:
    """The commands of each `sh` and `console` block, without prompts, output and comments.

    Lines that end in a backslash, `&&` or `|` form one command with the next. Here-documents are not supported.
    """
    return [commands(textwrap.dedent(text), language == "console") for language, text in BLOCK.findall(markdown)]


def commands(block: str, has_prompts: bool) -> list[str]:
    found: list[str] = []
    for line in block.splitlines():
        code = QUOTED_OR_COMMENT.sub(lambda match: match[1] or "", line).strip()
        if found and found[-1].endswith(CONTINUATIONS):
            found[-1] = found[-1].removesuffix("\\").rstrip() + " " + code
        elif code and (not has_prompts or line.startswith(PROMPT)):
            found.append(code.removeprefix(PROMPT))
    return found


def block_with(page: str, text: str) -> list[str]:
    """The commands of the page's only block that contains `text`. `page` is relative to the checkout."""
    found = [block for block in blocks((ROOT / page).read_text("utf-8")) if any(text in line for line in block)]
    if len(found) != 1:
        raise EmulatorError(f"{page} has {len(found)} shell blocks with `{text}` instead of one: update the caller")
    return found[0]
