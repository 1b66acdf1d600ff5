"""The commands of docs/guides/cargo-lambda.md, from the build to the removal. Only the compiler is replaced."""

import json
import re
import sys

import prebuilt
from emulator import ACCESS_KEY, ACCOUNT, REGION, ROOT, manual, orders
from scenario import Scenario

sys.path.append(str(ROOT / "tests/deploy"))
import stack

PAGE = "docs/guides/cargo-lambda.md"
READER = "orders-reader"
RECORD = '{"hello":1}'
# The SAM stack for the page's example.
TEMPLATE = stack.Stack(
    TargetFunctionName=orders.STREAM_TARGET,
    TargetTimeoutMs=30000,
    ExistingLeaseTable="orders-leases",
    Monitoring="lean",
)
# As after `aws login`, only the AWS CLI has keys. The tests' version 1 lacks the command that prints them.
SIGNED_IN = f"""
unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
aws() {{
    case "$*" in
        "configure export-credentials --format env")
            printf 'export %s={ACCESS_KEY}\\n' AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY ;;
        *) command aws "$@" ;;
    esac
}}"""


def statements(name, account=ACCOUNT, region=REGION):
    text = (ROOT / f"deploy/cargo-lambda/{name}.json").read_text("utf-8")
    return json.loads(text.replace("ACCOUNT", account).replace("REGION", region))["Statement"]


class CargoLambda(Scenario):
    maxDiff = None

    def test_the_policies_are_the_templates_without_failed_ticks_and_the_search(self):
        names = {
            "arn:live-FunctionLogs": stack.arn("logs", f"log-group:/aws/lambda/{READER}:*"),
            "arn:live-Function": stack.arn("lambda", f"function:{READER}"),
        }
        left_out = "ReportFailedTicks", "SetUndeliveredTicksAside", "ListTheTables", "FindEarlierCheckpoints"
        for prefix, resource in ("function", "FunctionRole"), ("schedule", "TickRole"):
            role = TEMPLATE.resources[resource]
            trust = statements(f"{prefix}-trust", stack.ACCOUNT, stack.REGION)
            self.assertEqual(trust, role["AssumeRolePolicyDocument"]["Statement"])
            expected = []
            for statement in role["Policies"][0]["PolicyDocument"]["Statement"]:
                if statement["Sid"] not in left_out:
                    [arn] = stack.listed(statement["Resource"])
                    expected.append(statement | {"Resource": names.get(arn, arn)})
            self.assertEqual(statements(f"{prefix}-policy", stack.ACCOUNT, stack.REGION), expected)

    def test_the_pages_commands_work(self):
        blocks = manual.blocks((ROOT / PAGE).read_text("utf-8"))
        build, deploy, schedule, check, put, update, from_file, remove_variable, remove = blocks
        with self.emulator("cargo-lambda") as emulator:
            emulator.environment = prebuilt.copy_checkout(emulator.folder / "checkout", emulator.environment)
            orders.prepare_stream(emulator)
            # The page's policy does not let the reader look for other lease tables, and it must read all the same.
            emulator.expected_denials.add("dynamodb:ListTables")

            emulator.step("deploy the function, and schedule it")
            self.run_signed_in(emulator, *build, *deploy, *schedule)
            deployed = self.configuration(emulator)
            self.assert_like_the_template(emulator, deployed)

            self.check_and_put(emulator, *check, *put)
            self.assert_every_grant_was_used(emulator)

            emulator.step("change the memory and one setting")
            self.run_signed_in(emulator, *update)
            variables = deployed["Variables"] | {"LEASEHOLD_BATCH_SIZE": "500"}
            self.assertEqual(self.configuration(emulator), deployed | {"Variables": variables, "MemorySize": 256})

            emulator.step("set a filter with a comma, which also resets the memory")
            self.run_signed_in(emulator, *from_file)
            variables |= {"LEASEHOLD_FILTER": '{"data":{"type":["buy","sell"]}}'}
            self.assertEqual(self.configuration(emulator), deployed | {"Variables": variables})

            emulator.step("remove a mistyped variable")
            mistyped = {"Variables": variables | {"LEASEHOLD_BATCHSIZE": "500"}}
            emulator.client("lambda").update_function_configuration(FunctionName=READER, Environment=mistyped)
            self.run_signed_in(emulator, *remove_variable)
            self.assertEqual(self.configuration(emulator), deployed | {"Variables": variables})

            emulator.step("upgrade, and keep the memory, the timeout and the settings")
            limits = {"MemorySize": 512, "Timeout": 600}
            emulator.client("lambda").update_function_configuration(FunctionName=READER, **limits)
            *upgrade, check_again = manual.block_with("docs/upgrading.md", "cargo lambda deploy")
            self.run_signed_in(emulator, *build, " && ".join(upgrade) + " || exit")
            emulator.run(check_again)
            self.assertEqual(self.configuration(emulator), deployed | limits | {"Variables": variables})

            emulator.step("remove everything")
            emulator.run("\n".join(remove))
            self.assert_only_the_target_is_left(emulator)

    def run_signed_in(self, emulator, *commands):
        """No keys may stay in the shell, where they would expire and hide the profile."""
        emulator.run("\n".join(["cd checkout", SIGNED_IN, *commands, 'test -z "${AWS_ACCESS_KEY_ID-}"']))

    def configuration(self, emulator):
        function = emulator.client("lambda").get_function_configuration(FunctionName=READER)
        return {key: function[key] for key in ("Role", "Runtime", "MemorySize", "Timeout")} | function["Environment"]

    def assert_like_the_template(self, emulator, deployed):
        function, tick = TEMPLATE.resources["Function"], TEMPLATE.resources["Tick"]
        for key in "Runtime", "MemorySize", "Timeout":
            self.assertEqual(str(deployed[key]), function[key])
        defaults = stack.SETTINGS | {"RUST_LOG": "info"}
        self.assertEqual(defaults | deployed["Variables"], defaults | TEMPLATE.environment)

        retries = emulator.client("lambda").get_function_event_invoke_config(FunctionName=READER)
        for key in "MaximumRetryAttempts", "MaximumEventAgeInSeconds":
            self.assertEqual(retries[key], function["EventInvokeConfig"][key])
        schedule = emulator.client("scheduler").get_schedule(Name=READER)
        self.assertEqual(schedule["ScheduleExpression"], tick["ScheduleExpression"])
        self.assertEqual(schedule["Target"]["RetryPolicy"], tick["Target"]["RetryPolicy"])
        # The role may not create the group, and the emulator does not check Lambda's own writes.
        [group] = emulator.client("logs").describe_log_groups(logGroupNamePrefix=f"/aws/lambda/{READER}")["logGroups"]
        self.assertEqual(str(group["retentionInDays"]), TEMPLATE.parameters["LogRetention"])

    def check_and_put(self, emulator, check, status, put, tail):
        emulator.step("wait until a tick starts a run")
        self.wait_and_see_a_held_shard(emulator, check, status)

        emulator.step("deliver a record")
        emulator.run(put)
        # Only the AWS CLI 2 has this command, so the test reads the same log group itself.
        [group] = re.findall(r"^aws logs tail (\S+) --follow$", tail)
        self.assertEqual(emulator.wait_for("the record", lambda: orders.delivered(emulator, group)), [RECORD])

    def assert_every_grant_was_used(self, emulator):
        for role, policy in (READER, "function-policy"), ("orders-tick", "schedule-policy"):
            granted = {grant for grant in stack.grants(statements(policy)) if not grant[0].startswith("logs:")}
            calls = emulator.journal.entries("allowed")
            self.assertEqual({(call["action"], call["resource"]) for call in calls if call["role"] == role}, granted)

    def assert_only_the_target_is_left(self, emulator):
        functions = emulator.client("lambda").list_functions()["Functions"]
        roles = emulator.client("iam").list_roles()["Roles"]
        groups = emulator.client("logs").describe_log_groups()["logGroups"]
        self.assertEqual([function["FunctionName"] for function in functions], [orders.STREAM_TARGET])
        self.assertEqual([role["RoleName"] for role in roles], [orders.STREAM_TARGET])
        self.assertEqual([group["logGroupName"] for group in groups], [f"/aws/lambda/{orders.STREAM_TARGET}"])
        self.assertEqual(emulator.client("scheduler").list_schedules()["Schedules"], [])
        self.assertEqual(emulator.client("dynamodb").list_tables()["TableNames"], [])
