"""Reads the output of `cargo test` and of Python's unittest."""

import re
from dataclasses import dataclass, field

EXCERPT_LINES = 120
# Lines that say only that something went well.
ROUTINE = re.compile(
    r" *(Compiling|Checking|Documenting|Download\w+|Blocking|Finished|Executable|Running) .*"
    r"|running \d+ tests?|test .* \.\.\. (ok|ignored.*)|test result: ok\..*|test .* has been running for .*|\.*"
)


@dataclass
class Counts:
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    skipped: int = 0

    def add(self, other: "Counts") -> None:
        self.passed += other.passed
        self.failed += other.failed
        self.skipped += other.skipped

    def __str__(self) -> str:
        return f"{self.passed} passed, {len(self.failed)} failed, {self.skipped} skipped"


def total(pattern: str, log: str) -> int:
    return sum(map(int, re.findall(pattern, log, re.M)))


def count_rust_tests(log: str) -> Counts:
    # An ignored test whose reason ends in "make test" runs in a step of its own.
    run_elsewhere = len(re.findall(r"^test \S+ \.\.\. ignored, .*make test$", log, re.M))
    return Counts(
        passed=total(r"^test result: \w+\. (\d+) passed;", log),
        failed=re.findall(r"^test (.+) \.\.\. FAILED$", log, re.M),
        skipped=total(r"^test result: .* (\d+) ignored;", log) - run_elsewhere,
    )


def count_python_tests(log: str) -> Counts:
    # Each failed subtest has a heading of its own.
    failed = list(dict.fromkeys(re.findall(r"^(?:FAIL|ERROR): (\w+ \([\w.]+\))", log, re.M)))
    skipped = total(r"^(?:OK|FAILED) \(.*skipped=(\d+)", log)
    ran = total(r"^Ran (\d+) tests? in ", log)
    return Counts(passed=max(0, ran - len(failed) - skipped), failed=failed, skipped=skipped)


def count_tests(log: str) -> Counts:
    counts = count_rust_tests(log)
    counts.add(count_python_tests(log))
    return counts


def failure_excerpt(log: str) -> str:
    """The lines that are not routine. Of many, the first and the last, since a cause can be in either."""
    lines = [line for line in log.splitlines() if not ROUTINE.fullmatch(line)]
    half = EXCERPT_LINES // 2
    if len(lines) > EXCERPT_LINES:
        lines[half:-half] = [f"[{len(lines) - EXCERPT_LINES} lines left out]"]
    return "\n".join(lines)
