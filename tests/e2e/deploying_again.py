"""A second deployment changes only what the user asked for. SAM and cargo-lambda are real, and the compiler is not.

These tests call SAM many times, so they run weekly: `make e2e E2E=deploying_again`.
"""

import json
import os
import re

import production
import release
import runs
from emulator import ROOT, manual
from tutorial import Tutorial
from upgrade_template import PROJECT, rendered

READER = "orders-reader"
# A stack's name cannot have the package's underscore.
PACKAGE = "order_counts"
STACK = "order-counts"
# The tests start each run themselves.
UNSCHEDULED = "ScheduleState=DISABLED StartAt=trim_horizon"
NO_CHANGES = "No changes to deploy"
TRIAL_WARNING = "without reaching a handler"
GIT = f"GIT_CONFIG_GLOBAL={os.devnull} GIT_CONFIG_NOSYSTEM=1 git -c user.name=test -c user.email=test@example.com"


def command(page, text):
    """The page's only command that contains the text."""
    [found] = [line for line in manual.block_with(page, text) if text in line]
    return found


FIRST_DEPLOYMENT = command("docs/deploy.md", "StartAt=latest").replace("StartAt=latest", UNSCHEDULED)
NEW_CODE = command("docs/deploy.md", 'CAPABILITY_IAM --parameter-overrides ""')
# SAM fails if a deployment changes nothing.
CHANGE = NEW_CODE.replace('""', "BatchSize=500")
UPGRADE = command("docs/upgrading.md", f"--stack-name {READER}")


class Deployments(Tutorial):
    maxDiff = None

    def parameters(self, stack):
        [described] = self.aws.client("cloudformation").describe_stacks(StackName=stack)["Stacks"]
        return {parameter["ParameterKey"]: parameter["ParameterValue"] for parameter in described["Parameters"]}

    def function(self, stack):
        name = self.aws.outputs(stack)["FunctionName"]
        return self.aws.client("lambda").get_function_configuration(FunctionName=name)

    def assert_a_clone_needs_a_build(self, stack):
        """A clone differs from this folder by what git ignores."""
        self.aws.step("deploy without a build")
        change = CHANGE.replace(READER, stack)
        before = self.function(stack)["CodeSha256"]
        parameters = self.parameters(stack)
        self.shell.run(f"{GIT} init --quiet && {GIT} clean -dfX --exclude '!/.venv'")
        self.assertIn("Template file not found", self.shell.run(f"! {change}"))
        self.assertEqual((self.function(stack)["CodeSha256"], self.parameters(stack)), (before, parameters))

        self.shell.run(f"sam build && {change}")
        self.assertEqual(self.parameters(stack), parameters | {"BatchSize": "500"})


class Checkout(Deployments):
    def build(self):
        """`make build` would refuse a function that is not for Lambda."""
        runs.prepare(self.aws)
        self.shell = self.emulated_terminal(self.checkout)
        self.shell.run("sam build")

    def assert_delivers(self):
        payloads = runs.put_records(self.aws, "order")
        self.assertCountEqual(runs.catch_up(self.aws, self.function(READER)["FunctionName"]), payloads)

    def test_an_upgrade_keeps_the_settings_made_since_a_guided_deployment(self):
        with self.users_machine("guided"):
            self.build()
            self.aws.step("deploy with --guided, and accept each default")
            self.shell.run(f"{FIRST_DEPLOYMENT} --guided --no-confirm-changeset < <(yes '')")
            self.assertIn("AlarmTopicArn", (self.checkout / "samconfig.toml").read_text("utf-8"))
            self.assertEqual((self.checkout / "samconfig.yml").read_bytes(), (ROOT / "samconfig.yml").read_bytes())
            first = self.parameters(READER)

            self.aws.step("go to production")
            expected = dict(first)
            for shown in production.ALWAYS, production.ADDS, production.PROTECTION:
                change = production.for_stack(shown, READER)
                self.shell.run(change)
                expected |= manual.assignments(change)
            self.assertEqual(self.parameters(READER), expected)

            self.aws.step("upgrade, and add a tag")
            self.shell.run("sed -i.old 's/Description: !Sub Starts a run/& again/' template.yaml && sam build")
            for deployment in UPGRADE, command("docs/deploy.md", "--tags"):
                self.shell.run(deployment)
                self.assertEqual(self.parameters(READER), expected)
            self.assert_delivers()

            self.aws.step("deploy with only the user's samconfig.toml, which SAM prefers to ours")
            self.shell.run("sam deploy")
            self.assertEqual(self.parameters(READER), first)

    def test_a_deployment_needs_a_build_or_a_named_template(self):
        with self.users_machine("clone"):
            self.build()
            self.shell.run(f"{FIRST_DEPLOYMENT} --save-params")
            self.assertEqual(list(self.checkout.glob(".aws-sam/**/samconfig.*")), [])
            self.assert_a_clone_needs_a_build(READER)
            self.assert_delivers()

            self.aws.step("deploy a template that names a zip")
            self.shell.run("rm -r .aws-sam && cp ../../template.yaml ../../function.zip .")
            self.shell.run(f"{UPGRADE} -t template.yaml")
            self.assert_delivers()

    def test_a_replaced_stack_is_recovered_at_its_checkpoints(self):
        with self.users_machine("replaced"):
            self.build()
            deployment = f"{FIRST_DEPLOYMENT} Namespace=live"
            self.shell.run(deployment)
            self.assert_delivers()

            self.aws.step("deploy in a handler function's project")
            self.shell.run(f"cp -R examples/python-counts .. && (cd ../python-counts && {CHANGE})")
            resources = self.aws.client("cloudformation").describe_stack_resources(StackName=READER)["StackResources"]
            self.assertNotIn("LeaseTable", [resource["LogicalResourceId"] for resource in resources])
            waiting = runs.put_records(self.aws, "waiting")

            self.aws.step("recover")
            [table] = self.aws.client("dynamodb").list_tables()["TableNames"]
            self.shell.run(f"{deployment} ExistingLeaseTable={table}")
            self.assertCountEqual(runs.catch_up(self.aws, self.function(READER)["FunctionName"]), waiting)

            self.aws.step("deploy the built template from another folder")
            self.shell.run(f"(cd ../python-counts && {CHANGE} -t ../leasehold/.aws-sam/build/template.yaml)")
            self.assert_delivers()

    def test_check_warns_of_a_trial_handler(self):
        with self.users_machine("trial"):
            self.build()
            for handler in "count", "jsonl:-":
                self.shell.run(re.sub("TargetFunctionName=.*", f"HandlerSetting={handler}", FIRST_DEPLOYMENT))
                runs.catch_up(self.aws, self.function(READER)["FunctionName"])
                self.assertIn(TRIAL_WARNING, self.shell.run(f"leasehold --function {READER} check"))


class Project(Deployments):
    def generate(self):
        self.shell = self.emulated_terminal(self.home)
        self.shell.run(command("docs/tutorial.md", "cargo lambda new").replace(STACK, PACKAGE))
        self.shell.run(f"cd {PACKAGE}")
        self.readme = self.home / PACKAGE / "README.md"
        self.deployment = f"{command(self.readme, 'sam deploy')} {UNSCHEDULED}"
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=1)
        self.shell.run(command(self.readme, "create-table"))

    def order_and_run(self, function, milliseconds=300_000):
        """Returns the run's summary, or its error."""
        order = b'{"product":"tea","quantity":1}'
        self.aws.client("kinesis").put_record(StreamName="orders", PartitionKey="tea", Data=order)
        event = json.dumps({"stop_when_caught_up": True, "run_ms": milliseconds})
        return json.load(self.aws.client("lambda").invoke(FunctionName=function, Payload=event)["Payload"])

    def sold(self):
        return sum(int(item["sold"]["N"]) for item in self.aws.client("dynamodb").scan(TableName="counts")["Items"])

    def functions(self):
        return {function["FunctionName"] for function in self.aws.client("lambda").list_functions()["Functions"]}

    def physical_ids(self):
        resources = self.aws.client("cloudformation").describe_stack_resources(StackName=STACK)["StackResources"]
        return {resource["LogicalResourceId"]: resource["PhysicalResourceId"] for resource in resources}

    def release_bad_code(self, release):
        self.shell.run(f"echo '// A bug.' >>src/main.rs && {GIT} commit -am Bad && {release}")
        self.assertIn("LEASEHOLD_HANDLER", self.order_and_run(STACK)["errorMessage"])

    def test_a_release_changes_only_the_code_and_its_tool_rolls_it_back(self):
        with self.users_machine("rollback"):
            self.generate()
            self.shell.run(f"{GIT} init --quiet && {GIT} add . && {GIT} commit -m Good")
            self.shell.run(f"sam build && {self.deployment} Timeout=600 MemorySize=256")
            section = (ROOT / "docs/operations.md").read_text("utf-8").partition("# Roll back\n")[2].partition("\n#")[0]
            with_sam = production.for_stack(" && ".join(re.findall(r"`(sam .+?)`", section)), STACK)
            with_cargo_lambda = command(self.readme, "cargo lambda deploy")

            self.aws.step("release and roll back with SAM")
            self.release_bad_code(with_sam)
            self.shell.run(f"{GIT} checkout HEAD~ && {with_sam}")
            self.order_and_run(STACK)
            self.assertEqual(self.sold(), 2)

            self.aws.step("release with cargo-lambda")
            before = self.function(STACK)
            self.release_bad_code(with_cargo_lambda)
            after = self.function(STACK)
            self.assertEqual((after["Timeout"], after["MemorySize"]), (600, 256))
            self.assertEqual(after["Environment"], before["Environment"])
            self.assertEqual(self.functions(), {STACK})

            self.aws.step("roll back, which SAM cannot do")
            self.assertIn(NO_CHANGES, self.shell.run(f"{GIT} checkout HEAD~ && {with_sam}; true"))
            self.shell.run(with_cargo_lambda)
            self.order_and_run(STACK)
            self.assertEqual(self.sold(), 4)

    def test_a_second_stack_has_its_own_function_and_spares_the_firsts_table(self):
        with self.users_machine("staging"):
            self.generate()
            self.shell.run(f"sam build && {self.deployment}")
            self.assert_a_clone_needs_a_build(STACK)
            self.order_and_run(STACK)
            tool = command(self.readme, " redrive ").partition(" redrive ")[0]
            self.assertNotIn(TRIAL_WARNING, self.shell.run(f"{tool} check"))

            self.aws.step("deploy a second stack")
            self.shell.run(command(self.readme, "create-table").replace("counts", "staging-counts"))
            staging = self.deployment.replace(STACK, "staging").replace(PACKAGE, "staging")
            self.shell.run(f"{staging} TransactionTables=staging-counts MaximumBatchingWindowInSeconds=0")
            self.assertEqual(self.functions(), {STACK, "staging"})

            # The handler still names the first stack's table.
            def is_refused():
                return "nothing was committed" in self.order_and_run("staging", 5000).get("errorMessage", "")

            self.aws.wait_for("the second stack's writes to be refused", is_refused)
            self.assertEqual(self.sold(), 1)

    def test_an_upgraded_project_keeps_its_function(self):
        with self.users_machine("upgraded"):
            self.generate()
            earlier = rendered(release.read(PROJECT), PACKAGE)
            self.readme.with_name("template.yaml").write_text(earlier, "utf-8")
            # The function is this build, and the last release's role may not look for other lease tables.
            self.aws.expected_denials.add("dynamodb:ListTables")
            self.shell.run(f"sam build && {self.deployment}")
            self.order_and_run(STACK)
            before = self.physical_ids()

            self.aws.step("upgrade")
            # The script reads the history, which the copy of the checkout lacks.
            history = release.git("rev-parse", "--absolute-git-dir").decode()
            (self.checkout / ".git").write_text(f"gitdir: {history}", "utf-8")
            self.assertIn("Merged", self.shell.run(command("docs/upgrading.md", "upgrade_template.py")))
            for step in manual.block_with("docs/upgrading.md", "cargo update"):
                self.shell.run(step)
            self.aws.expect_no_more_denials()
            self.assertEqual(self.physical_ids(), before)
            self.order_and_run(STACK)
            self.assertEqual(self.sold(), 2)
