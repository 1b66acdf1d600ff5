"""The probes of an update that keeps the deployed template, as `leasehold set` makes it.

They have a small stack of their own, because an update of the test's stack would undo the changes of the scenario.
"""

import functools
import json
from datetime import datetime
from typing import Any

from botocore.exceptions import ClientError

from .. import stack
from ..cloud import Unexpected, expect
from ..scenario import Scenario
from .common import equal, probe

CAPABILITIES = ["CAPABILITY_IAM", "CAPABILITY_NAMED_IAM", "CAPABILITY_AUTO_EXPAND"]
TAGS = [{"Key": "probe", "Value": "stays"}]
# No first value is the parameter's default, so that a return to the default shows.
FIRST_VALUES = {"Changed": "first", "Kept": "first", "Optional": "first", "Ruled": "first"}
RULE = "Ruled cannot be second while Kept is first"
UPDATE_SECONDS = 600


def template(role: str, code: dict[str, str]) -> dict[str, Any]:
    """A function that is never invoked. Each parameter is one of its variables, unless it is empty."""
    parameters = {name: {"Type": "String", "Default": "default"} for name in FIRST_VALUES}
    is_set = {f"Has{name}": {"Fn::Not": [{"Fn::Equals": [{"Ref": name}, ""]}]} for name in FIRST_VALUES}
    variables = {name: {"Fn::If": [f"Has{name}", {"Ref": name}, {"Ref": "AWS::NoValue"}]} for name in FIRST_VALUES}
    rule = {
        "RuleCondition": {"Fn::Equals": [{"Ref": "Kept"}, "first"]},
        "Assertions": [
            {"Assert": {"Fn::Not": [{"Fn::Equals": [{"Ref": "Ruled"}, "second"]}]}, "AssertDescription": RULE}
        ],
    }
    function = {
        "FunctionName": {"Ref": "AWS::StackName"},
        "Runtime": "python3.13",
        "Handler": "app.handler",
        "Role": role,
        "CodeUri": f"s3://{code['S3Bucket']}/{code['S3Key']}",
        "Environment": {"Variables": variables},
    }
    return {
        "Transform": "AWS::Serverless-2016-10-31",
        "Parameters": parameters,
        "Rules": {"OfTwoParameters": rule},
        "Conditions": is_set,
        "Resources": {"Function": {"Type": "AWS::Serverless::Function", "Properties": function}},
    }


class SmallStack:
    """The stack and its function have the same name."""

    def __init__(self, test: Scenario) -> None:
        self.test = test
        self.name = stack.updated_name(test.name)
        self.cloudformation = test.cloud.client("cloudformation")
        self.functions = test.cloud.client("lambda")
        self.cloudformation.create_stack(
            StackName=self.name,
            TemplateBody=json.dumps(template(test.outputs["FunctionRoleArn"], self.upload("deployed"))),
            Parameters=[{"ParameterKey": name, "ParameterValue": value} for name, value in FIRST_VALUES.items()],
            Capabilities=CAPABILITIES,
            Tags=TAGS,
        )
        self.wait_for("CREATE_COMPLETE")

    def upload(self, label: str) -> dict[str, str]:
        files = {"app.py": f"def handler(event, context):\n    return {label!r}\n"}
        code: dict[str, str] = stack.upload(self.test.cloud, self.test.name, f"{label}.zip", files)
        return code

    def update(self, **changes: str) -> None:
        """Sends the request of `leasehold set`, and waits until the update has succeeded."""
        parameters = [
            {
                "ParameterKey": name,
                **({"ParameterValue": changes[name]} if name in changes else {"UsePreviousValue": True}),
            }
            for name in FIRST_VALUES
        ]
        self.cloudformation.update_stack(
            StackName=self.name, UsePreviousTemplate=True, Parameters=parameters, Capabilities=CAPABILITIES
        )
        self.wait_for("UPDATE_COMPLETE")

    def wait_for(self, status: str) -> None:
        def settled() -> dict[str, Any] | None:
            found: dict[str, Any] = stack.describe(self.test.cloud, self.name)
            return None if found["StackStatus"].endswith("_IN_PROGRESS") else found

        found = self.test.cloud.until(f"the stack {self.name}", settled, UPDATE_SECONDS, every=2)
        expect(found["StackStatus"] == status, f"{found['StackStatus']}: {found.get('StackStatusReason')}")

    def function(self) -> dict[str, Any]:
        found: dict[str, Any] = self.functions.get_function_configuration(FunctionName=self.name)
        return found

    def variables(self) -> dict[str, str]:
        found: dict[str, str] = self.function()["Environment"]["Variables"]
        return found


@functools.cache
def small_stack(test: Scenario) -> SmallStack:
    """The first probe that needs the stack creates it."""
    return SmallStack(test)


def previous_template(test: Scenario) -> None:
    small = small_stack(test)
    small.update(Changed="with two words")
    equal((small.variables().get("Changed"), small.variables().get("Kept")), ("with two words", "first"))
    equal(stack.describe(test.cloud, small.name).get("Tags"), TAGS)


def previous_values(test: Scenario) -> None:
    try:
        small_stack(test).update(Ruled="second")
    except ClientError as error:
        if RULE not in str(error):
            raise
    else:
        raise Unexpected("the rule did not see the previous value of the other parameter")


def empty_value(test: Scenario) -> None:
    small = small_stack(test)
    small.update(Optional="")
    equal(small.variables().get("Optional"), None)


def last_modified(test: Scenario) -> str:
    def modified_at() -> datetime:
        return datetime.strptime(small.function()["LastModified"], "%Y-%m-%dT%H:%M:%S.%f%z")

    small = small_stack(test)
    before = modified_at()
    small.update(Changed="later")
    after = modified_at()
    expect(after > before, f"LastModified went from {before} to {after}")
    return f"advanced by {(after - before).total_seconds():.0f} s"


def released_code(test: Scenario) -> None:
    small = small_stack(test)
    deployed = small.function()["CodeSha256"]
    small.functions.update_function_code(FunctionName=small.name, **small.upload("released"))
    small.functions.get_waiter("function_updated_v2").wait(FunctionName=small.name)
    released = small.function()["CodeSha256"]
    expect(released != deployed, "UpdateFunctionCode did not change the code")

    small.update(Changed="after a release")
    expect(small.function()["CodeSha256"] == released, "the update has replaced the released code")


# Not as decorators: `probe` has no annotations, and would erase their own.
for function in previous_template, previous_values, empty_value, last_modified, released_code:
    probe(function)
