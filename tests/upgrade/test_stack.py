"""An update of the last release's stack replaces no resource: `make upgrade-stack`."""

import unittest

import yaml

import release
import runs
from lifecycle import UNSCHEDULED, OnTheEmulator, replaced
from stack import ALL_CHANGED, MODES, OF_A_TABLE, OTHER_CHANGES, PARAMETERS, TEMPLATE, Loader, Stack

RELEASED = yaml.load(release.read("template.yaml"), Loader)


def released(**given):
    """A stack of the last release."""
    return Stack(template=RELEASED, **given)


def kept(stack):
    """A stack keeps its parameters' values. SAM drops those that the new template lacks."""
    return {key: value for key, value in stack.parameters.items() if key in PARAMETERS}


def updated(stack):
    """The stack after an update."""
    return Stack(stack.name, **kept(stack))


class Templates(unittest.TestCase):
    def test_each_resource_keeps_its_logical_id(self):
        self.assertEqual(RELEASED["Resources"].keys() - TEMPLATE["Resources"].keys(), set())

    def test_an_update_replaces_nothing_and_changes_no_setting(self):
        for given in {}, ALL_CHANGED | {"ExistingLeaseTable": ""}, OTHER_CHANGES, OF_A_TABLE, *MODES:
            before = released(**{key: given[key] for key in given.keys() & RELEASED["Parameters"]})
            after = updated(before)
            with self.subTest(given):
                self.assertEqual(list(replaced(before, after)), [])
                changed = dict(before.environment.items() - after.environment.items())
                self.assertEqual(release.unexcused(changed), [], release.ADVICE)


class Deployed(OnTheEmulator):
    def test_the_stack_keeps_its_resources_and_positions(self):
        old = released(**UNSCHEDULED)
        # Both stacks run this build, and the last release's role may not look for other lease tables.
        self.aws.expected_denials.add("dynamodb:ListTables")
        self.assert_delivers(self.apply("create", old), runs.put_records(self.aws, "before"))
        before = self.physical_ids(old)

        # Only a stream that has never been opened makes the reader search again.
        outputs = self.apply("update", Stack(old.name, **kept(old) | {"StreamName": "orders,refunds"}))
        self.aws.expect_no_more_denials()
        self.assertLessEqual(before.items(), self.physical_ids(old).items())
        # A real upgrade brings new code, and so a new process.
        self.functions.update_function_code(
            FunctionName=outputs["FunctionName"], S3Bucket="artifacts", S3Key="function.zip"
        )
        self.assert_delivers(outputs, runs.put_records(self.aws, "after"))
        self.assertIn("dynamodb:ListTables", {call["action"] for call in self.aws.journal.entries("allowed")})
