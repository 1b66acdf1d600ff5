"""The probes of an update that keeps the deployed template, as `leasehold set` makes it.

They have a small stack of their own, because an update of the test's stack would undo the changes of the scenario.
"""

import functools
import json
import re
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
QUOTED_REASONS = 5
BEYOND_ASCII = "Müller"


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
        "Runtime": "python3.14",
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

        try:
            found = self.test.cloud.until(f"the stack {self.name}", settled, UPDATE_SECONDS, every=2)
            expect(found["StackStatus"] == status, f"the stack is in the state {found['StackStatus']}")
        except Unexpected as error:
            # After a rollback, the stack's own description no longer has the reason.
            raise Unexpected("; ".join([str(error), *self.reasons()[:QUOTED_REASONS]])) from error

    def reasons(self) -> list[str]:
        """The reasons in the events of the latest creation or update. The earliest, which is the cause, is first."""
        reasons = []
        for event in self.cloudformation.describe_stack_events(StackName=self.name)["StackEvents"]:
            resource = event["LogicalResourceId"]
            if resource == self.name and event["ResourceStatus"] in ("CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS"):
                break
            if reason := event.get("ResourceStatusReason"):
                reasons.append(f"{resource}: {reason}")
        return reasons[::-1]

    def parameter(self, name: str) -> str:
        parameters = stack.describe(self.test.cloud, self.name)["Parameters"]
        [value] = (it["ParameterValue"] for it in parameters if it["ParameterKey"] == name)
        return str(value)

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


def previous_values(test: Scenario) -> str:
    """AWS accepts the request and rolls the stack back, whereas an emulator refuses it. `set` reports both."""
    small = small_stack(test)
    try:
        small.update(Ruled="second")
    except (ClientError, Unexpected) as error:
        if RULE not in str(error):
            raise
        equal(small.variables().get("Ruled"), "first")
        if isinstance(error, ClientError):
            return "the request was refused"
        equal(stack.describe(test.cloud, small.name)["StackStatus"], "UPDATE_ROLLBACK_COMPLETE")
        return "the stack was rolled back"
    raise Unexpected("the rule did not see the previous value of the other parameter")


def empty_value(test: Scenario) -> None:
    small = small_stack(test)
    small.update(Optional="")
    equal(small.variables().get("Optional"), None)


def non_ascii_value(test: Scenario) -> str:
    """Reports where CloudFormation turns a character into `?`. Only any other change of the value is a failure."""
    small = small_stack(test)
    small.update(Optional=BEYOND_ASCII)
    seen = {"the parameter": small.parameter("Optional"), "the variable": small.variables().get("Optional", "")}
    small.update(Changed="after a value beyond ASCII")
    seen["the variable after UsePreviousValue"] = small.variables().get("Optional", "")

    changed = {place: value for place, value in seen.items() if value != BEYOND_ASCII}
    findings = ", ".join(f"{place} is {value!a}" for place, value in changed.items())
    # There may be a question mark for each byte.
    expect(all(re.fullmatch(r"M\?+ller", value) for value in changed.values()), findings)
    return f"FINDING: {findings}" if changed else "the parameter and its variable are unchanged"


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
for function in previous_template, previous_values, empty_value, non_ascii_value, last_modified, released_code:
    probe(function)
