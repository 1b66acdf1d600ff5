#!/usr/bin/env python3
"""Break one rule at a time on purpose, and see that a test fails.

    tools/mutants.py [--list] [--alone] [WORD ...]

A mutant is a small change of the source that breaks one clause of a rule (docs/rules.md). They stand in
tests/mutants/*.txt; mutants_format.py says how. With WORDs, only mutants whose clause, file or test holds one of them
are played.

All that can be are played from one build, in which a variable chooses the mutant (mutants_switch.py); the others
follow, each with a build of its own. That is done in a copy of this checkout (target/mutants), so the work tree stays
as it is. The end is non-zero if a mutant passes its test (the clause is not tested), does not compile, or no longer
fits the source, or if a test fails without any mutant.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mutants_format import Malformed, Mutant, read_all
from mutants_play import ENDLESS, TIMES, Built, build, copy, run, target
from mutants_switch import Switched

ROOT = Path(__file__).resolve().parent.parent
MUTANTS = ROOT / "tests" / "mutants"

# Real processes with real time: one of these tests at a time, and nothing beside it.
TIMED = {"--test process", "--test chaos"}


class Play:
    """What has come of each mutant."""

    def __init__(self, mutants: list[Mutant]) -> None:
        self.mutants = mutants
        # What the copy has that this checkout has not: all the others are built into it, and sleep.
        self.texts: dict[str, str] = {}
        self.root = copy(ROOT, self.texts)
        self.ends: defaultdict[str, list[Mutant]] = defaultdict(list)
        # What each test takes without a mutant, in seconds; None where it does not pass.
        self.sound: dict[str, float | None] = {}

    def tell(self, mutant: Mutant, end: str, how: str) -> None:
        self.ends[end].append(mutant)
        count = sum(map(len, self.ends.values()))
        print(f"{count}/{len(self.mutants)} {end.upper()} {mutant}: {how}", flush=True)

    def try_without(self, mutant: Mutant, built: Built) -> None:
        result = run(mutant, built, self.root, 0, None)
        if result.code:
            print(f"{mutant.task()} fails without a mutant:\n{result.output}", flush=True)
        self.sound[mutant.task()] = None if result.code or not result.passed() else result.seconds

    def play(self, mutant: Mutant, built: Built, number: int) -> None:
        seconds = self.sound.get(mutant.task(), ENDLESS)
        if seconds is None:
            self.tell(mutant, "without a test", f"{mutant.task()} fails without it, or there is no such test")
            return
        result = run(mutant, built, self.root, number, ENDLESS + TIMES * seconds)
        took = f"[{result.seconds:.0f} s]"
        if result.code is None:
            self.tell(mutant, "found", f"its test does not end {took}")
        elif result.failed():
            self.tell(mutant, "found", f"{', '.join(result.failed()[:5])} {took}")
        elif result.code:
            last = "\n".join(result.output.splitlines()[-10:])
            self.tell(mutant, "found", f"its test ends with all of its process {took}:\n{last}")
        else:
            self.tell(mutant, "missed", f"{result.passed()} tests pass: the clause is not tested {took}")

    def together(self) -> list[Mutant]:
        """Plays all that fit into one build; gives back the others."""
        switched = Switched(ROOT, self.mutants)
        built = self.build_all(switched)
        tasks = {mutant.task(): mutant for mutant in self.mutants}
        self.each(tasks.values(), lambda mutant: self.try_without(mutant, built))
        inside = [mutant for mutant in self.mutants if mutant.number in switched.numbers]
        self.each(inside, lambda mutant: self.play(mutant, built, mutant.number))
        return [mutant for mutant in self.mutants if mutant.number not in switched.numbers]

    def build_all(self, switched: Switched) -> Built:
        """Builds with all mutants that compile."""
        while True:
            print(f"building with {len(switched.numbers)} mutants", flush=True)
            self.texts = switched.texts()
            copy(ROOT, self.texts)
            built = build(self.root, {target(mutant) for mutant in self.mutants})
            if not built.errors:
                return built
            print("\n".join(error["rendered"] for error in built.errors), flush=True)
            blamed = switched.blamed(built.errors)
            if not blamed:
                raise SystemExit("this does not compile, and no mutant is to blame")
            switched.take_out(blamed)

    def each(self, mutants: Collection[Mutant], do: Callable[[Mutant], None]) -> None:
        """Several at once, but for what is timed."""
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            list(pool.map(do, [mutant for mutant in mutants if target(mutant) not in TIMED]))
        for mutant in mutants:
            if target(mutant) in TIMED:
                do(mutant)

    def alone(self, mutant: Mutant) -> None:
        """Plays a mutant with a build of its own."""
        copy(ROOT, {**self.texts, **mutant.changed(ROOT)})
        built = build(self.root, {target(mutant)})
        if built.errors:
            self.tell(mutant, "not compiled", "\n" + built.errors[0]["rendered"])
        else:
            self.play(mutant, built, 0)


def main() -> int:
    parser = argparse.ArgumentParser(description="break one rule at a time on purpose, and see that a test fails")
    parser.add_argument("--list", action="store_true", help="only say what there is, and whether it fits the source")
    parser.add_argument("--alone", action="store_true", help="play each mutant with a build of its own")
    parser.add_argument("words", nargs="*", help="play only mutants with one of these words")
    arguments = parser.parse_args()
    try:
        mutants = read_all(MUTANTS)
    except Malformed as error:
        print(error, file=sys.stderr)
        return 2
    if arguments.words:
        mutants = [mutant for mutant in mutants if any(mutant.holds(word) for word in arguments.words)]
    misfits = []
    for mutant in mutants:
        try:
            mutant.changed(ROOT)
        except Malformed as error:
            misfits.append(str(error))
    print("\n".join(misfits) if misfits else f"{len(mutants)} mutants fit the source", file=sys.stderr)
    if arguments.list:
        print("\n".join(f"{mutant}: {mutant.test}" for mutant in mutants))
    if arguments.list or misfits:
        return 1 if misfits else 0

    begun = time.monotonic()
    play = Play(mutants)
    left = mutants if arguments.alone else play.together()
    for mutant in left:
        play.alone(mutant)
    print(f"{len(mutants)} mutants in {(time.monotonic() - begun) / 60:.0f} min, {len(left)} with builds of their own")
    for end, some in play.ends.items():
        print(f"{len(some)} {end}")
        for mutant in some if end != "found" else ():
            print(f"  {mutant}")
    return 0 if set(play.ends) <= {"found"} else 1


if __name__ == "__main__":
    sys.exit(main())
