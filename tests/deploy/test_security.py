"""What a stack's role can reach."""

import itertools
import json
import unittest
from fnmatch import fnmatchcase

import yaml

from stack import ACCOUNT, ROOT, TEMPLATE, Loader, Stack, arn, grants

BUCKET = "arn:aws:s3:::failed"


def statement(stack: Stack, sid: str) -> dict:
    [found] = [statement for statement in stack.statements if statement["Sid"] == sid]
    return found


def row_patterns(of_table: dict) -> list[str]:
    return of_table["Condition"]["ForAllValues:StringLike"]["dynamodb:LeadingKeys"]


def matches(text: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(text, pattern) for pattern in patterns)


class SharedResources(unittest.TestCase):
    def test_a_role_reaches_its_own_rows_and_objects_and_no_other_stacks(self) -> None:
        readers = list(itertools.product(["", "orders", "orders2"], ["orders", "orders2", "refunds"]))
        for own in readers:
            stack = Stack(Namespace=own[0], StreamName=own[1], OnFailure=BUCKET)
            rows = row_patterns(statement(stack, "KeepTheLeases"))
            objects = statement(stack, "StoreFailedBatches")["Resource"]
            for other in readers:
                key = "/".join(filter(None, other))
                reached = [
                    matches(key, rows),
                    matches(f"{key}:shardId-000000000001", rows),
                    matches(f"{BUCKET}/leasehold/{key}/shardId-000000000001/2026/01/31/x", objects),
                ]
                self.assertEqual(reached, [own == other] * 3, (own, other))

    def test_a_role_reaches_the_functions_row_of_its_stream_under_any_namespace(self) -> None:
        streams = ["orders", "orders2", "refunds"]
        for namespace, own in itertools.product(["", "pay"], streams):
            rows = row_patterns(statement(Stack(Namespace=namespace, StreamName=own), "KeepTheLeases"))
            self.assertEqual([name for name in streams if matches(f"@function:{name}:0a1b2c3d", rows)], [own])

    def test_a_role_may_list_tables_and_read_only_its_streams_own_rows_in_other_lease_tables(self) -> None:
        arns = ",".join(arn("kinesis", f"stream/{name}") for name in "abcde")
        for given, keys in [
            ({}, ["orders"]),
            ({"StreamName": "a,b,c,d,e"}, list("abcde")),
            ({"StreamName": "x", "StreamArn": arns}, list("abcde")),
            ({"StreamName": "a,b", "Namespace": "app", "ExistingLeaseTable": "old"}, ["app/a", "app/b"]),
        ]:
            stack = Stack(**given)
            search = [statement(stack, sid) for sid in ("ListTheTables", "FindEarlierCheckpoints")]
            expected = {("dynamodb:ListTables", "*"), ("dynamodb:GetItem", arn("dynamodb", "table/*-LeaseTable*"))}
            self.assertEqual(grants(search), expected)
            self.assertEqual(row_patterns(search[1]), keys)

    def test_the_key_that_check_tries_needs_no_grant_of_its_own(self) -> None:
        objects = statement(Stack(OnFailure=BUCKET), "StoreFailedBatches")["Resource"]
        self.assertEqual(objects, [f"{BUCKET}/leasehold/orders/shardId-*"])
        self.assertTrue(matches(f"{BUCKET}/leasehold/orders/shardId-check", objects))

    def test_the_cargo_lambda_policy_has_the_rows_of_the_templates_role(self) -> None:
        policy = json.loads((ROOT / "deploy/cargo-lambda/function-policy.json").read_text())
        [of_table] = [it for it in policy["Statement"] if "dynamodb:UpdateItem" in it["Action"]]
        self.assertEqual(row_patterns(of_table), row_patterns(statement(Stack(), "KeepTheLeases")))

    def test_the_rows_are_those_of_the_arns_whatever_stream_name_says(self) -> None:
        for labels, names in ("x", "abcde"), ("v,w,x,y,z", "a"), ("x,y", "abc"):
            stack = Stack(StreamName=labels, StreamArn=",".join(arn("kinesis", f"stream/{name}") for name in names))
            expected = [key for name in names for key in (name, f"{name}:*", f"@function:{name}:*")]
            self.assertEqual(row_patterns(statement(stack, "KeepTheLeases")), expected)

    def test_a_role_may_delete_its_own_window_state_and_no_lease(self) -> None:
        self.assertNotIn("dynamodb:DeleteItem", dict(grants(Stack().statements)))
        arns = ",".join(arn("kinesis", f"stream/{name}") for name in "abcde")
        for given, names in [
            ({"StreamName": "a,b,c,d,e"}, "abcde"),
            ({"StreamArn": arns}, "abcde"),
            ({"Namespace": "app"}, ["app/orders"]),
        ]:
            deleting = statement(Stack(TumblingWindowInSeconds=60, **given), "DeleteWindowState")
            self.assertEqual(row_patterns(deleting), [f"{name}:window/*" for name in names])

    def test_a_bucket_must_belong_to_its_owner_or_else_to_this_account(self) -> None:
        for given, owner in ({}, ACCOUNT), ({"OnFailureBucketOwner": "111122223333"}, "111122223333"):
            stack = Stack(OnFailure=BUCKET, **given)
            self.assertEqual(
                statement(stack, "StoreFailedBatches")["Condition"], {"StringEquals": {"s3:ResourceAccount": owner}}
            )
            self.assertEqual(stack.environment["LEASEHOLD_ON_FAILURE_BUCKET_OWNER"], owner)
        self.assertNotIn("LEASEHOLD_ON_FAILURE_BUCKET_OWNER", Stack(OnFailure=arn("sqs", "failed")).environment)


class Handlers(unittest.TestCase):
    def test_an_own_handler_gets_no_handler_setting_and_may_invoke_nothing(self) -> None:
        stack = Stack(HandlerSetting="own", TargetFunctionName="", TargetTimeoutMs=60000)
        self.assertEqual(Stack().environment.keys() - stack.environment.keys(), {"LEASEHOLD_HANDLER"})
        self.assertNotIn("lambda:InvokeFunction", dict(grants(stack.statements)))

    def test_the_guides_variable_is_added_and_keeps_the_settings(self) -> None:
        page = (ROOT / "docs/guides/rust-handlers.md").read_text()
        [addition] = [line for line in page.splitlines(keepends=True) if "API_URL:" in line]
        text = (ROOT / "template.yaml").read_text().replace(" Variables:\n", " Variables:\n" + addition)
        own = TEMPLATE["Resources"]["Function"]["Properties"]
        merged = yaml.load(text, Loader)["Resources"]["Function"]["Properties"]
        added = {"API_URL": "https://api.example.com/orders"}
        self.assertEqual(merged["Environment"]["Variables"], own["Environment"]["Variables"] | added)

    def test_a_function_in_the_handler_setting_is_the_only_one_that_may_be_invoked(self) -> None:
        foreign = "arn:aws:lambda:eu-west-1:111122223333:function:handle:live"
        for name, expected in {"handle:live": arn("lambda", "function:handle:live"), foreign: foreign}.items():
            stack = Stack(HandlerSetting=f"lambda:{name}", TargetFunctionName="", TargetTimeoutMs=3000)
            invoked = [on for action, on in grants(stack.statements) if action == "lambda:InvokeFunction"]
            self.assertEqual(invoked, [expected])

    def test_the_handlers_tables_can_be_written_only_in_transactions(self) -> None:
        for count in range(1, 6):
            names = [f"table{number}" for number in range(count)]
            writing = statement(Stack(TransactionTables=",".join(names)), "CommitTheHandlersWrites")
            self.assertEqual(writing["Resource"], [arn("dynamodb", f"table/{name}") for name in names])
            expected = {"ForAnyValue:StringEquals": {"dynamodb:EnclosingOperation": ["TransactWriteItems"]}}
            self.assertEqual(writing["Condition"], expected)

    def test_condition_checks_and_descriptions_are_granted_without_a_condition_key(self) -> None:
        for count in range(1, 6):
            stack = Stack(TransactionTables=",".join(f"table{number}" for number in range(count)))
            [checking] = [it for it in stack.statements if "dynamodb:ConditionCheckItem" in it["Action"]]
            self.assertEqual(checking["Action"], ["dynamodb:ConditionCheckItem", "dynamodb:DescribeTable"])
            self.assertEqual(checking["Resource"], statement(stack, "CommitTheHandlersWrites")["Resource"])
            self.assertNotIn("Condition", checking)

    def test_the_boundary_is_on_every_role(self) -> None:
        boundary = arn("iam", "policy/boundary", region="")
        roles = Stack(PermissionsBoundaryArn=boundary).of_type("AWS::IAM::Role").values()
        self.assertEqual([role["PermissionsBoundary"] for role in roles], [boundary] * 2)


class Template(unittest.TestCase):
    def test_the_table_has_backups_and_outlives_all_but_a_failed_creation(self) -> None:
        table = TEMPLATE["Resources"]["LeaseTable"]
        self.assertEqual(table["DeletionPolicy"], "RetainExceptOnCreate")
        self.assertTrue(table["Properties"]["PointInTimeRecoverySpecification"]["PointInTimeRecoveryEnabled"])
        self.assertIn("DeletionProtectionEnabled", table["Properties"])

    def test_only_this_accounts_schedules_may_assume_the_tick_role(self) -> None:
        [trust] = Stack().resources["TickRole"]["AssumeRolePolicyDocument"]["Statement"]
        self.assertEqual(trust["Condition"], {"StringEquals": {"aws:SourceAccount": ACCOUNT}})
