"""docs/guides/service.md: its local commands with two instances, and its table, role and alarms on the emulator."""

import contextlib
import json
import re
import sys

import cfnlint.api

import prebuilt
from emulator import ACCOUNT, LOOPBACK, REGION, ROOT, manual, network
from tutorial import Tutorial, sections

sys.path.append(str(ROOT / "tests/deploy"))
import stack
from cloudwatch import CloudWatch, identity

PAGE = "docs/guides/service.md"
TEXT = (ROOT / PAGE).read_text("utf-8").replace("111122223333", ACCOUNT)
# The members of a described alarm that the page sets. CloudFormation has the same names.
ALARM_PROPERTIES = (
    "AlarmActions",
    "AlarmName",
    "ComparisonOperator",
    "Dimensions",
    "EvaluationPeriods",
    "MetricName",
    "Namespace",
    "Period",
    "Statistic",
    "Threshold",
    "TreatMissingData",
)


def block(language, start):
    [text] = re.findall(rf"^```{language}\n({re.escape(start)}.*?)^```", TEXT, re.M | re.S)
    return text


def lint(kind, resources):
    """cfn-lint's findings. Its informational rules know the names of IAM's actions, and the resources of each."""
    template = {"Resources": {name: {"Type": kind, "Properties": it} for name, it in resources.items()}}
    # I3042 objects to any literal ARN.
    options = cfnlint.api.ManualArgs(regions=[REGION], include_checks=["I"], ignore_checks=["I3042"])
    return [str(finding) for finding in cfnlint.api.lint(json.dumps(template), config=options)]


def ringing(alarms, report):
    """The alarms that are raised after ten minutes of this report."""
    cloudwatch = CloudWatch()
    [embedded] = report["_aws"]["CloudWatchMetrics"]
    dimensions = {name: report[name] for name in embedded["Dimensions"][0]}
    for name in (metric["Name"] for metric in embedded["Metrics"]):
        for at in range(0, 600, 60) if report[name] is not None else ():
            cloudwatch.put(identity(embedded["Namespace"], name, dimensions), report[name], at, at)
    return [name for name, alarm in alarms.items() if cloudwatch.rings(alarm, 600)]


class Service(Tutorial):
    def test_the_page(self):
        page = sections(PAGE)
        with self.users_machine("service"):
            self.aws.step("run two instances locally")
            self.follow_locally(page.pop("Try it"), page.pop("Use the tool"))
            self.aws.step("run under the page's role")
            self.aws.run("\n".join(step.command for step in page.pop("The lease table")))
            report = self.run_under_the_role()
            self.aws.step("create the alarms")
            del page["Metrics and alarms"]
            self.check_alarms(report)
        self.assertEqual([title for title, steps in page.items() if steps], [], "no test follows these sections")

    def follow_locally(self, trial, repair):
        with network.listen() as one, network.listen() as other:
            ports = {8080: one.getsockname()[1], 8081: other.getsockname()[1]}
        for step in trial:
            for printed, free in ports.items():
                step.command = step.command.replace(f"{LOOPBACK}:{printed}", f"{LOOPBACK}:{free}")
        local, first, second, *steps = trial
        local.command += " LOCAL=--free-ports"
        operator = self.terminal(self.checkout, self.outside | {"VISUAL": r"sed -i.old 's/caf.xe9/cafe/'"})

        with contextlib.ExitStack() as lifetime, contextlib.ExitStack() as until_ctrl_c:
            printed = self.terminal(self.checkout, self.outside).start(local, lifetime)
            prebuilt.use_stand_ins(self.checkout / "examples/service/local.env", printed)
            self.terminal(self.checkout, self.outside).start(first, until_ctrl_c)
            self.terminal(self.checkout, self.outside).start(second, lifetime)
            *skipping, redrive = repair
            for step in [*steps, *skipping]:
                (operator.repeat if step.command == "leasehold status" else operator.follow)(step)

            def is_the_later_record_handled():
                printed = (log.read_text("utf-8", errors="replace") for log in self.aws.logs.glob("typed-*.log"))
                return manual.Step("", ["handled …: espresso"]).is_shown_in("".join(printed))

            operator.run("leasehold put orders --data espresso --key coffee")
            self.aws.wait_for("a later record of the skipped one's key", is_the_later_record_handled)
            operator.follow(redrive)

            def owners():
                # A note on the on-failure destination may come first.
                shards = json.loads(operator.run("leasehold status --json").splitlines()[-1])["shards"]
                return sorted(str(shard["owner"]).partition("/")[0] for shard in shards)

            self.aws.wait_for("equal shares", lambda: owners() == ["first", "first", "second", "second"])
            until_ctrl_c.close()
            self.aws.wait_for("the take-over", lambda: owners() == ["second"] * 4)

    def run_under_the_role(self):
        """Handles a record with the page's settings and policy, and returns the service's last report."""
        policy = json.loads(block("json", "{"))
        self.assertEqual(lint("AWS::IAM::ManagedPolicy", {"Policy": {"PolicyDocument": policy}}), [])
        misspelt = json.loads(json.dumps(policy).replace("GetRecords", "GetRecord"))
        self.assertIn("getrecord", str(lint("AWS::IAM::ManagedPolicy", {"Policy": {"PolicyDocument": misspelt}})))
        iam = self.aws.client("iam")
        trust = {"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:root"}, "Action": "sts:AssumeRole"}
        role = iam.create_role(RoleName="service", AssumeRolePolicyDocument=json.dumps(policy | {"Statement": [trust]}))
        iam.put_role_policy(RoleName="service", PolicyName="read", PolicyDocument=json.dumps(policy))
        keys = self.aws.client("sts").assume_role(RoleArn=role["Role"]["Arn"], RoleSessionName="task")["Credentials"]
        variables = dict(line.split("=") for line in block("text", "AWS_REGION").splitlines()) | {
            "AWS_ACCESS_KEY_ID": keys["AccessKeyId"],
            "AWS_SECRET_ACCESS_KEY": keys["SecretAccessKey"],
            "AWS_SESSION_TOKEN": keys["SessionToken"],
            "HEALTH_ADDRESS": f"{LOOPBACK}:0",
            "LEASEHOLD_START_AT": "trim_horizon",
            "LEASEHOLD_STOP_WHEN_CAUGHT_UP": "true",
        }
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=2)
        self.aws.client("kinesis").put_record(StreamName="orders", PartitionKey="tea", Data=b"one")

        printed = self.terminal(self.checkout, self.aws.environment | variables).run('"$BINARIES/examples/service"')
        self.assertTrue(manual.Step("", ["handled …: one"]).is_shown_in(printed), printed)
        calls = (call for call in self.aws.journal.entries("allowed") if call["role"] == "service")
        self.assertEqual({(call["action"], call["resource"]) for call in calls}, stack.grants(policy["Statement"]))
        return [json.loads(line) for line in printed.splitlines() if '"_aws"' in line][-1]

    def check_alarms(self, healthy):
        self.aws.run(block("sh", "alarm()"))
        described = self.aws.client("cloudwatch").describe_alarms()["MetricAlarms"]
        alarms = {alarm["MetricName"]: {name: alarm[name] for name in ALARM_PROPERTIES} for alarm in described}
        self.assertEqual(len(alarms), 5)
        self.assertEqual(lint("AWS::CloudWatch::Alarm", alarms), [])

        self.assertEqual(ringing(alarms, healthy), [])
        for name, alarm in alarms.items():
            self.assertEqual(ringing(alarms, healthy | {name: alarm["Threshold"]}), [name])
        self.assertEqual(ringing(alarms, healthy | dict.fromkeys(alarms)), ["LagMilliseconds"])
