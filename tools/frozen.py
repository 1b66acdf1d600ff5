"""The templates of earlier releases in tests/compatibility, most of which are stored as patches.

    frozen.py RELEASE    add the checkout's templates as those of this release

`PATH.patch` stands for the file `PATH`. It names another frozen file and the checksum of the result, and then has a
unified diff. upgrade_template.py uses this module, so it needs only Python 3.9 and git, and no history.
"""

import difflib
import hashlib
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
STACK = "template.yaml"
PROJECT = "examples/rust-handler/template/template.yaml"
PATCH = re.compile(r"Base: (?P<base>\S+)\nSHA-256: (?P<checksum>\w+)\n(?P<diff>.*)", re.DOTALL)
# The file's name in every diff.
PATCHED = "file"


class FrozenError(Exception):
    """A frozen file cannot be rebuilt or stored."""


def checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def release_order(release: str) -> tuple[list[int], str]:
    """As text, v0.1.10 would precede v0.1.9. The releases that are named by their commit precede all versions."""
    numbers = re.findall(r"\d+", release) if release.startswith("v") else []
    return [int(number) for number in numbers], release


def applied(diff: str, text: str) -> str:
    # git refuses an empty diff.
    if not diff:
        return text

    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, PATCHED).resolve()
        file.write_bytes(text.encode())
        # Neither the user's rules for whitespace nor the attributes of a repository around the folder may apply.
        command = ["git", "apply", "--unidiff-zero", "--whitespace=nowarn", "-"]
        variables = os.environ | {"GIT_CEILING_DIRECTORIES": str(file.parent.parent)}
        try:
            done = subprocess.run(command, input=diff.encode(), cwd=folder, env=variables, check=False)
        except FileNotFoundError as error:
            raise FrozenError("reading an earlier release's template needs git: install it") from error
        if done.returncode != 0:
            raise FrozenError(f"git apply failed with the code {done.returncode}")
        return file.read_text("utf-8")


class Frozen:
    """The frozen files in a folder. A file's name is `RELEASE/PATH`."""

    def __init__(self, folder: Path = ROOT / "tests/compatibility") -> None:
        self.folder = folder
        # An old file is rebuilt through those of all later releases.
        self._rebuilt: dict[str, str] = {}

    def releases(self, path: str) -> list[str]:
        """The releases that have this file, with the newest last."""
        files = [*self.folder.glob(f"*/{path}"), *self.folder.glob(f"*/{path}.patch")]
        return sorted({file.relative_to(self.folder).parts[0] for file in files}, key=release_order)

    def read(self, name: str) -> str:
        whole = self.folder / name
        if whole.exists():
            return whole.read_text("utf-8")
        if name not in self._rebuilt:
            self._rebuilt[name] = self._rebuild(name)
        return self._rebuilt[name]

    def _rebuild(self, name: str) -> str:
        file = self.folder / f"{name}.patch"
        if patch := PATCH.fullmatch(file.read_text("utf-8")):
            text = applied(patch["diff"], self.read(patch["base"]))
            if checksum(text) == patch["checksum"]:
                return text
        raise FrozenError(f"{file} does not give the released file: undo any edits in {self.folder}")

    def shrink(self, name: str, base: str) -> None:
        """Replaces a whole file with a patch, if it is a near-copy of `base`."""
        text = self.read(name)
        # The base never changes, so the diff needs no context.
        lines = difflib.unified_diff(self.read(base).splitlines(True), text.splitlines(True), PATCHED, PATCHED, n=0)
        patch = f"Base: {base}\nSHA-256: {checksum(text)}\n{''.join(lines)}"
        if len(patch) > len(text) / 2:
            return

        (self.folder / f"{name}.patch").write_bytes(patch.encode())
        # This raises an error, and so keeps the whole file, unless the patch gives exactly its text.
        self._rebuild(name)
        (self.folder / name).unlink()

    def add(self, release: str, checkout: Path) -> None:
        """The new stack becomes the base of the whole ones. No patch changes, because its base keeps its text."""
        if release in self.releases(STACK):
            raise FrozenError(f"{release} is frozen already: give the new release's name")

        earlier = [file.parent.name for file in self.folder.glob(f"*/{STACK}")]
        for path in STACK, PROJECT:
            copy = self.folder / release / path
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes((checkout / path).read_bytes())
        for name in [f"{release}/{PROJECT}", *(f"{other}/{STACK}" for other in earlier)]:
            self.shrink(name, base=f"{release}/{STACK}")


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    try:
        Frozen().add(sys.argv[1], ROOT)
    except FrozenError as error:
        sys.exit(f"error: {error}")
