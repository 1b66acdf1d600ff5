"""The commands that repeat a failed step or test of tools/run_checks.py, with the same build."""

import re
import shlex
from collections.abc import Mapping

from check_logs import FailedTest, PythonTest, RustTest

# These select the build or the cases. They may have been set for that run alone, as .ci/run sets the first two.
REPEATED_VARIABLES = (
    *("CARGO_TARGET_DIR", "CARGO_INCREMENTAL", "CARGO_PROFILE_DEV_DEBUG", "RUSTFLAGS", "RUSTUP_TOOLCHAIN"),
    *("FULL_SIZE", "PROPTEST_RNG_SEED", "SEED"),
)


def step_command(target: str, environment: Mapping[str, str]) -> str:
    variables = [f"{name}={shlex.quote(environment[name])}" for name in REPEATED_VARIABLES if name in environment]
    return " ".join([*variables, "make", target])


def cargo_arguments(test: RustTest) -> list[str]:
    if test.heading.startswith("Doc-tests"):
        # The name is "FILE - ITEM (line N)", but rustdoc splits a filter at spaces. A crate's own docs have no item.
        file, _, rest = test.name.partition(" - ")
        item = re.match(r"[\w:]+", rest)
        return ["--doc", "--", item[0] if item else file]

    # For a unit test, --lib would also compile the libraries that have no tests. --tests takes only what is built.
    suite = re.fullmatch(r"Running (?!unittests ).*/(\w+)-\w+\)", test.heading)
    selection = ["--test", suite[1]] if suite else ["--quiet", "--tests"]
    return [*selection, "--", "--include-ignored", "--exact", test.name]


def single_test_command(test: FailedTest, target: str, environment: Mapping[str, str]) -> str:
    if isinstance(test, PythonTest):
        variable = "E2E" if target == "e2e" else "ARGS"
        return f"{step_command(target, environment)} {variable}={test.name}"
    return f"{step_command('only', environment)} TESTS={shlex.quote(shlex.join(cargo_arguments(test)))}"


def core_test_command(test: FailedTest, target: str, environment: Mapping[str, str]) -> str:
    """Repeats a test of `make test` through its step. `make only` would install tools, and build further suites."""
    return f"{step_command(target, environment)} ARGS={shlex.quote(f'--exact {test.name}')}"
