"""Collects the commands that users are shown, and finds syntax that an interactive zsh reads differently from bash."""

import ast
import re
import subprocess
import sys
from pathlib import Path

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from dist.readme import GUIDE, bundle_readme
from emulator import manual

BUNDLE_README = "the bundle's README.md"
PROGRAM = r"(?:leasehold|sam|aws|cargo|rustup|make|python3?|pip|npm|npx|git|curl|sed|export|docker|terraform|tofu) "
FENCED = re.compile(r"^ *```(\S*)\n(.*?)^ *```", re.M | re.S)
QUOTED = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.""")

# These apply outside all quotes.
UNQUOTED_TRAPS = {
    "a comment": r"(?:^|[\s;&|()])#",
    # zsh refuses a pattern that matches no file. One like src/*.rs is meant to match.
    "a pattern": r"(?<!\$)\?|\[\S|(?<!/)\*|\*(?!\.\w)",
    "a word that starts with =": r"\s=\S",
    "a variable that only bash splits": r"\s\$\{?\w+\}?(?!\S)",
    "a variable that zsh reserves": r"(?:^|[\s;(])(?:path|status|argv|options|commands|prompt|history)=",
}
# These apply between double quotes too.
EXPANSION_TRAPS = {
    "a history expansion": r"![^\s=(]",
    "a modifier or subscript": r"\$\w+(?::[aAceghlPqQrstu&fFwW]|\[)",
}


def traps(command: str) -> list[str]:
    unquoted = QUOTED.sub("_", command)
    expanded = QUOTED.sub(lambda quoted: quoted[0] if quoted[0].startswith('"') else "_", command)
    found = [name for name, pattern in UNQUOTED_TRAPS.items() if re.search(pattern, unquoted)]
    return found + [name for name, pattern in EXPANSION_TRAPS.items() if re.search(pattern, expanded)]


def source_files(*patterns: str) -> list[str]:
    """The matching files that git does not ignore. After `git init` in a downloaded archive, none is tracked."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *patterns]
    listed = subprocess.check_output(command, cwd=ROOT, text=True, timeout=60)
    return [name for name in listed.split("\0") if (ROOT / name).is_file()]


def pages() -> dict[str, str]:
    """Every page by its path, with those of a generated project. The bundle's other pages are copies."""
    found = {name: (ROOT / name).read_text("utf-8") for name in source_files("*.md")}
    found[BUNDLE_README] = bundle_readme(found["README.md"].encode(), found[GUIDE].encode(), "v1.0.0").decode()
    return {name: re.sub(r"\{\{ *project_name.*?\}\}", "order-counts", text) for name, text in found.items()}


def block_commands(markdown: str) -> list[str]:
    found = [command for block in manual.blocks(markdown) for command in block]
    for language, text in FENCED.findall(markdown):
        if language in ("bash", "zsh", "shell"):
            found += manual.commands(text, has_prompts=False)
        elif language in ("", "text"):
            found += command_lines(text)
    return found


def inline_commands(markdown: str) -> list[str]:
    spans = (" ".join(span.split()) for span in re.findall(r"`([^`]+)`", FENCED.sub("", markdown)))
    return [span for span in spans if re.match(rf"(?:\w+=\S* )*{PROGRAM}", span)]


def command_lines(text: str) -> list[str]:
    return re.findall(rf"^ *(?:\$ )?({PROGRAM}.*)", text.replace("\\\n", " "), re.M)


def commented_messages(name: str, source: str) -> list[str]:
    """The commands with a comment in a source file's messages and documentation."""
    suffix = Path(name).suffix
    if suffix == ".py":
        text = "\n".join(map(string_value, ast.walk(ast.parse(source))))
    elif suffix in (".rs", ".ts", ".mjs"):
        text = source.replace("\\\n", " ")
    else:
        # Scripts and templates have comments of their own, so only their quoted text counts.
        text = "\n".join(re.findall(r"""`.*?`|".*?"|'.*?'""", source))
    # A message may build its command from a placeholder and options.
    return re.findall(rf"(?:(?:\b|\\n){PROGRAM}| --[a-z]|\{{\w*\}})[^`\n]*(?<= )# .*", text)


def string_value(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(string_value(part) or "_" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
