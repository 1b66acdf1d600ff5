"""Parameters, Rules, the dashboard, and the limits of the services."""

import itertools
import json
import re
import unittest

from stack import ALL_CHANGED, CHANGES, CONSUMERS, MODES, OTHER_CHANGES, PARAMETERS, ROOT, SETTINGS, TEMPLATE, Refused, Stack, allows, arn, documented, grants

# Lambda tells the function its deadline and its memory, which Timeout and MemorySize set.
FROM_LAMBDA = {"LEASEHOLD_RUN_MS", "LEASEHOLD_MEMORY_MB"}
# Kinesis always enforces its quotas, so a stack has no use for this one.
FOR_STAND_INS = {"LEASEHOLD_PACE_READS"}
NAMED_OTHERWISE = {"Streams": "StreamArn", "Table": "ExistingLeaseTable", "Handler": "HandlerSetting", "Consumer": "ConsumerArn"}


class Parameters(unittest.TestCase):
    def test_each_setting_is_set_by_the_parameter_of_its_name(self):
        settings = SETTINGS.keys() - FROM_LAMBDA - FOR_STAND_INS
        stacks = [Stack(**given) for given in (ALL_CHANGED, OTHER_CHANGES, *MODES)]
        found = set()
        for stack in stacks:
            for setting in filter(lambda name: name.startswith("LEASEHOLD_"), stack.environment):
                name = setting.removeprefix("LEASEHOLD_").title().replace("_", "")
                if value := stack.parameters[NAMED_OTHERWISE.get(name, name)]:
                    self.assertEqual(stack.environment[setting], value, setting)
                    found.add(setting)
        self.assertEqual(found, settings)

    def test_the_defaults_are_those_of_the_function_but_for_the_relay_its_runs_and_bisecting(self):
        different = {name for name, value in Stack().environment.items() if SETTINGS.get(name, value) != value}
        required = "STREAMS", "TABLE", "HANDLER", "TARGET_TIMEOUT_MS"
        chosen = "RELAY_MS", "MAX_RUNS", "BISECT_BATCH_ON_FUNCTION_ERROR"
        self.assertEqual(different, {f"LEASEHOLD_{name}" for name in (*required, *chosen)})

    def test_each_parameter_has_an_effect(self):
        advice = "ALL_CHANGED (first set) must have each parameter of template.yaml (second set): edit CHANGES in tests/deploy/stack.py"
        self.assertEqual(set(ALL_CHANGED), set(PARAMETERS), advice)
        before = Stack()
        for change in CHANGES:
            after = Stack(**before.parameters | change)
            self.assertNotEqual(after.resources, before.resources, change)
            self.assertNotIn("", after.environment.values(), "the function refuses an empty setting")
            before = after

    def test_the_console_and_the_guided_deployment_ask_in_one_order(self):
        groups = TEMPLATE["Metadata"]["AWS::CloudFormation::Interface"]["ParameterGroups"]
        self.assertEqual([name for group in groups for name in group["Parameters"]], list(PARAMETERS))
        self.assertEqual([name for name in PARAMETERS if "Default" not in PARAMETERS[name]], [])

    def test_each_parameter_is_documented_with_its_default(self):
        defaults = {name: str(parameter["Default"]) or "not set" for name, parameter in PARAMETERS.items()}
        self.assertEqual(documented("settings.md", r"\w+"), defaults)

    def test_the_refusal_of_a_handlers_arn_names_a_setting_that_takes_it(self):
        for text in "Description", "ConstraintDescription":
            self.assertIn("HandlerSetting=lambda:ARN", PARAMETERS["TargetFunctionName"][text])
        for qualifier in "", ":live", ":7", ":$LATEST":
            handler = arn("lambda", f"function:handle{qualifier}")
            self.assertFalse(allows("TargetFunctionName", handler))
            stack = Stack(TargetFunctionName="", HandlerSetting=f"lambda:{handler}", TargetTimeoutMs=30000)
            self.assertEqual([it["Resource"] for it in stack.statements if it["Sid"] == "InvokeTheHandler"], [handler])

    def test_runs_per_tick_makes_that_many_equal_schedules(self):
        for count in PARAMETERS["RunsPerTick"]["AllowedValues"]:
            stack = Stack(RunsPerTick=count, RelayMs="off", ScheduleState="DISABLED", Schedule="rate(2 minutes)")
            schedules = stack.of_type("AWS::Scheduler::Schedule").values()
            self.assertEqual(list(schedules), [stack.resources["Tick"]] * count)

    def test_scaling_out_leaves_reserved_executions_for_a_hand_over_and_a_standby(self):
        for reserved in range(12):
            for runs in range(1, 6):
                for standby, room in {"false": 4, "true": 5}.items():
                    environment = Stack(ReservedConcurrency=reserved, MaxRuns=runs, Standby=standby).environment
                    expected = max(1, min(runs, reserved - room)) if reserved else runs
                    self.assertEqual(environment["LEASEHOLD_MAX_RUNS"], str(expected), (reserved, runs, standby))
        self.assertNotIn("LEASEHOLD_MAX_RUNS", Stack(RelayMs="off").environment)

    def test_enhanced_fan_out_registers_a_consumer_with_each_stream(self):
        for count in range(1, 6):
            names = "abcde"[:count]
            streams = [arn("kinesis", f"stream/{name}") for name in names]
            for given in {"StreamName": ",".join(names)}, {"StreamArn": ",".join(streams)}:
                stack = Stack("s" * 128, EnhancedFanOut="true", **given)
                consumers = stack.of_type("AWS::Kinesis::StreamConsumer")
                self.assertEqual([consumer["StreamARN"] for consumer in consumers.values()], streams)
                self.assertEqual(len({it["ConsumerName"] for it in consumers.values() if len(it["ConsumerName"]) <= 128}), count)
                arns = [stack.ref(key) for key in consumers]
                self.assertEqual(stack.environment["LEASEHOLD_CONSUMER"], ",".join(arns))
                self.assertCountEqual([on for action, on in grants(stack.statements) if action == "kinesis:SubscribeToShard"], arns)

    def test_with_a_stream_role_the_functions_own_role_may_not_subscribe(self):
        stack = Stack(ConsumerArn=CONSUMERS, StreamRoleArn=arn("iam", "role/stream-reader", region=""))
        self.assertEqual([action for action, _ in grants(stack.statements) if action.startswith("kinesis:")], [])

    def test_the_export_is_configured_by_the_standard_variables(self):
        def variables(**given):
            return {name: value for name, value in Stack(**given).environment.items() if name.startswith("OTEL_")}

        self.assertEqual(variables(), {})
        for ratio in "0", "0.01":
            self.assertEqual(variables(OtelSampleRatio=ratio),
                             {"OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": ratio})
        self.assertEqual(variables(OtelXRayHeader="true"), {"OTEL_PROPAGATORS": "tracecontext,xray"})
        self.assertEqual(variables(OtelMetricsTemporality="delta"), {"OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE": "delta"})
        for secret in "otlp/headers", arn("secretsmanager", "secret:otlp/headers-a1B2c3"):
            self.assertEqual(variables(OtelHeadersSecret=secret), {"OTEL_EXPORTER_OTLP_HEADERS": "{{resolve:secretsmanager:%s}}" % secret})
            self.assertEqual(Stack(OtelHeadersSecret=secret).statements, Stack().statements)

    def test_lambda_drops_neither_details_nor_metrics_at_any_log_level(self):
        for level in PARAMETERS["LogLevel"]["AllowedValues"]:
            stack = Stack(LogLevel=level)
            self.assertEqual(stack.environment["RUST_LOG"], level)
            self.assertEqual(stack.resources["Function"]["LoggingConfig"]["ApplicationLogLevel"], "TRACE")


class Rules(unittest.TestCase):
    def test_contradictions_are_refused_by_name(self):
        for given in [
            {"StreamName": ""},
            {"SourceTable": "orders"},
            {"TargetFunctionName": ""},
            {"HandlerSetting": "count"},
            {"TargetTimeoutMs": ""},
            {"TargetTimeoutMs": "", "HandlerSetting": "lambda:handle", "TargetFunctionName": ""},
            {"TargetTimeoutMs": "", "HandlerSetting": f"lambda:{arn('lambda', 'function:handle')}", "TargetFunctionName": ""},
            {"HandlerSetting": "jsonl:/tmp/records", "TargetFunctionName": ""},
            {"TargetTimeoutMs": 1000, "HandlerSetting": "count", "TargetFunctionName": ""},
            {"MaximumRetryAttempts": 0},
            {"MaximumRecordAgeInSeconds": 60},
            {"MaximumRecordAgeInSeconds": 59, "OnFailure": "discard"},
            {"ParkFailingKeys": "true"},
            {"ParkFailingKeys": "true", "OnFailure": "discard"},
            {"ParkFailingKeys": "true", "OnFailure": "arn:aws:s3:::failed", "MaximumRecordAgeInSeconds": 3600},
            {"OnFailureKmsKeyArn": arn("kms", "key/1")},
            {"OnFailureKmsKeyArn": arn("kms", "key/1"), "OnFailure": "discard"},
            {"TransactionTables": "balances", "ParallelizationFactor": 2},
            {"TransactionTables": "balances", "Until": "2099-01-01T00:00:00Z"},
            {"TransactionTables": "balances", "HandlerSetting": "count", "TargetFunctionName": ""},
            {"TransactionTables": arn("dynamodb", "table/balances")},
            {"EnhancedFanOut": "true", "ConsumerArn": CONSUMERS},
            {"EnhancedFanOut": "true", "StreamRoleArn": arn("iam", "role/stream-reader", region="")},
            {"ConsumerArn": arn("kinesis", "stream/orders")},
            {"TumblingWindowInSeconds": 60, "ParallelizationFactor": 2},
            {"TumblingWindowInSeconds": 60, "HandlerSetting": "count", "TargetFunctionName": ""},
            {"TransactionTables": "balances", "TumblingWindowInSeconds": 60},
            {"RunsPerTick": 2},
            {"OnFailureBucketOwner": "123456789012"},
            {"StreamRoleExternalId": "id"},
            {"SubnetIds": "subnet-0a"},
            {"SecurityGroupIds": "sg-0a"},
            {"HandlerSetting": "own"},
            {"HandlerSetting": "lambda:*", "TargetFunctionName": ""},
            {"Timeout": 1801},
            {"StreamName": "a,b,c,d,e,f"},
            {"StreamName": "a, b"},
            {"StreamArn": arn("kinesis", "stream/a") + ","},
            {"OnFailure": "arn:aws:s3:::bucket/prefix"},
            {"Filter": '{"data":'},
            {"OtelEndpoint": "localhost:4318"},
            {"OtelSampleRatio": 1.5},
            {"OtelHeadersSecret": "authorization=Bearer token"},
            {"OtelHeadersSecret": "one}}{{resolve:ssm:two"},
            {"TargetFunctionName": "handle:${aws:username}"},
            {"LayerArn": arn("lambda", "layer:collector")},
        ]:
            with self.subTest(given), self.assertRaisesRegex(Refused, next(iter(given))):
                Stack(**given)

    def test_the_pattern_of_the_age_is_its_range(self):
        for age in [*range(-2, 1100), *range(1100, 1_100_000, 97), *range(603_900, 605_100)]:
            self.assertEqual(allows("MaximumRecordAgeInSeconds", str(age)), age == -1 or 60 <= age <= 604_800, age)

    def test_no_parameter_can_put_a_wildcard_into_the_role(self):
        plain = Stack(**ALL_CHANGED).parameters | {"TargetFunctionName": "handle", "HandlerSetting": "lambda:handle"}
        for name in re.findall(r"\w+", json.dumps(TEMPLATE["Resources"]["FunctionRole"])):
            if name in PARAMETERS:
                self.assertFalse(allows(name, plain[name] + "*"), name)


class Selects(unittest.TestCase):
    """Some evaluators resolve both branches of an Fn::If, so no Select may rely on its branch being left out."""

    def selects(self, node):
        if isinstance(node, dict):
            yield from [node] if "Fn::Select" in node else []
            node = list(node.values())
        for part in node if isinstance(node, list) else []:
            yield from self.selects(part)

    def shapes(self):
        """Valid parameters, with every form and length of those that a Select splits."""
        yield from (ALL_CHANGED, OTHER_CHANGES, *MODES)
        table = arn("dynamodb", "table/orders")
        for source in "orders", table, f"{table}/stream/2026-01-31T08:00:00.000":
            yield {"StreamName": "", "SourceTable": source}
        for count, has_arns in itertools.product(range(1, 6), (False, True)):
            names = [letter * 3 for letter in "abcde"[:count]]
            arns = [arn("kinesis", f"stream/{name}") for name in names if has_arns]
            yield {"StreamName": ",".join(names), "StreamArn": ",".join(arns), "TransactionTables": ",".join(names)}
        for handler in "count", "own", "jsonl:-", "lambda:handle", f"lambda:{arn('lambda', 'function:handle:live')}":
            timeout = 3000 if handler.startswith("lambda:") else ""
            yield {"TargetFunctionName": "", "HandlerSetting": handler, "TargetTimeoutMs": timeout}
        for destination in "discard", arn("sqs", "failed"), arn("sns", "failed"), "arn:aws:s3:::failed":
            yield {"OnFailure": destination}

    def test_every_select_is_in_range_in_every_branch(self):
        selects = list(self.selects(TEMPLATE))
        self.assertEqual(len(selects), (ROOT / "template.yaml").read_text().count("!Select"))
        out_of_range = {}
        for given in self.shapes():
            stack = Stack(**given)
            for number, select in enumerate(selects):
                try:
                    stack.resolve(select)
                except IndexError:
                    out_of_range.setdefault(number, (select, given))
        self.assertEqual(list(out_of_range.values()), [])

    def test_every_parameter_that_a_select_splits_has_several_shapes(self):
        split = PARAMETERS.keys() & re.findall(r"\w+", json.dumps(list(self.selects(TEMPLATE))))
        self.assertEqual(split, {"StreamName", "StreamArn", "SourceTable", "TransactionTables", "HandlerSetting", "OnFailure"},
                         "add the forms of a new parameter to `shapes`")


class Trust(unittest.TestCase):
    def principals(self, **given):
        policy = Stack(**given).resources["FunctionRole"]["AssumeRolePolicyDocument"]
        return [statement["Principal"] for statement in policy["Statement"]]

    def test_only_lambda_and_the_named_principal_may_assume_the_role(self):
        service = {"Service": "lambda.amazonaws.com"}
        self.assertEqual(self.principals(), [service])
        for name in "user/ann@example.com", "role/aws-reserved/sso.amazonaws.com/AWSReservedSSO_Admin_1":
            named = arn("iam", name, region="")
            self.assertEqual(self.principals(TrustedPrincipalArn=named), [service, {"AWS": named}])

    def test_everyone_an_account_and_a_session_are_refused(self):
        for value in "*", "123456789012", arn("iam", "root", region=""), arn("sts", "assumed-role/a/b", region=""):
            self.assertFalse(allows("TrustedPrincipalArn", value), value)


class Keys(unittest.TestCase):
    """The services call KMS for the function, so test_function.py cannot see these calls."""

    def statement(self, **given):
        [found] = [statement for statement in Stack(**given).statements if "kms:Decrypt" in statement["Action"]]
        return grants([found]), found["Condition"]["StringLike"]["kms:ViaService"]

    def test_a_destinations_key_is_usable_only_through_its_service(self):
        key = arn("kms", "key/1")
        for service, to in {"sqs": arn("sqs", "q.fifo"), "sns": arn("sns", "t"), "s3": "arn:aws:s3:::bin"}.items():
            expected = {("kms:Decrypt", key), ("kms:GenerateDataKey", key)}, f"{service}.*.amazonaws.com*"
            self.assertEqual(self.statement(OnFailure=to, OnFailureKmsKeyArn=key), expected)

    def test_keys_of_streams_and_table_only_decrypt(self):
        keys = [arn("kms", "key/1"), arn("kms", "key/2")]
        both = ["kinesis", "dynamodb"]
        for given, services in ({}, ["kinesis"]), ({"ExistingLeaseTable": "leases"}, both), ({"TransactionTables": "sums"}, both):
            expected = {("kms:Decrypt", key) for key in keys}, [f"{name}.*.amazonaws.com*" for name in services]
            self.assertEqual(self.statement(KmsKeyArn=",".join(keys), **given), expected)


class Limits(unittest.TestCase):
    def test_the_longest_names_fit(self):
        names = [letter * 128 for letter in "abcde"]
        longest = {
            "StreamName": ",".join(names),
            "StreamArn": ",".join(arn("kinesis", f"stream/{name}") for name in names),
            "Namespace": "n" * 64,
            "ExistingLeaseTable": "t" * 255,
            "OnFailure": arn("sns", "t" * 256),
        }
        stack = Stack("s" * 128, **ALL_CHANGED | longest)
        self.assertLessEqual(len(json.dumps(stack.environment)), 4096)
        for to in longest["OnFailure"], "arn:aws:s3:::" + "b" * 63:
            statements = Stack(**stack.parameters | {"OnFailure": to}).statements
            self.assertLessEqual(len(json.dumps(statements)), 10_240)
        self.assertLessEqual(len(stack.resources["Function"]["Description"]), 256)

    def test_names_of_100_characters_fit_with_fan_out_and_windows_or_transactions(self):
        names = ",".join(letter * 100 for letter in "abcde")
        given = {"StreamName": names, "Namespace": "n" * 64, "ExistingLeaseTable": "t" * 100, "EnhancedFanOut": "true",
                 "OnFailure": "arn:aws:s3:::" + "b" * 63}
        for mode in {"TumblingWindowInSeconds": 60}, {"TransactionTables": names}:
            stack = Stack("s" * 128, **given | mode)
            self.assertLessEqual(len(json.dumps(stack.environment)), 4096)
            self.assertLessEqual(len(json.dumps(stack.statements)), 10_240)

    def test_the_longest_filter_fits_beside_the_defaults(self):
        pattern = "{" + " " * (PARAMETERS["Filter"]["MaxLength"] - 2) + "}"
        self.assertLessEqual(len(json.dumps(Stack(Filter=pattern).environment)), 4096)


class Dashboard(unittest.TestCase):
    def test_it_shows_each_alarm(self):
        for stack in Stack(), Stack(**ALL_CHANGED):
            widget = json.loads(stack.resources["Dashboard"]["DashboardBody"])["widgets"][0]
            alarms = [stack.ref(name, "Arn") for name in stack.of_type("AWS::CloudWatch::Alarm")]
            self.assertCountEqual(widget["properties"]["alarms"], alarms)
