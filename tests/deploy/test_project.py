"""The stack of the project that `cargo lambda new` makes. tests/e2e/test_rust_tutorial.py renders and deploys it."""

import re
import sys
import unittest

import yaml

from stack import ROOT, Loader, Stack, arn, grants

sys.path.append(str(ROOT / "tools"))
from iac import project

SOURCE = (ROOT / "template.yaml").read_text("utf-8")
FOLDER = ROOT / "examples/rust-handler/template"
PAGE = (ROOT / "docs/production.md").read_text("utf-8")
[CHECKLIST] = map(yaml.safe_load, re.findall(r"```yaml\n(.+?)```", PAGE, re.S))
# What the project's stack would need if it were deployed from leasehold's own template.
PARAMETERS = {
    "TargetFunctionName": "",
    "HandlerSetting": "own",
    "TransactionTables": "counts",
    "MaximumBatchingWindowInSeconds": 5,
    "BatchSize": 1000,
    "BisectBatchOnFunctionError": "true",
    "Monitoring": "lean",
}


def project_stack(name="orders", edit=lambda text: text, **given):
    """The project's stack as the README deploys it."""
    template = yaml.load(edit(project.stack(SOURCE, name)), Loader)
    return Stack(name, template, TargetFunctionName="", **given)


def uncommented(text):
    """Follows each comment that begins with "Uncomment"."""
    advised = r"^ +# Uncomment .*\n((?: +#.*\n)+)"
    return re.sub(advised, lambda found: found[1].replace("# ", ""), text, flags=re.M)


class Project(unittest.TestCase):
    maxDiff = None

    def test_with_all_grants_restored_it_is_the_full_stack(self):
        for given in {}, CHECKLIST:
            expected = Stack("orders", **PARAMETERS | given).resources
            expected["Function"]["FunctionName"] = "orders"
            self.assertEqual(project_stack(edit=uncommented, **given).resources, expected)

    def test_its_role_may_only_update_the_handlers_table(self):
        counts = arn("dynamodb", "table/counts")
        actions = {action for action, resource in grants(project_stack().statements) if resource == counts}
        self.assertEqual(actions, {"dynamodb:UpdateItem"})

    def test_its_manifest_has_the_feature_for_the_checklists_destination(self):
        service = CHECKLIST["OnFailure"].split(":")[2]
        manifest = (FOLDER / "Cargo.toml{{nil}}").read_text("utf-8")
        self.assertRegex(manifest, rf'(?m)^leasehold = .*features = \[.*"{service}"')

    def test_its_readme_deploys_as_leaseholds_does(self):
        own, ours = (
            re.findall(r"sam deploy .*\\\n.*", (folder / "README.md").read_text("utf-8")) for folder in (FOLDER, ROOT)
        )
        self.assertEqual([command.replace("{{project_name}}", "order-counts") for command in own], ours)

    def test_a_template_that_no_longer_fits_is_reported(self):
        for old in "  Monitoring:\n", "Binary: shard-processor", "CodeUri: .", "Sid: CheckTheHandlersConditions":
            with self.subTest(old), self.assertRaises(NotImplementedError):
                project.stack(SOURCE.replace(old, "Renamed"), "orders")
