"""The probe of the change set that `cdk deploy` creates."""

import json
from typing import Any

from ..cloud import expect
from ..scenario import Scenario
from ..stack import nested_name, packaged_template
from .common import probe


def parent_template(url: str) -> dict[str, Any]:
    """As the CDK writes it: the nested stack's parameters come from resources that do not exist yet."""
    parameters = {
        "StreamName": {"Ref": "Stream"},
        "StreamArn": {"Fn::GetAtt": ["Stream", "Arn"]},
        "TargetFunctionName": {"Fn::Join": [":", [{"Ref": "Stream"}, "live"]]},
        "TargetTimeoutMs": "5000",
        "OnFailure": {"Fn::GetAtt": ["Queue", "Arn"]},
        "MaximumRetryAttempts": "3",
    }
    resources = {
        "Stream": {"Type": "AWS::Kinesis::Stream", "Properties": {"ShardCount": 1}},
        "Queue": {"Type": "AWS::SQS::Queue"},
        "Reader": {"Type": "AWS::CloudFormation::Stack", "Properties": {"TemplateURL": url, "Parameters": parameters}},
    }
    return {"Resources": resources}


def nested_change_set(test: Scenario) -> None:
    """The change set is never executed, so its stack has no resources."""
    cloud, cloudformation = test.cloud, test.cloud.client("cloudformation")
    cloud.client("s3").put_object(Bucket=test.name, Key="nested.json", Body=json.dumps(packaged_template(test.name)))
    change_set = cloudformation.create_change_set(
        StackName=nested_name(test.name),
        ChangeSetName="probe",
        ChangeSetType="CREATE",
        IncludeNestedStacks=True,
        Capabilities=["CAPABILITY_IAM", "CAPABILITY_AUTO_EXPAND"],
        TemplateBody=json.dumps(parent_template(f"https://{test.name}.s3.{cloud.domain}/nested.json")),
    )["Id"]

    def settled() -> dict[str, Any] | None:
        found: dict[str, Any] = cloudformation.describe_change_set(ChangeSetName=change_set)
        return None if found["Status"] in ("CREATE_PENDING", "CREATE_IN_PROGRESS") else found

    try:
        found = cloud.until("the nested change set", settled, every=5)
        expect(found["Status"] == "CREATE_COMPLETE", f"the change set failed: {found.get('StatusReason')}")
    finally:
        cloudformation.delete_change_set(ChangeSetName=change_set)


# Not as a decorator: `probe` has no annotations, and would erase its own.
probe(nested_change_set)
