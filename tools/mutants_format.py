"""How mutants are written down (tests/mutants/*.txt), and what they make of a file.

    §within-the-limits a throttled call keeps its iterator
    why: for the reader: what the change does
    file: src/engine/reader/mod.rs
    test: --test broker limits::a_throttled
    <<<
    what stands there, whole lines, once in the file
    ===
    what is put in its place
    >>>

`test:` is what follows `cargo test --all-features`: the test that must fail. `with:` sets variables for it, as in
`with: SEEDS=400`. A mutant may change several places: each `file:` line holds for the blocks after it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path


class Malformed(Exception):
    """A file of mutants that cannot be read, or a mutant that does not fit the source."""


@dataclass
class Change:
    file: str
    old: str
    new: str

    def apply(self, text: str) -> str:
        """The text with this change; raises Malformed unless its lines stand there once."""
        # Whole lines, wherever they are indented to.
        found = ("\n" + text).count("\n" + self.old + "\n")
        if found != 1:
            raise Malformed(f"its lines stand {found} times in {self.file}, not once")
        return ("\n" + text).replace("\n" + self.old + "\n", "\n" + self.new + "\n", 1)[1:]


@dataclass
class Mutant:
    where: str
    clause: str
    test: str = ""
    variables: dict[str, str] = field(default_factory=dict)
    changes: list[Change] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.clause} ({self.where})"

    def task(self) -> str:
        """Its test with the variables that are set for it."""
        return " ".join([*(f"{name}={value}" for name, value in self.variables.items()), self.test])

    def files(self) -> set[str]:
        return {change.file for change in self.changes}

    def holds(self, word: str) -> bool:
        return any(word in text for text in [str(self), self.test, *self.files()])

    def changed(self, root: Path) -> dict[str, str]:
        """The files that it changes, as they are to stand; raises Malformed where it does not fit."""
        texts: dict[str, str] = {}
        for change in self.changes:
            path = root / change.file
            if not path.is_file():
                raise Malformed(f"{self}: there is no {change.file}")
            try:
                texts[change.file] = change.apply(texts.get(change.file) or path.read_text(encoding="utf-8"))
            except Malformed as error:
                raise Malformed(f"{self}: {error}") from None
        return texts


def read_all(folder: Path) -> list[Mutant]:
    return [mutant for path in sorted(folder.glob("*.txt")) for mutant in read(path)]


def read(path: Path) -> list[Mutant]:
    mutants: list[Mutant] = []
    file, block, old, new = "", "", [], []
    for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
        where = f"{path.name}:{number}"
        if block == "old":
            if line == "===":
                block = "new"
            else:
                old.append(line)
        elif block == "new":
            if line == ">>>":
                mutants[-1].changes.append(Change(file, "\n".join(old), "\n".join(new)))
                block = ""
            else:
                new.append(line)
        elif line.startswith("§"):
            mutants.append(Mutant(where, line))
            file = ""
        elif line.startswith("#") or line.startswith("why:") or not line.strip():
            continue
        elif not mutants:
            raise Malformed(f"{where}: a mutant begins with the clause that it breaks: §within-the-limits ...")
        elif line.startswith("file: "):
            file = line.removeprefix("file: ").strip()
        elif line.startswith("test: "):
            mutants[-1].test = line.removeprefix("test: ").strip()
        elif line.startswith("with: "):
            mutants[-1].variables = dict(word.split("=", 1) for word in line.removeprefix("with: ").split())
        elif line == "<<<":
            if not file:
                raise Malformed(f"{where}: no 'file:' stands before this change")
            block, old, new = "old", [], []
        else:
            raise Malformed(f"{where}: {line!r} is neither file:, test:, with:, why: nor <<<")
    if block:
        raise Malformed(f"{path.name}: the last change has no end (>>>)")
    for mutant in mutants:
        if not mutant.test.startswith(("--lib ", "--test ")) or not mutant.changes:
            raise Malformed(f"{mutant}: it needs a 'test:' (--lib FILTER or --test NAME FILTER) and a change")
    return mutants
