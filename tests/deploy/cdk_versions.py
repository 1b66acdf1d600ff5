"""Runs deploy/cdk/app.ts against the packed library, with the oldest and the newest version of the CDK: `make cdk`."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from stack import ROOT

LIBRARY = ROOT / "deploy/cdk"
PACKAGE = json.loads((LIBRARY / "package.json").read_bytes())
OLDEST = PACKAGE["peerDependencies"]["aws-cdk-lib"].removeprefix("^")
NEWEST = PACKAGE["devDependencies"]["aws-cdk-lib"]

WITHOUT_ACKNOWLEDGEMENTS = "aws_cdk_lib_1.Validations.prototype.acknowledge = () => {};"
BAD_ARN_IN_THE_PARENT = 'handler.role.addManagedPolicy({ managedPolicyArn: "bad" });'
BAD_ARN_IN_THE_READER = 'source.reader.template.getResource("TickRole").managedPolicyArns = ["bad"];'
PASSWORD_IN_THE_PARENT = 'new aws_cdk_lib_1.CfnParameter(stack, "DatabasePassword");'
OTHER_READERS = """
const { Leasehold } = require("leasehold-cdk");
const stage = new aws_cdk_lib_1.Stage(stack.node.root, "Live");
for (const region of ["eu-west-1", "cn-north-1"]) {
  const other = new aws_cdk_lib_1.Stack(stage, region, { env: { account: "111122223333", region } });
  const files = { templateFile: "../../template.yaml", code: stack.node.getContext("code") };
  new Leasehold(other, "Reader", { ...files, streamName: "orders", handlerSetting: "count" });
  aws_cdk_lib_1.Tags.of(other).add("team", "orders");
}
"""


def npm(folder, *arguments):
    subprocess.run(["npm", *arguments, "--loglevel=error"], cwd=folder, check=True, stdout=subprocess.PIPE, timeout=900)


class AppTest(unittest.TestCase):
    """An app that has installed the packed library beside one version of the CDK."""

    version = None
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        root = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, root)
        # The app expects the template two folders up.
        shutil.copy(ROOT / "template.yaml", root)
        cls.folder = root / "deploy/app"
        cls.folder.mkdir(parents=True)
        (cls.folder / "package.json").write_text("{}")
        (cls.folder / "function.zip").touch()

        npm(LIBRARY, "pack", "--pack-destination", root)
        constructs = f"constructs@{PACKAGE['devDependencies']['constructs']}"
        packages = [f"aws-cdk-lib@{cls.version}", constructs, *root.glob("*.tgz")]
        npm(cls.folder, "install", "--no-audit", "--no-fund", *packages)
        cls.app = (LIBRARY / "dist/app.js").read_text().replace('"./event-source"', '"leasehold-cdk"')

    def synthesize(self, before="", after="", status=0):
        """Runs the app with the flags that `cdk init` writes. Returns its standard error, and its templates by name."""
        first_statement = "const stack ="
        (self.folder / "app.js").write_text(self.app.replace(first_statement, before + first_statement) + after)
        flags = json.loads((self.folder / "node_modules/aws-cdk-lib/recommended-feature-flags.json").read_bytes())
        out = Path(tempfile.mkdtemp(dir=self.folder))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CDK_")}
        environment |= {"CDK_OUTDIR": str(out), "CDK_CONTEXT_JSON": json.dumps(flags | {"code": "function.zip"})}
        command = ["node", "app.js"]
        done = subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=900, check=False
        )
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr, {path.name: path.read_text() for path in out.glob("**/*.template.json")}


class OldestVersion(AppTest):
    version = OLDEST

    def setUp(self):
        # This version of the CDK is older than the runtime of the example's handler, which the library does not use.
        self.app = self.app.replace("PYTHON_3_14", "PYTHON_3_13")

    def test_the_example_is_synthesized(self):
        errors, templates = self.synthesize()
        self.assertEqual((errors, len(templates)), ("", 2))


class NewestVersion(AppTest):
    version = NEWEST

    def test_the_example_has_no_finding(self):
        errors, templates = self.synthesize()
        self.assertEqual((errors, len(templates)), ("", 2))

    def test_tagged_readers_in_a_stage_have_no_finding(self):
        errors, templates = self.synthesize(after=OTHER_READERS)
        self.assertEqual((errors, len(templates)), ("", 6))

    def test_acknowledgements_change_no_template(self):
        errors, unacknowledged = self.synthesize(before=WITHOUT_ACKNOWLEDGEMENTS, status=1)
        self.assertIn("ERROR ManagedPolicyArns", errors)
        self.assertEqual(self.synthesize()[1], unacknowledged)

    def test_a_users_bad_arn_is_refused(self):
        for mistake in BAD_ARN_IN_THE_PARENT, BAD_ARN_IN_THE_READER:
            with self.subTest(mistake):
                errors, _ = self.synthesize(after=mistake, status=1)
                self.assertRegex(errors, r"ERROR ManagedPolicyArns.*'bad' does not match")

    def test_a_users_own_warning_is_shown(self):
        errors, _ = self.synthesize(after=PASSWORD_IN_THE_PARENT)
        self.assertRegex(errors, r"(?s)DatabasePassword.*W2509")
