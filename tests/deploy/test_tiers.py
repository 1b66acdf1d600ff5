"""How the tests are divided between `make test` and the rest of `make test-all`."""

import re

from tiny_checkout import LIBRARY, PROGRAMS, TinyCheckout, needs_linters

SPLIT = ("src/lib.rs", "tests/broker/main.rs")
WHOLE = tuple(f"tests/{suite}/main.rs" for suite in ("aws_clients", "model", "simulation"))
PROCESS = "tests/process/main.rs"
FILES = (*SPLIT, *WHOLE, PROCESS, *PROGRAMS, "tests/chaos/main.rs", "tests/new/main.rs", "tests/single.rs")
# Each file has a test in each of these modules. The Makefile's filters match the last two.
MODULES = ("new", "fairness", "function")
TEST = """
mod MODULE {
    #[test]
    fn runs() {
        let mut log = std::fs::File::options().create(true).append(true).open("ran").unwrap();
        std::io::Write::write_all(&mut log, b"FILE MODULE\\n").unwrap();
        assert!(!std::path::Path::new("break-MODULE").exists());
    }
}
"""


def names(files, modules):
    return [f"{file} {module}" for file in files for module in modules]


CORE = [*names(SPLIT, ["new", "function"]), *names(WHOLE, MODULES), f"{PROCESS} function"]


class Tiers(TinyCheckout):
    steps = (
        "core-built unit-tests broker-tests simulation-tests client-tests function-tests "
        "test-rest built process-tests slow-tests other-tests"
    )

    def setUp(self):
        super().setUp()
        for file in FILES:
            tests = "".join(TEST.replace("FILE", file).replace("MODULE", module) for module in MODULES)
            self.write(file, (LIBRARY if file == "src/lib.rs" else "fn main() {}\n") + tests)
        # It refuses to install any tool.
        self.write("tools/bootstrap", '#!/bin/sh\n[ "$1" = python ]\n')

    def take_names_that_ran(self):
        log = self.folder / "ran"
        ran = log.read_text().splitlines()
        log.unlink()
        return ran

    @needs_linters
    def test_every_test_runs_once_without_being_listed(self):
        self.assertIn("\n`make test-all` adds ", self.output_of("make", "test", passes=True))
        self.assertCountEqual(self.take_names_that_ran(), CORE)

        for command in ["make", "--jobs", "test-all"], [".ci/run"]:
            with self.subTest(command):
                self.output_of(*command, passes=True)
                ran = self.take_names_that_ran()
                self.assertCountEqual(ran[: len(CORE)], CORE)
                self.assertCountEqual(ran, names(FILES, MODULES))

    def test_a_failed_core_test_repeats_without_a_build_or_tools(self):
        self.write("break-function", "")
        printed = self.output_of("make", "test-all", passes=False)
        self.assertCountEqual(self.take_names_that_ran(), CORE)

        for command in set(re.findall(r"^Failed test: .+\n    (.+)", printed, re.M)):
            self.assertNotIn("Compiling", self.output_of("sh", "-c", command, passes=False))
        self.assertCountEqual(self.take_names_that_ran(), [name for name in CORE if name.endswith(" function")])
