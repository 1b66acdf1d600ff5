"""The verdicts of the smoke test's probes of an update, on a CloudFormation that breaks one assumption at a time."""

import sys
import unittest
from unittest.mock import Mock, patch

from botocore.exceptions import ClientError

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from smoke import report, stack
from smoke.cloud import Cloud
from smoke.probes import PROBES, stack_updates

NAMES = ["previous-template", "previous-values", "empty-value", "non-ascii-value", "last-modified", "released-code"]


class Account:
    """The calls that those probes make, for every service. It does not keep the assumption `broken`.

    Like AWS, it rolls the stack back if a rule fails.
    """

    def __init__(self, broken=None):
        self.broken = broken
        self.events = []
        self.put_object = self.get_waiter = Mock()
        self.updates = 0
        self.code = "deployed.zip"

    def create_stack(self, **request):
        self.values = {it["ParameterKey"]: it["ParameterValue"] for it in request["Parameters"]}
        self.described = {"StackStatus": "CREATE_COMPLETE", "Tags": request["Tags"]}
        self.name = request["StackName"]

    def describe_stacks(self, **_):
        parameters = [{"ParameterKey": key, "ParameterValue": self.shown(value)} for key, value in self.values.items()]
        return {"Stacks": [self.described | {"Parameters": parameters}]}

    def shown(self, value):
        return value.replace("ü", "") if self.broken == "non-ascii-value" else value

    def describe_stack_events(self, **_):
        return {"StackEvents": self.events[::-1]}

    def add_event(self, status, reason=None, resource=None):
        event = {"LogicalResourceId": resource or self.name, "ResourceStatus": status}
        self.events.append(event | ({"ResourceStatusReason": reason} if reason else {}))
        if not resource:
            self.described["StackStatus"] = status

    def fail_the_rule(self):
        self.add_event("UPDATE_ROLLBACK_IN_PROGRESS", f"Parameter validation failed: {stack_updates.RULE}")
        self.add_event("UPDATE_ROLLBACK_COMPLETE")

    def update_stack(self, **request):
        assert request["UsePreviousTemplate"] and "Tags" not in request
        changes = {it["ParameterKey"]: it["ParameterValue"] for it in request["Parameters"] if "ParameterValue" in it}
        self.add_event("UPDATE_IN_PROGRESS", "User Initiated")
        if "Ruled" in changes and self.broken != "previous-values":
            self.fail_the_rule()
            return
        if self.broken == "empty-value":
            changes = {name: value or "default" for name, value in changes.items()}
        if self.broken == "released-code":
            self.code = "deployed.zip"
        if self.broken != "previous-template" or "Changed" not in changes:
            self.values |= changes
        self.updates += self.broken != "last-modified"
        self.add_event("UPDATE_COMPLETE")

    def update_function_code(self, **request):
        self.code = request["S3Key"]

    def get_function_configuration(self, **_):
        return {
            "Environment": {"Variables": {name: value for name, value in self.values.items() if value}},
            "LastModified": f"2026-12-01T10:00:{self.updates:02}.000+0000",
            "CodeSha256": self.code,
        }


class Refusing(Account):
    """Like MiniStack, it refuses a request for which a rule fails."""

    def fail_the_rule(self):
        self.add_event("UPDATE_COMPLETE")
        raise ClientError({"Error": {"Code": "ValidationError", "Message": stack_updates.RULE}}, "UpdateStack")


class Failing(Account):
    """Its first update fails for the rule, and each later one at the function. Those leave the stack in `status`."""

    def __init__(self, status):
        super().__init__()
        self.status = status

    def update_stack(self, **request):
        if not self.events:
            super().update_stack(**request)
            return
        self.add_event("UPDATE_IN_PROGRESS", "User Initiated")
        self.add_event("UPDATE_FAILED", "Rate exceeded", "Function")
        self.add_event("UPDATE_ROLLBACK_IN_PROGRESS", "The function failed to update")
        self.add_event(self.status)


class ShowingQuestionMarks(Account):
    def shown(self, value):
        return value.replace("ü", "?")


class KeepingQuestionMarks(ShowingQuestionMarks):
    """`UsePreviousValue` takes the value as it is shown."""

    def update_stack(self, **request):
        self.values = {name: self.shown(value) for name, value in self.values.items()}
        super().update_stack(**request)


def verdicts(account, *names):
    """The verdict and the remark of each of these probes, which run in turn on one stack."""
    cloud = Cloud(Mock(region_name="eu-west-1", client=Mock(return_value=account)))
    test = Mock(cloud=cloud, outputs={"FunctionRoleArn": "role"})
    test.name = stack.random_name()
    return [report.verdict("account", PROBES[name], test) for name in names]


class Updates(unittest.TestCase):
    def test_each_probe_finds_only_its_own_assumption_broken(self):
        for kind in Account, Refusing:
            for broken in [None, *NAMES]:
                expected = ["BROKEN" if name == broken else "holds" for name in NAMES]
                self.assertEqual([word for word, _ in verdicts(kind(broken), *NAMES)], expected, broken)

    def test_a_rule_may_roll_the_stack_back_or_refuse_the_request(self):
        self.assertEqual(verdicts(Account(), "previous-values"), [("holds", "the stack was rolled back")])
        self.assertEqual(verdicts(Refusing(), "previous-values"), [("holds", "the request was refused")])

    def test_a_failed_wait_quotes_only_the_reasons_of_its_own_update(self):
        reasons = "; Function: Rate exceeded; [^ ]+: The function failed to update$"
        for status, failure in [
            ("UPDATE_ROLLBACK_COMPLETE", "the stack is in the state UPDATE_ROLLBACK_COMPLETE"),
            ("UPDATE_ROLLBACK_IN_PROGRESS", "waited 0 s in vain for the stack [^ ]+"),
        ]:
            with patch.object(stack_updates, "UPDATE_SECONDS", 0):
                _, (word, remark) = verdicts(Failing(status), "previous-values", "previous-values")
            self.assertEqual(word, "BROKEN")
            self.assertRegex(remark, f"^{failure}{reasons}")

    def test_a_question_mark_is_a_finding_and_no_failure(self):
        for account, remark in [
            (Account(), "the parameter and its variable are unchanged"),
            (ShowingQuestionMarks(), "FINDING: the parameter is 'M?ller'"),
            (
                KeepingQuestionMarks(),
                "FINDING: the parameter is 'M?ller', the variable after UsePreviousValue is 'M?ller'",
            ),
        ]:
            self.assertEqual(verdicts(account, "non-ascii-value"), [("holds", remark)])

    def test_the_probes_stack_is_deleted(self):
        client = Mock()
        client.describe_stacks.return_value = {"Stacks": [{"StackStatus": "UPDATE_COMPLETE"}]}
        cloud = Cloud(Mock(region_name="eu-west-1", client=Mock(return_value=client)))
        stack.DELETIONS["stack of the updates"](cloud, "name")
        client.delete_stack.assert_called_once_with(StackName=stack.updated_name("name"))
