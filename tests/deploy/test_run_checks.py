"""`make test` orders its steps, and neither hides a failure nor passes without tests."""

import contextlib
import io
import sys
import tempfile
import unittest
from pathlib import Path

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from check_logs import count_tests, failure_excerpt
from run_checks import STEPS, Run, Step

RUST = """\
running 4 tests
test a::passes ... ok
test a::breaks ... FAILED
test a::with_moto ... ignored, needs moto (Python): make test
test a::measures ... ignored, a measurement
assertion failed: is_exact
test result: FAILED. 1 passed; 1 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.01s
"""
PYTHON = """\
FAIL: test_links (test_docs.Docs.test_links) (page='a')
FAIL: test_links (test_docs.Docs.test_links) (page='b')
Ran 5 tests in 0.1s

FAILED (failures=2, skipped=1)
"""
MAKEFILE = """\
.PHONY: build broken tests quiet
build:
\tmkdir built
tests: build
\ttest -d built && echo 'Ran 3 tests in 0.1s'
broken:
\t@echo the cause; false
quiet:
\ttrue
"""


class Logs(unittest.TestCase):
    def test_each_test_is_counted_once(self):
        counts = count_tests(RUST + PYTHON)
        self.assertEqual(counts.failed, ["a::breaks", "test_links (test_docs.Docs.test_links)"])
        self.assertEqual(str(counts), "4 passed, 2 failed, 2 skipped")

    def test_an_excerpt_keeps_the_cause_and_is_short(self):
        excerpt = failure_excerpt("test a::passes ... ok\n" * 500 + RUST + "a backtrace\n" * 500 + "the end")
        self.assertIn("assertion failed: is_exact", excerpt)
        self.assertTrue(excerpt.endswith("the end"))
        self.assertLess(len(excerpt.splitlines()), 130)


class Runs(unittest.TestCase):
    def play(self, *steps):
        with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()) as output:
            Path(folder, "Makefile").write_text(MAKEFILE)
            run = Run(steps, Path(folder))
            run.run_steps()
            return run.summarise(), run.passed, output.getvalue()

    def test_a_step_waits_for_what_it_needs_and_does_not_repeat_it(self):
        has_passed, _, output = self.play(Step("tests", ("build",)), Step("build"))
        self.assertTrue(has_passed, output)
        self.assertTrue(output.endswith("\n3 passed, 0 failed, 0 skipped\n"), output)

    def test_a_failure_fails_the_run_and_stops_only_the_steps_that_need_it(self):
        steps = Step("broken"), Step("quiet", needs=("broken",)), Step("tests", follows=("broken",))
        has_passed, results, output = self.play(*steps)
        self.assertFalse(has_passed)
        self.assertEqual(results, {"broken": False, "quiet": None, "tests": True})
        self.assertIn("the cause", output)

    def test_a_run_without_tests_fails(self):
        self.assertFalse(self.play(Step("quiet"))[0])

    def test_every_step_waits_only_for_earlier_ones(self):
        for index, step in enumerate(STEPS):
            self.assertLessEqual({*step.needs, *step.follows}, {earlier.target for earlier in STEPS[:index]})
