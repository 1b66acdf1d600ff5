"""The real binary with a stack's environment: its calls against the role, its log against alarms and dashboard."""

import time
import unittest
from fnmatch import fnmatchcase

from cloudwatch import CloudWatch, drawn
from local_aws import POISON, LocalAws
from stack import ACCOUNT, ALL_CHANGED, METRICS, PARAMETERS, REGION, Stack, arn, grants


class Deployed(unittest.TestCase):
    def setUp(self):
        self.aws = LocalAws(self)

    def deploy(self, payload="one", region=REGION, **given):
        """A stack with its table, and its streams with a record in each."""
        stack, table = Stack(**{"StartAt": "trim_horizon"} | given), Stack().resources["LeaseTable"]
        schema = {key: table[key] for key in ("BillingMode", "AttributeDefinitions", "KeySchema")}
        self.aws.client("dynamodb").create_table(TableName=stack.environment["LEASEHOLD_TABLE"], **schema)
        for stream in stack.parameters["StreamName"].split(","):
            self.aws.client("kinesis", region).create_stream(StreamName=stream, ShardCount=2)
            self.aws.put(stream, [payload], region)
        return stack

    def succeeds(self, stack):
        run = self.aws.invoke(stack.environment)
        self.assertEqual(run.result.get("reason"), "caught_up", run.result)
        return run


class Role(Deployed):
    def setUp(self):
        super().setUp()
        self.aws.create_other_lease_table()

    def assert_exact(self, stack, earlier_calls=frozenset()):
        """Each call is allowed, and each grant is used: by the binary, or by Lambda on its behalf."""
        run, granted = self.succeeds(stack), grants(stack.statements)
        [table] = [statement for statement in stack.statements if statement["Sid"] == "KeepTheLeases"]
        keys = table["Condition"]["ForAllValues:StringLike"]["dynamodb:LeadingKeys"]
        self.assertEqual({next((key for key in keys if fnmatchcase(row, key)), row) for row in run.rows}, set(keys))

        function, logs = stack.resources["Function"], stack.ref("FunctionLogs", "Arn")
        failed_ticks = function["EventInvokeConfig"]["DestinationConfig"]["OnFailure"]["Destination"]
        report = "events:PutEvents" if "Failures" in stack.resources else "sqs:SendMessage"
        calls = run.calls | earlier_calls | {("logs:CreateLogStream", logs), ("logs:PutLogEvents", logs), (report, failed_ticks)}
        if function["Tracing"] == "Active":
            calls |= {("xray:PutTraceSegments", "*"), ("xray:PutTelemetryRecords", "*")}
        # Only an object's key and the name of another lease table may be matched by a wildcard.
        patterns = [pattern for _, pattern in granted if pattern.startswith("arn:aws:s3:::failed/leasehold/")]
        patterns.append(arn("dynamodb", "table/*-LeaseTable*"))
        used = {(action, on if (action, on) in granted else next((p for p in patterns if fnmatchcase(on, p)), on))
                for action, on in calls}
        self.assertEqual(used, granted)

    def giving_up(self, to, **given):
        return self.deploy(POISON, OnFailure=to, MaximumRetryAttempts=0, **given)

    def test_the_defaults(self):
        self.assert_exact(self.deploy())

    def test_five_streams_an_alias_and_an_existing_table(self):
        self.assert_exact(self.deploy(StreamName="a,b,c,d,e", TargetFunctionName="f:live", ExistingLeaseTable="old"))

    def test_the_latest_version(self):
        self.assert_exact(self.deploy(TargetFunctionName="handle:$LATEST"))

    def test_streams_of_another_region_and_a_built_in_handler(self):
        arns = ",".join(arn("kinesis", f"stream/{name}", "eu-west-1") for name in "ab")
        handler = {"HandlerSetting": "count", "TargetFunctionName": ""}
        self.assert_exact(self.deploy(region="eu-west-1", StreamName="a,b", StreamArn=arns, **handler))

    def test_a_queue(self):
        self.aws.client("sqs").create_queue(QueueName="failed")
        self.assert_exact(self.giving_up(arn("sqs", "failed")))

    def test_a_topic(self):
        self.aws.client("sns").create_topic(Name="failed")
        self.assert_exact(self.giving_up(arn("sns", "failed")))

    def test_a_bucket(self):
        self.aws.client("s3").create_bucket(Bucket="failed")
        self.assert_exact(self.giving_up("arn:aws:s3:::failed"))
        self.assert_exact(self.giving_up("arn:aws:s3:::failed", name="other", StreamName="b", Namespace="app",
                                         OnFailureBucketOwner=ACCOUNT))

    def test_discard_and_tracing(self):
        self.assert_exact(self.giving_up("discard", Tracing="Active", CrashRecovery="false"))

    def test_a_handler_function_in_the_handler_setting(self):
        self.aws.client("sqs").create_queue(QueueName="failed")
        handler = {"HandlerSetting": "lambda:handle", "TargetFunctionName": "", "TargetTimeoutMs": 3000}
        self.assert_exact(self.deploy(POISON, OnFailure=arn("sqs", "failed"), MaximumRetryAttempts=0, **handler))

    def test_transactions_with_each_kind_of_action_on_each_table(self):
        actions = []
        for table in "balances", "ledger":
            self.aws.client("dynamodb").create_table(
                TableName=table, BillingMode="PAY_PER_REQUEST", KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}])
            actions += [{kind: {"TableName": table, member: {"id": {"S": kind}}, **more}} for kind, member, more in [
                ("Put", "Item", {}), ("Delete", "Key", {}), ("Update", "Key", {"UpdateExpression": "REMOVE note"}),
                ("ConditionCheck", "Key", {"ConditionExpression": "attribute_not_exists(id)"})]]
        # Only a table that gets nothing but Puts is described.
        self.aws.reply = {"TransactItems": [action for action in actions if "Put" in action]}
        stack = self.deploy(TransactionTables="balances,ledger")
        putting = self.succeeds(stack)
        self.aws.put("orders", ["one"])
        self.aws.reply = {"TransactItems": actions}
        self.assert_exact(stack, putting.calls)
        self.assertIn("Item", self.aws.client("dynamodb").get_item(TableName="ledger", Key={"id": {"S": "Put"}}))

    def test_enhanced_fan_out_polls_until_the_consumers_are_active(self):
        stack, self.aws.consumer_status = self.deploy(StreamName="orders,refunds", EnhancedFanOut="true"), "CREATING"
        polling = self.succeeds(stack)
        self.aws.consumer_status = "ACTIVE"
        self.assert_exact(stack, polling.calls)

    def test_a_window_whose_large_state_is_replaced(self):
        stack, self.aws.reply = self.deploy(TumblingWindowInSeconds=900), {"state": {"text": "a" * 2000}}
        first = self.succeeds(stack)
        self.aws.put("orders", ["one"])
        self.aws.reply = {"state": {"text": "b" * 2000}}
        self.assert_exact(stack, first.calls)
        [deleting] = [statement for statement in stack.statements if statement["Sid"] == "DeleteWindowState"]
        [deletable] = deleting["Condition"]["ForAllValues:StringLike"]["dynamodb:LeadingKeys"]
        self.assertEqual([row for row in self.aws.run.deleted_rows if not fnmatchcase(row, deletable)], [])

    def test_with_a_stream_role_the_functions_own_role_never_calls_kinesis(self):
        self.assert_exact(self.deploy(StreamRoleArn=arn("iam", "role/stream-reader", region=""), StreamRoleExternalId="id"))


class Settings(Deployed):
    def test_the_function_accepts_both_ends_of_each_range(self):
        self.deploy(StreamName="another")
        for end in "MinValue", "MaxValue":
            ends = {name: parameter[end] for name, parameter in PARAMETERS.items() if end in parameter}
            for exclusive in {"ParallelizationFactor": 1}, {"TumblingWindowInSeconds": 0}:
                run = self.aws.invoke(Stack(OnFailure="discard", **ends | exclusive).environment)
                # It gets as far as the stream, which is not there. A wrong setting would be "Configuration".
                self.assertEqual(run.result["errorType"], "Failed", run.result)

    def test_log_level_decides_what_is_logged(self):
        for level in "debug", "info":
            run = self.succeeds(self.deploy(name=level, StreamName=level, LogLevel=level))
            self.assertEqual(any(line.get("level") == "DEBUG" for line in run.log), level == "debug")


class Metrics(Deployed):
    def watch(self, stack, run):
        cloudwatch = CloudWatch()
        for line in run.log:
            cloudwatch.log(stack, 0, line)
        return cloudwatch

    def assert_drawn_and_quiet(self, stack):
        cloudwatch = self.watch(stack, self.succeeds(stack))
        emitted = {metric for metric in cloudwatch.points if metric[0] == "leasehold"}
        self.assertEqual({metric for metric in drawn(stack) if metric[0] == "leasehold"}, emitted)
        self.assertEqual({name for _, name, _ in emitted}, METRICS - {"Paused"})
        self.assertEqual(cloudwatch.ringing(stack, 60, 600), set())

    def test_the_dashboard_draws_what_is_emitted_even_at_the_quietest_log_level(self):
        self.assert_drawn_and_quiet(self.deploy(LogLevel="error"))

    def test_and_with_every_parameter_changed_and_records_in_the_log(self):
        self.assert_drawn_and_quiet(self.deploy('{"type": "buy"}', **ALL_CHANGED))

    def test_lean_monitoring_publishes_only_the_alarms_metrics_and_they_still_ring(self):
        stack = self.deploy(POISON, OnFailure="discard", MaximumRetryAttempts=0, Monitoring="lean")
        cloudwatch = self.watch(stack, self.succeeds(stack))
        self.assertEqual({namespace for namespace, _, _ in cloudwatch.points}, {"leasehold/live"})
        self.assertEqual(cloudwatch.ringing(stack, 60, 600), {"GivenUpRecordsAlarm"})

    def test_a_record_that_is_given_up_rings(self):
        stack = self.deploy(POISON, OnFailure="discard", MaximumRetryAttempts=0)
        self.assertEqual(self.watch(stack, self.succeeds(stack)).ringing(stack, 60, 600), {"GivenUpRecordsAlarm"})

    def test_a_missing_stream_rings(self):
        stack = self.deploy()
        self.aws.client("kinesis").delete_stream(StreamName="orders")
        cloudwatch = self.watch(stack, self.aws.invoke(stack.environment))
        self.assertEqual(cloudwatch.ringing(stack, 60, 600), {"FailedRunsAlarm", "NoSuccessfulRunAlarm"})

    def test_a_pause_rings(self):
        stack = self.deploy(Schedule="rate(1 hour)")
        row = {"lease_key": {"S": "orders"}, "paused": {"S": "paused"}}
        self.aws.client("dynamodb").put_item(TableName=stack.ref("LeaseTable"), Item=row)
        self.assertEqual(self.watch(stack, self.aws.invoke(stack.environment)).ringing(stack, 60, 600), {"PausedAlarm"})

    def test_a_shard_that_nobody_can_take_rings(self):
        stack = self.deploy()
        for row in [
            {"lease_key": {"S": "orders"}, "opened_at": {"N": str(int(time.time() - 3600) * 1000)}},
            {"lease_key": {"S": "orders:shardId-000000000001"}, "lease_counter": {"S": "malformed"}},
        ]:
            self.aws.client("dynamodb").put_item(TableName=stack.ref("LeaseTable"), Item=row)
        cloudwatch = self.watch(stack, self.aws.invoke(stack.environment))
        self.assertIn("UnreadShardsAlarm", cloudwatch.ringing(stack, 60, 600))
