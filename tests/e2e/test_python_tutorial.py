"""Follows the Python tutorial, takes its stack to production, and follows the runbook on it."""

import contextlib
import re

import production
from emulator import ROOT
from runbook import Runbook
from tutorial import Tutorial, sections

PAGE = "docs/tutorial-python.md"


class PythonTutorial(Tutorial):
    def test_it_leads_to_the_totals_that_it_shows(self):
        with self.users_machine("python-tutorial"):
            self.follow_the_page()

    def follow_the_page(self):
        page = sections(PAGE)
        first = self.terminal(self.checkout, self.outside)
        self.aws.step("test the handler, and run it locally")
        self.follow(first, page.pop("Test the handler"))
        local, *steps = page.pop("Run it locally")
        with contextlib.ExitStack() as others:
            self.start_stand_ins(self.home / "python-counts", local, steps, others)
            self.follow(first, steps)

        # The emulator's folder has a built function already.
        build, *on_aws = page.pop("Deploy it to AWS")
        self.assertIn("make build", build.command)
        shell = self.deploy_and_repair(page, on_aws)
        stack = production.Update(self, shell, production.PYTHON_STACK, totals={"coffee": 5, "tea": 6})
        stack.keep_a_copy("python-counts")
        runbook = Runbook(self, stack)
        runbook.follow_before_production()
        stack.change_while_orders_arrive()
        runbook.follow_in_production()
        self.clean_up(page, shell, stack)

    def test_the_python_tutorial_shows_the_example(self):
        [shown] = re.findall(r"```python\n(.+?)```", (ROOT / PAGE).read_text("utf-8"), re.S)
        self.assertEqual(shown, (ROOT / "examples/python-counts/app.py").read_text("utf-8"))
