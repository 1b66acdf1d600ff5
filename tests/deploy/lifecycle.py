"""The stack's creation, updates and deletion on the emulator's CloudFormation: `make template-lifecycle`."""

import contextlib
import copy
import json
import logging
import os
import re
import unittest
from pathlib import Path

from botocore.exceptions import WaiterError
from cfnlint.schema import PROVIDER_SCHEMA_MANAGER
from samtranslator.parser.parser import Parser
from samtranslator.translator.translator import Translator

import emulator
import runs
from emulator.instance import Emulator
from local_aws import SESSION
from stack import ACCOUNT, ALL_CHANGED, CHANGES, OF_A_TABLE, REGION, STACK_UUID, Stack
from test_project import CHECKLIST, project_stack

BASIC_POLICY = {"AWSLambdaBasicExecutionRole": "arn:aws:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"}
# A stack whose runs the test starts itself.
UNSCHEDULED = {"ScheduleState": "DISABLED", "StartAt": "trim_horizon", "TargetFunctionName": "orders-handler"}

logging.getLogger("samtranslator").setLevel(logging.ERROR)


def with_code(template):
    template = copy.deepcopy(template)
    template["Resources"]["Function"]["Properties"]["CodeUri"] = "s3://artifacts/function.zip"
    return template


def translated(template, parameters):
    """What SAM makes of a template."""
    return Translator(BASIC_POLICY, Parser(), boto_session=SESSION).translate(with_code(template), dict(parameters))


def replaced(before, after):
    """The resources that an update removes or replaces, by CloudFormation's own schemas."""
    old, new = (translated(stack.template, stack.parameters)["Resources"] for stack in (before, after))
    for key, resource in old.items():
        if "Condition" in resource and not before.holds(resource["Condition"]):
            continue
        if new.get(key, {}).get("Type") != resource["Type"] or ("Condition" in new[key] and not after.holds(new[key]["Condition"])):
            yield key
            continue
        schema = PROVIDER_SCHEMA_MANAGER.get_resource_schema(REGION, resource["Type"]).schema
        for path in schema.get("createOnlyProperties", []) + schema.get("conditionalCreateOnlyProperties", []):
            name = path.split("/")[2]
            if before.resolve(resource["Properties"].get(name)) != after.resolve(new[key]["Properties"].get(name)):
                yield f"{key}.{name}"


def to_emulator(text):
    return text.replace(ACCOUNT, emulator.ACCOUNT).replace(REGION, emulator.REGION)


def from_emulator(node):
    """`node` with the account, the region and the consumers' ARNs that `Stack` gives."""
    text = json.dumps(node).replace(emulator.ACCOUNT, ACCOUNT).replace(emulator.REGION, REGION)
    return json.loads(re.sub(r"leasehold-[0-9a-f-]{36}(-\d):\d+", rf"leasehold-{STACK_UUID}\1:1769846400", text))


class Replacements(unittest.TestCase):
    maxDiff = None

    def test_a_new_name_replaces_the_log_group(self):
        self.assertIn("FunctionLogs.LogGroupName", replaced(Stack(), Stack("renamed")))

    def test_a_change_of_the_source_replaces_nothing(self):
        self.assertEqual(list(replaced(Stack(), Stack(**OF_A_TABLE))), [])

    def test_a_projects_step_to_production_replaces_nothing(self):
        self.assertEqual(list(replaced(project_stack(), project_stack(**CHECKLIST))), [])


class OnTheEmulator(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        resources = contextlib.ExitStack()
        self.addCleanup(resources.close)
        self.aws = resources.enter_context(Emulator.start(Path(os.environ["BINARIES"]), "lifecycle"))
        self.cloudformation, self.functions, self.s3 = map(self.aws.client, ("cloudformation", "lambda", "s3"))
        code = (self.aws.folder / "function.zip").read_bytes()
        self.s3.create_bucket(Bucket="artifacts", CreateBucketConfiguration={"LocationConstraint": emulator.REGION})
        self.s3.put_object(Bucket="artifacts", Key="function.zip", Body=code)
        self.functions.publish_layer_version(LayerName="collector", Content={"ZipFile": code})
        self.aws.client("secretsmanager").create_secret(Name="otlp/headers", SecretString="name=value")
        for name in "boundary", "handler":
            self.aws.client("iam").create_policy(PolicyName=name, PolicyDocument=json.dumps(
                {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}))
        runs.prepare(self.aws)
        self.aws.client("kinesis").create_stream(StreamName="refunds", ShardCount=1)

    def finish(self, verb, name):
        """Waits until the operation has ended. A failure quotes the stack's events."""
        try:
            self.cloudformation.get_waiter(f"stack_{verb}_complete").wait(StackName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 180})
        except WaiterError:
            events = self.cloudformation.describe_stack_events(StackName=name)["StackEvents"]
            self.fail([event.get("ResourceStatusReason") for event in events if "FAILED" in event["ResourceStatus"]])

    def apply(self, verb, stack):
        """Creates or updates a stack, and returns its outputs."""
        self.s3.put_object(Bucket="artifacts", Key="template.json", Body=json.dumps(with_code(stack.template)))
        getattr(self.cloudformation, f"{verb}_stack")(
            StackName=stack.name,
            TemplateURL=f"{self.aws.endpoint}/artifacts/template.json",
            Parameters=[{"ParameterKey": key, "ParameterValue": to_emulator(value)} for key, value in stack.parameters.items()],
            Capabilities=["CAPABILITY_IAM", "CAPABILITY_AUTO_EXPAND"],
        )
        self.finish(verb, stack.name)
        return self.aws.outputs(stack.name)

    def environment(self, outputs):
        function = self.functions.get_function_configuration(FunctionName=outputs["FunctionName"])
        return from_emulator(function["Environment"]["Variables"])

    def physical_ids(self, stack):
        found = self.cloudformation.list_stack_resources(StackName=stack.name)["StackResourceSummaries"]
        return {resource["LogicalResourceId"]: resource["PhysicalResourceId"] for resource in found}

    def assert_delivers(self, outputs, payloads):
        self.assertCountEqual(runs.catch_up(self.aws, outputs["FunctionName"]), payloads)


class Lifecycle(OnTheEmulator):
    def test_a_new_stack_goes_on_at_the_positions_of_a_deleted_one(self):
        first = self.apply("create", Stack(**UNSCHEDULED))
        self.assert_delivers(first, runs.put_records(self.aws, "before"))

        self.cloudformation.delete_stack(StackName="live")
        self.finish("delete", "live")
        self.assertEqual([function["FunctionName"] for function in self.functions.list_functions()["Functions"]], ["orders-handler"])
        after = runs.put_records(self.aws, "after")

        second = self.apply("create", Stack(**UNSCHEDULED, ExistingLeaseTable=first["LeaseTableName"]))
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [first["LeaseTableName"]])
        self.assert_delivers(second, after)

    def test_two_projects_from_the_rust_template_deploy_side_by_side(self):
        projects = [project_stack(name, ScheduleState="DISABLED") for name in ("orders", "refunds")]
        self.assertEqual([self.apply("create", project)["FunctionName"] for project in projects], ["orders", "refunds"])
        first, second = map(self.physical_ids, projects)
        self.assertEqual(set(first.values()) & set(second.values()), set())

    def test_each_parameter_can_be_updated_and_the_table_stays(self):
        table = self.apply("create", stack := Stack())["LeaseTableName"]
        for change in CHANGES:
            with self.subTest(change):
                outputs = self.apply("update", stack := Stack(**stack.parameters | change))
                used = {"LEASEHOLD_TABLE": stack.parameters["ExistingLeaseTable"] or table}
                if stack.parameters["OtelHeadersSecret"]:
                    used["OTEL_EXPORTER_OTLP_HEADERS"] = "name=value"
                self.assertEqual(self.environment(outputs), stack.environment | used)
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [table])

    def test_the_emulator_resolves_role_and_dashboard_as_the_other_tests_do(self):
        bucket = {"OnFailure": "arn:aws:s3:::failed", "ExistingLeaseTable": "old"}
        for stack in Stack("all", **ALL_CHANGED), Stack("three", StreamName="a,b,c", **bucket), Stack("table", **OF_A_TABLE | bucket):
            self.apply("create", stack)
            names = self.physical_ids(stack)
            self.assertLessEqual(stack.resources.keys(), names.keys())

            policy = self.aws.client("iam").get_role_policy(RoleName=names["FunctionRole"], PolicyName="run")["PolicyDocument"]
            for found, expected in zip(from_emulator(policy["Statement"]), stack.statements, strict=True):
                if expected["Sid"] not in ("WriteLogs", "ReportFailedTicks"):  # These have generated names.
                    self.assertEqual(found, expected)

            body = from_emulator(self.aws.client("cloudwatch").get_dashboard(DashboardName=names["Dashboard"])["DashboardBody"])
            ours = stack.resources["Dashboard"]["DashboardBody"]
            self.assertEqual(*([line for line in text.splitlines() if '"leasehold"' in line] for text in (body, ours)))
