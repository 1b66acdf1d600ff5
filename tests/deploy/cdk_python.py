"""Synthesizes examples/nested-cdk as a bundle has it: `make cdk`. $CDK_PACKAGES is a folder with aws-cdk-lib."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import yaml

from dist import bundle
from dist.binaries import Binary
from stack import ROOT, Loader, Stack, arn
from test_lint import findings

BUNDLED = {
    "template.yaml": bundle.template(Binary(b"", "aarch64", "linux")),
    "function.zip": bundle.zip_archive({"bootstrap": b""}),
}
STAGE_WITHOUT_AN_ACCOUNT = """
from aws_cdk import App, Stack, Stage
from reader import add_reader

app = App()
add_reader(Stack(Stage(app, "Live"), "Orders"), "Reader", {"StreamName": "orders", "HandlerSetting": "count"})
app.synth()
"""


class PythonExample(unittest.TestCase):
    def setUp(self):
        folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, folder)
        bundle.write(folder, bundle.from_checkout(*bundle.EXAMPLES))
        self.project = folder / "examples/nested-cdk"
        bundle.write(self.project / "leasehold", BUNDLED)

    def synthesize(self, *arguments, status=0):
        """Runs the app as the CDK's command line does, and returns its standard error."""
        packages = os.environ["CDK_PACKAGES"]
        own = {"PYTHONPATH": packages, "JSII_RUNTIME_PACKAGE_CACHE_ROOT": f"{packages}/cache", "CDK_OUTDIR": "cdk.out"}
        command = [sys.executable, *arguments]
        done = subprocess.run(
            command, cwd=self.project, env=os.environ | own, capture_output=True, text=True, timeout=900, check=False
        )
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def uploads(self, stack):
        """The content of each file that a deployment of the stack uploads, by its bucket and key."""
        [manifest] = self.project.glob(f"cdk.out/**/{stack}*.assets.json")
        return {
            (place["bucketName"], place["objectKey"]): (manifest.parent / asset["source"]["path"]).read_bytes()
            for asset in json.loads(manifest.read_bytes())["files"].values()
            for place in asset["destinations"].values()
        }

    def reader(self, stack):
        [path] = self.project.glob(f"cdk.out/**/{stack}*.template.json")
        resources = json.loads(path.read_bytes())["Resources"].values()
        [reader] = [it["Properties"] for it in resources if it["Type"] == "AWS::CloudFormation::Stack"]
        return reader

    def code_location(self, stack):
        """The nested template's CodeUri, which must be its only difference from the bundle's."""
        url = json.dumps(self.reader(stack)["TemplateURL"])
        [text] = [content for (bucket, key), content in self.uploads(stack).items() if f"/{bucket}/{key}" in url]
        self.assertEqual(findings(text.decode()), [])

        template = yaml.load(text, Loader)
        function = template["Resources"]["Function"]["Properties"]
        location = function["CodeUri"]
        function["CodeUri"] = "function.zip"
        self.assertEqual(template, yaml.load(BUNDLED["template.yaml"], Loader))
        return location

    def test_each_account_gets_the_code_from_its_own_bucket(self):
        self.synthesize("app.py")
        for stack, account in ("Development", "111122223333"), ("Production", "444455556666"):
            with self.subTest(stack):
                code = self.code_location(stack)
                self.assertIn(account, code["Bucket"])
                self.assertEqual(self.uploads(stack)[code["Bucket"], code["Key"]], BUNDLED["function.zip"])

                given = self.reader(stack)["Parameters"]
                references = {"StreamName": "orders", "HandlerSetting": f"lambda:{arn('lambda', 'function:handle')}"}
                self.assertCountEqual([name for name in given if not isinstance(given[name], str)], references)
                Stack(**given | references, TargetFunctionName="")

    def test_an_output_names_the_nested_stack(self):
        self.synthesize("app.py")
        parent = json.loads((self.project / "cdk.out/Production.template.json").read_bytes())
        [nested] = [key for key, it in parent["Resources"].items() if it["Type"] == "AWS::CloudFormation::Stack"]
        name_in_arn = {"Fn::Select": [1, {"Fn::Split": ["/", {"Ref": nested}]}]}
        self.assertEqual(parent["Outputs"]["ReaderStack"]["Value"], name_in_arn)

    def test_a_stage_without_an_account_finds_its_bucket_at_deployment(self):
        self.synthesize("-c", STAGE_WITHOUT_AN_ACCOUNT)
        code = self.code_location("LiveOrders")
        self.assertEqual(self.uploads("LiveOrders")[code["Bucket"]["Fn::Sub"], code["Key"]], BUNDLED["function.zip"])

    def test_a_checkouts_template_is_refused(self):
        shutil.copy(ROOT / "template.yaml", self.project / "leasehold")
        self.assertIn("copy it from a bundle", self.synthesize("app.py", status=1).splitlines()[-1])
