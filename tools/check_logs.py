"""Reads the output of `cargo test` and of Python's unittest."""

import re
from dataclasses import dataclass, field

# The most lines of a failed test's message, of what the test printed before it, and of a step's other output.
MESSAGE_LINES = 40
PRINTED_LINES = 10
OTHER_LINES = 120
LINE_CHARACTERS = 1000

COLOUR = re.compile(r"\x1b(\[[0-9;]*m|\(B)")
# Lines that say only that something went well.
ROUTINE = re.compile(
    r" *(Compiling|Checking|Documenting|Download\w+|Blocking|Finished|Executable|Running) .*"
    r"|running \d+ tests?|test .* \.\.\. (ok|ignored.*)|test result: ok\..*|test .* has been running for .*|\.*"
    r"|failed: \w+ \([\w.]+\)|failures:|-{70}|={70}"
)
# A failed test's report, from its heading to the next one or to the end of its suite.
RUST_FAILURE = r"^---- .+ stdout ----\n(?s:.*?)(?=^---- .+ stdout ----$|^failures:$|\Z)"
PYTHON_FAILURE = r"^(?:FAIL|ERROR): \w+ \([\w.]+\)(?s:.*?)(?=^={70}$|^Ran \d+ tests? in |\Z)"
FAILURE = re.compile(f"({RUST_FAILURE}|{PYTHON_FAILURE})", re.M)
# A failed test has a line at once, which another test's output can split. So the suite's closing list is read too.
RUST_RESULTS = re.compile(
    r"^ +(?P<heading>(?:Running|Doc-tests) .*)"
    r"|^test (?P<name>.+?)(?: - should panic| - compile| - compile fail)? \.\.\. FAILED$"
    r"|^failures:\n(?P<list>(?:    .+\n)+)",
    re.M,
)
PANIC = re.compile(r"thread '.*' .*panicked at ")
BACKTRACE = re.compile(
    r"^[Ss]tack backtrace:\n(?: +(?:\d+:|at) .*\n)*"
    r"|^note: .*`RUST_BACKTRACE=\w+`.*\n"
    r"|^Traceback \(most recent call last\):\n(?:  .*\n)*"
    r"|^(?:The above exception was the direct cause|During handling of the above exception).*\n",
    re.M,
)


@dataclass(frozen=True)
class RustTest:
    name: str
    # cargo's line above the suite's results, such as "Running tests/a.rs (target/…/out/a-0f)" or "Doc-tests a".
    heading: str


@dataclass(frozen=True)
class PythonTest:
    # As unittest takes it. If the setup of a class or module has failed, that is named.
    name: str


FailedTest = RustTest | PythonTest


@dataclass
class Counts:
    passed: int = 0
    failed: list[FailedTest] = field(default_factory=list)
    skipped: int = 0

    def add(self, other: "Counts") -> None:
        self.passed += other.passed
        self.failed += other.failed
        self.skipped += other.skipped

    def __str__(self) -> str:
        return f"{self.passed} passed, {len(self.failed)} failed, {self.skipped} skipped"


def without_colours(log: str) -> str:
    return COLOUR.sub("", log)


def total(pattern: str, log: str) -> int:
    return sum(map(int, re.findall(pattern, log, re.M)))


def failed_rust_tests(log: str) -> list[FailedTest]:
    failed: list[FailedTest] = []
    heading = ""
    for found in RUST_RESULTS.finditer(log):
        if found["heading"]:
            heading = found["heading"]
        else:
            names = [found["name"]] if found["name"] else found["list"].splitlines()
            failed += (RustTest(name.strip(), heading) for name in names)
    return list(dict.fromkeys(failed))


def python_test(method: str, place: str) -> PythonTest:
    """Parses unittest's "method (place)". From Python 3.11 on, the place ends with the method."""
    # A module that cannot be imported is reported as a method of this class.
    if place.startswith("unittest.loader._FailedTest"):
        return PythonTest(method)
    if method.startswith(("setUp", "tearDown")) or place.endswith(f".{method}"):
        return PythonTest(place)
    return PythonTest(f"{place}.{method}")


def failed_python_tests(log: str) -> list[FailedTest]:
    # Each failed subtest is named twice: at once, and at the end.
    named = dict.fromkeys(re.findall(r"^(?:failed|FAIL|ERROR): (\w+) \(([\w.]+)\)", log, re.M))
    return [python_test(method, place) for method, place in named]


def count_rust_tests(log: str) -> Counts:
    # An ignored test whose reason ends in "make test-all" runs in a step of its own.
    run_elsewhere = len(re.findall(r"^test \S+ \.\.\. ignored, .*make test-all$", log, re.M))
    return Counts(
        passed=total(r"^test result: \w+\. (\d+) passed;", log),
        failed=failed_rust_tests(log),
        skipped=total(r"^test result: .* (\d+) ignored;", log) - run_elsewhere,
    )


def count_python_tests(log: str) -> Counts:
    failed = failed_python_tests(log)
    skipped = total(r"^(?:OK|FAILED) \(.*skipped=(\d+)", log)
    ran = total(r"^Ran (\d+) tests? in ", log)
    return Counts(passed=max(0, ran - len(failed) - skipped), failed=failed, skipped=skipped)


def count_tests(log: str) -> Counts:
    counts = count_rust_tests(log)
    counts.add(count_python_tests(log))
    return counts


def shortened(lines: list[str], most: int) -> list[str]:
    """Of many lines, the first and the last, since a cause can be in either."""
    if len(lines) <= most:
        return lines
    half = most // 2
    return [*lines[:half], f"[{len(lines) - most} lines left out]", *lines[-half:]]


def notable_lines(text: str) -> list[str]:
    lines = (line for line in text.splitlines() if not ROUTINE.fullmatch(line))
    return [line if len(line) <= LINE_CHARACTERS else f"{line[:LINE_CHARACTERS]} [...]" for line in lines]


def failed_test(report: str) -> list[str]:
    heading, *lines = notable_lines(report)
    # The code under test may have caught earlier panics.
    start = max((index for index, line in enumerate(lines) if PANIC.match(line)), default=0)
    return ["", heading, *shortened(lines[:start], PRINTED_LINES), *shortened(lines[start:], MESSAGE_LINES)]


def failure_excerpt(log: str) -> str:
    """Each failed test's message without its backtrace, and then the other lines that are not routine."""
    parts = FAILURE.split(BACKTRACE.sub("", f"{log}\n"))
    tests = [line for report in parts[1::2] for line in failed_test(report)]
    others = notable_lines("".join(parts[::2]))
    # Beside failed tests, these lines are mostly progress. Without any, they hold the error of a compiler or a linter.
    others = shortened(others, PRINTED_LINES if tests else OTHER_LINES)
    return "\n".join([*tests, "", *others]).strip("\n")
