"""`make test-all` names a failed test at once, and ends with a command that repeats that test alone."""

import re

from tiny_checkout import LIBRARY, TinyCheckout, needs_linters

# In both suites, the last test passes only once `make test-all` has printed the name of an earlier one.
RUST_SUITE = """\
#[test]
fn breaks() { panic!("planted") }

#[test]
#[should_panic]
fn stays_calm() {}

#[test]
fn waits_until_breaks_is_named() {
    assert!((0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(50));
        std::fs::read_to_string("printed").unwrap().contains("FAILED in other-tests: breaks")
    }));
}
"""
PYTHON_SUITE = """\
import pathlib, time, unittest

class BrokenSetup(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        raise KeyError("planted")

    def test_never_runs(self):
        pass

class Cases(unittest.TestCase):
    def test_breaks(self):
        self.fail("planted")

    def test_breaks_in_a_subtest(self):
        with self.subTest(1):
            self.fail("planted")

    def test_waits_until_all_are_named(self):
        for _ in range(6000):
            if pathlib.Path("printed").read_text().count("FAILED in template: test_planted.") == 3:
                return
            time.sleep(0.05)
        self.fail("not named")
"""
UNIT_TEST = '#[test]\nfn unit_breaks() { panic!("planted") }\nfn main() {}\n'
EXAMPLE = '[[example]]\nname = "store-sqlite"\ntest = true\n'
# `make only` would install DuckDB.
NO_DOWNLOADS = "pip-into = true\n"


class FailedTests(TinyCheckout):
    steps = "built other-tests doc-tests template"

    @needs_linters
    def test_each_is_named_at_once_and_repeats_alone_with_the_build_of_ci(self):
        self.write("Cargo.toml", (self.folder / "Cargo.toml").read_text() + EXAMPLE)
        self.write("benches/bench.mk", NO_DOWNLOADS)
        self.write("src/lib.rs", LIBRARY.replace("    1", "    2"))
        self.write("examples/store-sqlite.rs", UNIT_TEST)
        self.write("tests/planted/main.rs", RUST_SUITE)
        self.write("tests/deploy/test_planted.py", PYTHON_SUITE)
        self.write("tests/deploy/test_unimportable.py", "raise KeyError('planted')")
        for name in "CARGO_TARGET_DIR", "CARGO_INCREMENTAL":
            self.environment.pop(name, None)
        self.environment["XDG_CACHE_HOME"] = str(self.folder / "a cache")

        self.output_of("sh", "-c", ".ci/run >printed", passes=False)
        printed = (self.folder / "printed").read_text()
        commands = dict(re.findall(r"^Failed test: (.+)\n    (.+)", printed, re.M))
        rust = ["breaks", "stays_calm", "unit_breaks", "src/lib.rs - one (line 1)"]
        python = ["BrokenSetup", "Cases.test_breaks", "Cases.test_breaks_in_a_subtest"]
        self.assertCountEqual(commands, [*rust, *(f"test_planted.{it}" for it in python), "test_unimportable"], printed)

        for name, command in commands.items():
            with self.subTest(command):
                output = self.output_of("sh", "-c", command, passes=False)
                self.assertNotIn("Compiling", output)
                self.assertNotRegex(output, r"[1-9] passed|[2-9] failed|Ran [2-9] tests")
                self.assertRegex(output, f"---- {re.escape(name)} stdout" if name in rust else "Error: '?planted")
