"""tools/upgrade_template.py upgrades real projects with this checkout's history: `make upgrade-stack`.

tests/deploy/test_upgrade_template.py has the script's other tests, which need no history.
"""

import yaml

import release
from iac import project
from lifecycle import replaced
from stack import Loader, Stack
from test_project import SOURCE
from test_upgrade_template import CURRENT, NAME, STEP, InAProject, edited, named_after_the_package
from upgrade_template import PROJECT, VERSION, rendered

# 0.1.3 is the first release whose projects have the full stack. They have no header, and another function name.
FIRST_FULL_STACK = "b8f25c0"
[LAST_VERSION] = VERSION.findall(release.read("Cargo.toml"))


def generated(commit=None):
    return rendered(release.read(PROJECT, commit), NAME)


class Projects(InAProject):
    checkout = release.ROOT

    def test_a_project_of_the_last_release_keeps_its_edits_and_its_function(self):
        line = "FunctionName: !Ref AWS::StackName\n      CodeUri"
        before, after = (
            project.replace_once(edited(text), line, "FunctionName: chosen\n      CodeUri")
            for text in (generated(), CURRENT)
        )
        self.assert_becomes(before, after, LAST_VERSION)

        stacks = (Stack(NAME, yaml.load(text, Loader), TargetFunctionName="") for text in (before, after))
        self.assertEqual(list(replaced(*stacks)), [])

    def test_a_project_of_0_1_3_keeps_its_edits_and_its_function_name(self):
        before = edited(generated(FIRST_FULL_STACK))
        printed = self.assert_becomes(before, edited(named_after_the_package(CURRENT)), "0.1.3")
        self.assertTrue(STEP.is_shown_in(printed))

    def test_a_copy_of_the_last_releases_own_template_keeps_its_edits(self):
        done = self.upgrade(edited(release.read("template.yaml")))
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual(self.template.read_text("utf-8"), edited(SOURCE))
