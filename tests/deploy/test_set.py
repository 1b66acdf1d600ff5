"""What `leasehold set` relies on in the template.

template_variables.ndjson has the reader's variables for a series of parameters. This module compares it with the
template, and a unit test in src/cli/commands/set/variables.rs compares it with what `set` predicts.
"""

import copy
import itertools
import json
import logging
import sys
import unittest
from pathlib import Path

import boto3
import yaml
from samtranslator.parser.parser import Parser
from samtranslator.translator.translator import Translator

from stack import CHANGES, PARAMETERS, REGION, ROOT, TEMPLATE, Loader, Stack, arn

sys.path.append(str(ROOT / "tools"))
from iac import project

STEPS = Path(__file__).with_name("template_variables.ndjson")
WRITE = ".venv/bin/python tests/deploy/test_set.py"
# The branches of the template's conditions that CHANGES does not take.
BRANCHES = [
    {"StreamName": "", "SourceTable": arn("dynamodb", "table/orders")},
    {"StreamName": "", "SourceTable": arn("dynamodb", "table/orders/stream/2026-01-31T08:00:00.000")},
    {"TargetFunctionName": "", "HandlerSetting": "own"},
    {"TargetFunctionName": "", "HandlerSetting": "count"},
    {"TargetFunctionName": "", "HandlerSetting": "lambda:" + arn("lambda", "function:handle"), "TargetTimeoutMs": 9000},
    {"BisectBatchOnFunctionError": "false", "Deaggregate": "false", "OnFailure": "discard"},
    {"RelayMs": 140000},
    *(
        {"Standby": standby, "MaxRuns": runs, "ReservedConcurrency": reserved}
        for standby, runs, reserved in itertools.product(("false", "true"), (2, 3, 6), range(4, 11))
    ),
]

logging.getLogger("samtranslator").setLevel(logging.ERROR)


def stacks():
    """The default stack, each of CHANGES on top of those before it, and each of BRANCHES."""
    stack = Stack()
    yield stack
    for change in CHANGES:
        stack = Stack(**stack.parameters | change)
        yield stack
    yield from (Stack(**given) for given in BRANCHES)


def variables(stack):
    """The reader's own variables, with the stand-ins that `set` has for the names of new resources."""
    found = {name: str(value) for name, value in stack.environment.items() if name.startswith("LEASEHOLD_")}
    if stack.exists("LeaseTable"):
        found["LEASEHOLD_TABLE"] = "a-new-table"
    if stack.exists("Consumer"):
        found["LEASEHOLD_CONSUMER"] = "a-new-consumer"
    return found


def difference(old, new):
    return {name: new.get(name) for name in sorted(old | new) if old.get(name) != new.get(name)}


def steps():
    """The file's text. Each line has what differs from the line before."""
    states = [({}, {}), *((stack.parameters, variables(stack)) for stack in stacks())]
    changes = (
        {"parameters": difference(old[0], new[0]), "variables": difference(old[1], new[1])}
        for old, new in itertools.pairwise(states)
    )
    return "".join(json.dumps(change) + "\n" for change in changes)


def processed(template, parameters):
    """What SAM's transform makes of a template, given these values."""
    template = copy.deepcopy(template)
    template["Resources"]["Function"]["Properties"]["CodeUri"] = "s3://artifacts/function.zip"
    session = boto3.Session("test", "test", region_name=REGION)
    return Translator({}, Parser(), boto_session=session).translate(template, dict(parameters))


class Set(unittest.TestCase):
    def test_the_steps_have_the_templates_variables(self):
        self.assertTrue(STEPS.read_text("utf-8") == steps(), f"{STEPS.name} is outdated: run `{WRITE}`")

    def test_the_steps_change_every_parameter(self):
        _, *later = (json.loads(line)["parameters"] for line in steps().splitlines())
        self.assertEqual(set(PARAMETERS) - {name for step in later for name in step}, set())

    def test_the_processed_template_is_the_same_for_all_values(self):
        """CloudFormation does not run the transform again when `set` keeps the template."""
        # Each value of each parameter occurs in one of these sets, which need not pass the template's rules.
        values = {name: {str(value) for value in it.get("AllowedValues", [])} for name, it in PARAMETERS.items()}
        for stack in stacks():
            for name, value in stack.parameters.items():
                values[name].add(value)
        columns = itertools.zip_longest(*map(sorted, values.values()))
        defaults = Stack().parameters
        sets = [defaults | {name: it for name, it in zip(values, column, strict=True) if it} for column in columns]

        generated = yaml.load(project.stack((ROOT / "template.yaml").read_text("utf-8"), "orders"), Loader)
        for name, template in {"template.yaml": TEMPLATE, "a project's template": generated}.items():
            expected = processed(template, defaults)
            for parameters in sets:
                changed = difference(defaults, parameters)
                self.assertTrue(processed(template, parameters) == expected, f"{name} depends on one of {changed}")

    def test_a_value_that_the_transform_resolves_is_noticed(self):
        template = copy.deepcopy(TEMPLATE)
        template["Resources"]["Function"]["Properties"]["AutoPublishAlias"] = {"Ref": "LogLevel"}
        self.assertNotEqual(*(processed(template, {"LogLevel": level}) for level in ("info", "debug")))


if __name__ == "__main__":
    STEPS.write_text(steps(), "utf-8")
