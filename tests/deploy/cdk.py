"""Synthesizes the CDK example, and compares the result with the template: `make cdk`."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from stack import ROOT, TEMPLATE, Stack, arn


def long_form(node):
    return {"Fn::GetAtt": node["Fn::GetAtt"].split(".")} if isinstance(node.get("Fn::GetAtt"), str) else node


class Synthesized(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        code, out = Path(folder.name, "code"), Path(folder.name, "out")
        code.mkdir()
        (code / "bootstrap").touch()
        # Without credentials the CDK does not ask AWS which account this is.
        offline = {key: value for key, value in os.environ.items() if not key.startswith("AWS_")} | {
            "AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull, "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true", "CDK_DISABLE_CLI_TELEMETRY": "true", "CDK_DISABLE_VERSION_CHECK": "true"}
        subprocess.run(["npx", "cdk", "synth", "--quiet", "--no-notices", "--no-lookups", "--no-version-reporting",
                        "--context", f"code={code}", "--output", out], cwd=ROOT / "deploy/cdk", env=offline, check=True,
                       timeout=900)
        paths = [out / "Orders.template.json", *out.glob("*.nested.template.json")]
        subprocess.run(["cfn-lint", "--non-zero-exit-code", "error", "--template", *paths], env=offline, check=True,
                       timeout=900)
        cls.parent, cls.nested = (json.loads(path.read_text(), object_hook=long_form) for path in paths)

    def test_the_nested_stack_is_the_template_with_the_code_uploaded(self):
        for section in ("Transform", "Parameters", "Rules", "Mappings", "Conditions", "Outputs"):
            self.assertEqual(self.nested[section], TEMPLATE[section])
        self.assertCountEqual(self.nested["Resources"], TEMPLATE["Resources"])
        function = self.nested["Resources"]["Function"]["Properties"]
        self.assertCountEqual(function["CodeUri"], ["Bucket", "Key"])
        function["CodeUri"] = "."
        for key, resource in TEMPLATE["Resources"].items():
            with self.subTest(key):
                self.assertEqual(self.nested["Resources"][key] | {"Metadata": None}, resource | {"Metadata": None})

    def test_values_and_references_arrive_as_parameters(self):
        [given] = (resource["Properties"]["Parameters"] for resource in self.parent["Resources"].values()
                   if resource["Type"] == "AWS::CloudFormation::Stack")
        self.assertIn(given["StreamName"]["Ref"], self.parent["Resources"])
        known = {"StreamName": "orders", "StreamArn": arn("kinesis", "stream/orders"), "TargetFunctionName": "handle",
                 "OnFailure": arn("sqs", "failed"), "AlarmTopicArn": arn("sns", "alarms")}
        self.assertCountEqual([key for key, value in given.items() if not isinstance(value, str)], known)
        self.assertEqual(Stack(**given | known).environment["LEASEHOLD_TARGET_TIMEOUT_MS"], "10000")

    def test_the_library(self):
        subprocess.run(["node", "--test", "dist/library.test.js"], cwd=ROOT / "deploy/cdk", check=True, timeout=900)

    def test_the_readmes_first_example_has_the_props_of_the_synthesized_one(self):
        shown, example = ((ROOT / "deploy/cdk" / name).read_text() for name in ("README.md", "app.ts"))
        props = shown.partition("StartingPosition.TRIM_HORIZON,\n")[2].partition("});")[0]
        self.assertIn("alarmTopic", props)
        self.assertIn(props, example)

    def test_the_readmes_outputs_name_the_reader_and_its_stack(self):
        shown, example = ((ROOT / "deploy/cdk" / name).read_text().splitlines() for name in ("README.md", "app.ts"))
        self.assertEqual([line for line in shown if "CfnOutput" in line], example[-2:])
        [nested] = (key for key, it in self.parent["Resources"].items() if it["Type"] == "AWS::CloudFormation::Stack")
        outputs = self.parent["Outputs"]
        self.assertEqual(outputs["ReaderFunction"]["Value"], {"Fn::GetAtt": [nested, "Outputs.FunctionName"]})
        self.assertEqual(outputs["ReaderStack"]["Value"], {"Fn::Select": [1, {"Fn::Split": ["/", {"Ref": nested}]}]})
