"""The last release, whose commit or tag is in $OLD, and the breaks since then that the changelog names."""

import os
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
STEPS_HEADING = "### What breaks"
# Pages for maintainers promise nothing, and the upgrade steps also name what is gone.
USER_DOCS = (
    *("README.md", "docs/*.md", "deploy/*.md", "examples/*.md", "src/*.md"),
    *(":!docs/internals", ":!docs/upgrading.md", ":!docs/earlier-releases.md"),
)


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT, timeout=600)


def read(path, commit=None):
    return git("show", f"{commit or os.environ['OLD']}:{path}").decode()


def files(*patterns):
    """The texts of the release's files that match git's pathspecs, by path."""
    listed = git("grep", "-I", "--name-only", "-e", "", os.environ["OLD"], "--", *patterns).decode()
    paths = [line.partition(":")[2] for line in listed.splitlines()]
    return {path: read(path) for path in paths}


def unexcused(names, changelog=None):
    """The names that the steps of the changelog's first release do not have between backticks."""
    changelog = changelog or (ROOT / "CHANGELOG.md").read_text("utf-8")
    newest = changelog.split("\n## ")[1]
    steps = newest.partition(f"\n{STEPS_HEADING}\n")[2].partition("\n### ")[0]
    # Within one line, because a code block's fence would pair with the next name's backtick.
    code = " ".join(re.findall(r"`([^`\n]+)`", steps))
    return sorted(name for name in names if not re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", code))


ADVICE = f'restore what is missing, or name it with its step under "{STEPS_HEADING}" in CHANGELOG.md'
