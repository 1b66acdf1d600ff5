"""A stack that reads the stream of a DynamoDB table."""

import json
import unittest
from fnmatch import fnmatchcase

from cloudwatch import CloudWatch, drawn
from local_aws import POISON, LocalAws
from stack import (
    CONSUMERS,
    OF_A_TABLE,
    REGION,
    Refused,
    Stack,
    allows,
    arn,
    grants,
)
from test_security import BUCKET, matches, row_patterns, statement

TABLE = arn("dynamodb", "table/orders")
LABEL = "/stream/2026-01-31T08:00:00.000"
STREAM_ROLE = arn("iam", "role/stream-reader", region="")


def of_table(name="live", **given):
    return Stack(name, **OF_A_TABLE | given)


class Template(unittest.TestCase):
    maxDiff = None

    def test_each_form_of_the_source_has_the_same_rows_objects_and_metrics(self):
        # Two names that are also parts of an ARN.
        for name in "orders", "stream", "arn":
            table = f"arn:aws:dynamodb:eu-west-1:111122223333:table/{name}"
            for source, setting, on in [
                (name, f"dynamodb:{name}", arn("dynamodb", f"table/{name}")),
                (table, table, table),
                (table + LABEL, table + LABEL, table),
            ]:
                stack = of_table(SourceTable=source, Namespace="app", OnFailure=BUCKET, TumblingWindowInSeconds=60)
                key = f"app/{name}@dynamodb"
                self.assertEqual(stack.environment["LEASEHOLD_STREAMS"], setting)
                self.assertEqual(statement(stack, "ReadTheChanges")["Resource"], f"{on}/stream/*")
                described = dict(grants(stack.statements)).get("dynamodb:DescribeTable")
                self.assertEqual(described, None if source.endswith(LABEL) else on)
                rows = [key, f"{key}:*", f"@function:{name}@dynamodb:*"]
                self.assertEqual(row_patterns(statement(stack, "KeepTheLeases")), rows)
                self.assertEqual(row_patterns(statement(stack, "DeleteWindowState")), [f"{key}:window/*"])
                self.assertEqual(row_patterns(statement(stack, "FindEarlierCheckpoints")), [key])
                objects = [f"{BUCKET}/leasehold/{key}/shardId-*"]
                self.assertEqual(statement(stack, "StoreFailedBatches")["Resource"], objects)
                self.assertIn(f'"Stream", "{name}@dynamodb"]', stack.resources["Dashboard"]["DashboardBody"])

    def test_a_table_and_a_kinesis_stream_of_one_name_cannot_reach_each_others_rows(self):
        for stack, other in (Stack(), "orders@dynamodb"), (of_table(), "orders"):
            rows = row_patterns(statement(stack, "KeepTheLeases"))
            self.assertFalse(matches(other, rows) or matches(f"{other}:shardId-1", rows))

    def test_nothing_names_kinesis_and_keys_decrypt_only_through_dynamodb(self):
        stack = of_table(KmsKeyArn=arn("kms", "key/1"))
        self.assertNotRegex(json.dumps(stack.resources), "(?i)kinesis|raise the (stream's )?retention")
        through = statement(stack, "DecryptStreamsAndTable")["Condition"]["StringLike"]["kms:ViaService"]
        self.assertEqual(through, ["dynamodb.*.amazonaws.com*"])

    def test_only_a_table_that_the_stack_creates_for_this_source_has_a_time_to_live(self):
        expected = {"AttributeName": "expires_at", "Enabled": True}
        self.assertEqual(of_table().resources["LeaseTable"]["TimeToLiveSpecification"], expected)
        for stack in Stack(), of_table(ExistingLeaseTable="leases"):
            self.assertNotRegex(json.dumps(stack.resources), "TimeToLive")

    def test_the_lag_alarm_rings_within_the_first_hour_of_lag(self):
        stack, cloudwatch = of_table(), CloudWatch()
        for second in range(0, 3600, 60):
            cloudwatch.log(stack, second, {"LagMilliseconds": second * 1000})
        self.assertIn("LagTooHighAlarm", cloudwatch.ringing(stack, 3540, 3600))
        self.assertIn("24 hours", stack.resources["LagTooHighAlarm"]["AlarmDescription"])

    def test_contradictions_are_refused_by_name(self):
        for given in [
            {"StreamName": "orders"},
            {"StreamArn": arn("kinesis", "stream/orders")},
            {"EnhancedFanOut": "true"},
            {"ConsumerArn": CONSUMERS},
            {"ExistingLeaseTable": "orders"},
            {"TransactionTables": "orders"},
            {"NoRunAlarm": 86400},
            {"NoRunAlarm": 93600},
        ]:
            with self.subTest(given), self.assertRaisesRegex(Refused, next(iter(given))):
                of_table(**given)
        of_table(TransactionTables="orders", Filter='{"eventName": ["INSERT"]}', NoRunAlarm=21600)

    def test_only_one_table_or_its_stream_is_a_source(self):
        wrong = ["ab", "one,two", "dynamodb:orders", "${aws:username}", arn("kinesis", "stream/orders")]
        for value in *wrong, f"{TABLE}*", f"{TABLE}/index/by-day", f"{TABLE}/stream/", f"{TABLE}/stream/*":
            self.assertFalse(allows("SourceTable", value), value)

    def test_the_longest_names_fit(self):
        longest = {
            "SourceTable": arn("dynamodb", "table/" + "s" * 255),
            "Namespace": "n" * 64,
            "ExistingLeaseTable": "t" * 255,
            "OnFailure": "arn:aws:s3:::" + "b" * 63,
            "KmsKeyArn": arn("kms", "key/" + "k" * 36),
        }
        tables = ",".join(letter * 255 for letter in "abcde")
        for mode in {"TumblingWindowInSeconds": 60}, {"TransactionTables": tables}:
            stack = of_table("s" * 128, **longest | mode)
            self.assertLessEqual(len(json.dumps(stack.environment)), 4096)
            self.assertLessEqual(len(json.dumps(stack.statements)), 10_240)


class Function(unittest.TestCase):
    """The real binary with the stack's environment."""

    def setUp(self):
        self.aws = LocalAws(self)

    def create_table(self, name, key, region=REGION, **more):
        return self.aws.client("dynamodb", region).create_table(
            TableName=name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": key, "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"}],
            **more,
        )["TableDescription"]

    def create_source(self, item="one", region=REGION):
        """Returns the ARN of its stream."""
        view = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
        table = self.create_table("orders", "id", region, StreamSpecification=view)
        self.aws.client("dynamodb", region).put_item(TableName="orders", Item={"id": {"S": item}})
        return table["LatestStreamArn"]

    def run_exactly(self, **given):
        """Runs a stack, and checks that each call is allowed and each grant used."""
        stack = of_table(StartAt="trim_horizon", **given)
        self.create_table(stack.environment["LEASEHOLD_TABLE"], "lease_key")
        self.aws.create_other_lease_table()
        run = self.aws.invoke(stack.environment)
        self.assertEqual(run.result.get("reason"), "caught_up", run.result)

        keys = row_patterns(statement(stack, "KeepTheLeases"))
        self.assertEqual({next((key for key in keys if fnmatchcase(row, key)), row) for row in run.rows}, set(keys))
        # Lambda uses these two services for the function.
        granted = {grant for grant in grants(stack.statements) if not grant[0].startswith(("logs:", "events:"))}
        used = {
            next((it for it in granted if it[0] == action and fnmatchcase(on, it[1])), (action, on))
            for action, on in run.calls - granted
        } | (run.calls & granted)
        self.assertEqual(used, granted)
        return stack, run

    def test_a_table_by_name_is_read_and_drawn_and_no_alarm_rings(self):
        self.create_source()
        stack, run = self.run_exactly()
        self.assertEqual(run.handled, ["one"])
        cloudwatch = CloudWatch()
        for line in run.log:
            cloudwatch.log(stack, 0, line)
        emitted = {metric for metric in cloudwatch.points if metric[0] == "leasehold"}
        self.assertEqual({metric for metric in drawn(stack) if metric[0] == "leasehold"}, emitted)
        self.assertEqual(cloudwatch.ringing(stack, 60, 600), set())

    def test_a_table_of_another_region(self):
        table = self.create_source(region="eu-west-1").partition("/stream/")[0]
        self.assertEqual(self.run_exactly(SourceTable=table, Namespace="app")[1].handled, ["one"])

    def test_a_streams_arn(self):
        self.assertEqual(self.run_exactly(SourceTable=self.create_source())[1].handled, ["one"])

    def test_a_stream_role_makes_all_calls_to_the_source(self):
        self.create_source()
        self.assertEqual(self.run_exactly(StreamRoleArn=STREAM_ROLE)[1].handled, ["one"])

    def test_a_bucket_gets_failed_changes(self):
        self.create_source(POISON)
        self.aws.client("s3").create_bucket(Bucket="failed")
        self.run_exactly(OnFailure=BUCKET, MaximumRetryAttempts=0)
