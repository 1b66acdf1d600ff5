"""The transformed template on moto's CloudFormation: `make template-lifecycle`.

What moto cannot do is listed in docs/internals/testing.md, under "The template".
"""

import copy
import json
import logging
import re
import unittest
import warnings
import zipfile
from io import BytesIO

from moto.iam.models import iam_backends
from samtranslator.parser.parser import Parser
from samtranslator.translator.translator import Translator

from local_aws import SESSION, LocalAws
from stack import ACCOUNT, ALL_CHANGED, CHANGES, TEMPLATE, Stack

NOT_IN_MOTO = {
    "AWS::CloudWatch::Alarm",
    "AWS::Lambda::EventInvokeConfig",
    "AWS::Logs::MetricFilter",
    "AWS::Scheduler::Schedule",
}


def transformed(stack):
    """What SAM makes of the template."""
    template = copy.deepcopy(TEMPLATE)
    template["Resources"]["Function"]["Properties"]["CodeUri"] = "s3://artifacts/function.zip"
    template = Translator({}, Parser(), boto_session=SESSION).translate(template, dict(stack.parameters))
    # moto skips the alarms, and then fails on the dashboard's references to them.
    return re.sub(r"\$\{(\w+Alarm)\.Arn\}", lambda alarm: f"arn:{stack.name}-{alarm[1]}", json.dumps(template))


def without_no_value(node):
    """moto leaves AWS::NoValue in lists, as None."""
    if isinstance(node, dict):
        return {key: without_no_value(value) for key, value in node.items()}
    return [without_no_value(value) for value in node if value is not None] if isinstance(node, list) else node


class Lifecycle(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        for chatty in "moto", "samtranslator":
            logging.getLogger(chatty).setLevel(logging.ERROR)
        warnings.filterwarnings("ignore", "Tried to parse")
        self.aws = LocalAws(self)
        self.cloudformation, self.functions = self.aws.client("cloudformation"), self.aws.client("lambda")
        # moto runs no code: LocalAws.invoke does, with the environment that moto has stored.
        with zipfile.ZipFile(archive := BytesIO(), "w") as code:
            code.writestr("bootstrap", "")
        self.aws.client("s3").create_bucket(Bucket="artifacts")
        self.aws.client("s3").put_object(Bucket="artifacts", Key="function.zip", Body=archive.getvalue())

    def apply(self, verb, stack):
        """Creates or updates a stack, and returns its outputs."""
        getattr(self.cloudformation, f"{verb}_stack")(
            StackName=stack.name,
            TemplateBody=transformed(stack),
            Parameters=[{"ParameterKey": key, "ParameterValue": value} for key, value in stack.parameters.items()],
            Capabilities=["CAPABILITY_IAM"],
        )
        [found] = self.cloudformation.describe_stacks(StackName=stack.name)["Stacks"]
        self.assertEqual(found["StackStatus"], f"{verb.upper()}_COMPLETE")
        return {output["OutputKey"]: output.get("OutputValue") for output in found["Outputs"]}

    def environment(self, outputs):
        function = self.functions.get_function_configuration(FunctionName=outputs["FunctionName"])
        return {key: str(value) for key, value in function["Environment"]["Variables"].items()}

    def test_a_new_stack_goes_on_at_the_positions_of_a_deleted_one(self):
        before, after = ([f"{when}-{number}" for number in range(50)] for when in ("before", "after"))
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=2)
        self.aws.put("orders", before)
        first = self.apply("create", Stack(StartAt="trim_horizon"))
        self.assertCountEqual(self.aws.invoke(self.environment(first)).handled, before)

        self.cloudformation.delete_stack(StackName="live")
        self.assertEqual(self.functions.list_functions()["Functions"], [])
        self.aws.put("orders", after)

        second = self.apply("create", Stack(StartAt="trim_horizon", ExistingLeaseTable=first["LeaseTableName"]))
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [first["LeaseTableName"]])
        self.assertCountEqual(self.aws.invoke(self.environment(second)).handled, after)

    def test_each_parameter_can_be_updated_and_the_table_stays(self):
        table = self.apply("create", stack := Stack())["LeaseTableName"]
        for change in CHANGES:
            with self.subTest(change):
                outputs = self.apply("update", stack := Stack(**stack.parameters | change))
                used = {"LEASEHOLD_TABLE": stack.parameters["ExistingLeaseTable"] or table}
                self.assertEqual(self.environment(outputs), stack.environment | used)
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [table])

    def test_moto_resolves_role_and_dashboard_as_the_other_tests_do(self):
        bucket = {"OnFailure": "arn:aws:s3:::failed", "ExistingLeaseTable": "old"}
        for stack in Stack("all", **ALL_CHANGED), Stack("three", StreamName="a,b,c", **bucket):
            outputs = self.apply("create", stack)
            created = self.cloudformation.list_stack_resources(StackName=stack.name)["StackResourceSummaries"]
            names = {resource["LogicalResourceId"]: resource["PhysicalResourceId"] for resource in created}
            skipped = {TEMPLATE["Resources"][key]["Type"] for key in stack.resources.keys() - names.keys()}
            self.assertLessEqual(skipped, NOT_IN_MOTO)

            # moto's API does not return this policy as JSON.
            role = iam_backends[ACCOUNT]["aws"].get_role_by_arn(outputs["FunctionRoleArn"])
            statements = without_no_value(role.policies["run"]["Statement"])
            for found, expected in zip(statements, stack.statements, strict=True):
                if expected["Sid"] not in ("WriteLogs", "SetFailedTicksAside"):  # These have generated names.
                    self.assertEqual(found, expected)

            body = self.aws.client("cloudwatch").get_dashboard(DashboardName=names["Dashboard"])["DashboardBody"]
            ours = stack.resources["Dashboard"]["DashboardBody"]
            self.assertEqual(*([line for line in text.splitlines() if '"leasehold"' in line] for text in (body, ours)))
