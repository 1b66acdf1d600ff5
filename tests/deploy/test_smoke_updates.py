"""The verdicts of the smoke test's probes of an update, on a CloudFormation that breaks one assumption at a time."""

import sys
import unittest
from unittest.mock import Mock

from botocore.exceptions import ClientError

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from smoke import report, stack
from smoke.cloud import Cloud
from smoke.probes import PROBES, stack_updates

NAMES = ["previous-template", "previous-values", "empty-value", "last-modified", "released-code"]


class Account:
    """The calls that those probes make, for every service. It does not keep the assumption `broken`."""

    def __init__(self, broken):
        self.broken = broken
        self.put_object = self.get_waiter = Mock()
        self.updates = 0
        self.code = "deployed.zip"

    def create_stack(self, **request):
        self.values = {it["ParameterKey"]: it["ParameterValue"] for it in request["Parameters"]}
        self.described = {"StackStatus": "CREATE_COMPLETE", "Tags": request["Tags"]}

    def describe_stacks(self, **_):
        return {"Stacks": [self.described]}

    def update_stack(self, **request):
        assert request["UsePreviousTemplate"] and "Tags" not in request
        changes = {it["ParameterKey"]: it["ParameterValue"] for it in request["Parameters"] if "ParameterValue" in it}
        if "Ruled" in changes and self.broken != "previous-values":
            raise ClientError({"Error": {"Code": "ValidationError", "Message": stack_updates.RULE}}, "UpdateStack")
        if self.broken == "empty-value":
            changes = {name: value or "default" for name, value in changes.items()}
        if self.broken == "released-code":
            self.code = "deployed.zip"
        if self.broken != "previous-template" or "Changed" not in changes:
            self.values |= changes
        self.updates += self.broken != "last-modified"
        self.described["StackStatus"] = "UPDATE_COMPLETE"

    def update_function_code(self, **request):
        self.code = request["S3Key"]

    def get_function_configuration(self, **_):
        return {
            "Environment": {"Variables": {name: value for name, value in self.values.items() if value}},
            "LastModified": f"2026-12-01T10:00:{self.updates:02}.000+0000",
            "CodeSha256": self.code,
        }


def verdicts(broken):
    cloud = Cloud(Mock(region_name="eu-west-1", client=Mock(return_value=Account(broken))))
    test = Mock(cloud=cloud, outputs={"FunctionRoleArn": "role"})
    test.name = stack.random_name()
    return {name: report.verdict("account", PROBES[name], test)[0] for name in NAMES}


class Updates(unittest.TestCase):
    def test_each_probe_finds_only_its_own_assumption_broken(self):
        for broken in [None, *NAMES]:
            expected = {name: "BROKEN" if name == broken else "holds" for name in NAMES}
            self.assertEqual(verdicts(broken), expected)

    def test_the_probes_stack_is_deleted(self):
        client = Mock()
        client.describe_stacks.return_value = {"Stacks": [{"StackStatus": "UPDATE_COMPLETE"}]}
        cloud = Cloud(Mock(region_name="eu-west-1", client=Mock(return_value=client)))
        stack.DELETIONS["stack of the updates"](cloud, "name")
        client.delete_stack.assert_called_once_with(StackName=stack.updated_name("name"))
