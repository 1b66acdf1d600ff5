"""Removes and renames a reader as the module's README says, and runs the reader's binary: `make terraform`."""

import re

from stack import ROOT
from terraform import OnMoto, Reader

README = (ROOT / "deploy/terraform/README.md").read_text("utf-8")
TABLE = "orders-reader-LeaseTable"
# A reader that has lost its positions would handle the first record again.
VARIABLES = """
  stream_name          = "orders"
  start_at             = "trim_horizon"
  target_function_name = "handle"
  target_timeout_ms    = 5000
"""


def module(label, more=""):
    return f"""
module "{label}" {{
  source = "./leasehold/deploy/terraform"
  name   = "orders-reader"
  {VARIABLES}{more}
}}
"""


def recipe(heading):
    """The code under this heading of the README, with the variables that it leaves out."""
    code = README.partition(f"\n### {heading}\n")[2].partition("```hcl\n")[2].partition("```")[0]
    return re.sub("# Keep the other variables.*", VARIABLES, code)


class Recipes(OnMoto):
    def setUp(self):
        super().setUp()
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=1)
        self.as_child_module(module("orders"))
        self.tool("apply", "-auto-approve")
        self.aws.put("orders", ["handled"])
        self.assertEqual(self.run_reader("orders-reader"), ["handled"])
        self.aws.put("orders", ["waiting"])

    def apply(self, configuration, code=0):
        (self.folder / "main.tf").write_text(configuration)
        self.tool("init")
        return self.tool("apply", "-auto-approve", code=code)

    def run_reader(self, name):
        variables = Reader(self.aws).function(f"{name}-Function")["Environment"]["Variables"]
        return self.aws.invoke(variables).handled

    def functions(self):
        return [it["FunctionName"] for it in self.aws.client("lambda").list_functions()["Functions"]]

    def alarms(self):
        return sorted(it["AlarmName"] for it in self.aws.client("cloudwatch").describe_alarms()["MetricAlarms"])

    def assert_only_the_protected_table_exists(self):
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [TABLE])
        self.assertTrue(Reader(self.aws).table(TABLE)["DeletionProtectionEnabled"])

    def test_a_removed_reader_leaves_its_positions_to_the_next_one(self):
        self.apply(recipe("Remove a reader"))
        self.assertEqual((self.functions(), self.alarms()), ([], []))
        self.assert_only_the_protected_table_exists()

        self.apply(module("orders", f'existing_lease_table = "{TABLE}"'))
        self.assertEqual(self.run_reader("orders-reader"), ["waiting"])

    def test_a_renamed_reader_continues_at_the_positions_but_needs_a_new_label(self):
        renaming = recipe("Change `name`")
        (self.folder / "main.tf").write_text(renaming.replace('module "billing"', 'module "orders"'))
        self.assertRegex(self.tool("plan", code=1), "(?i)removed resource.* still exists")

        self.apply(renaming)
        self.assertEqual(self.functions(), ["billing-reader-Function"])
        self.assert_only_the_protected_table_exists()
        self.assertEqual(self.run_reader("billing-reader"), ["waiting"])
