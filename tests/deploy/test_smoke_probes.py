"""The smoke test's handler, and its probes' verdicts on replies that the stand-ins never give."""

import base64
import contextlib
import io
import itertools
import os
import re
import sys
import threading
import unittest
from unittest.mock import Mock, patch

from botocore.exceptions import ClientError, ConnectionClosedError, EventStreamError, ReadTimeoutError

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from smoke import report, stack, target
from smoke.cloud import Cloud, Unexpected
from smoke.probes import PROBES, cpu, fan_out
from smoke.scenario import Scenario

TWICE = "Transaction request cannot include multiple operations on one item"


def scenario(client):
    cloud = Cloud(Mock(region_name="eu-west-1", client=Mock(return_value=client)))
    test = Mock(cloud=cloud, outputs={"LEASEHOLD_TRANSACTION_TABLES": "totals"})
    test.name = stack.random_name()
    return test


class Handler(unittest.TestCase):
    def test_it_returns_each_kind_of_action_on_an_item_of_its_own(self):
        record = {"eventID": "shard:1", "kinesis": {"data": base64.b64encode(b"1"), "partitionKey": "key"}}
        with patch.dict(os.environ, TOTALS="totals"), contextlib.redirect_stdout(io.StringIO()):
            reply = target.handler({"Records": [record], "transactional": True}, None)
        actions = {kind: action for entry in reply["TransactItems"] for kind, action in entry.items()}
        self.assertCountEqual(actions, ["Update", "Put", "Delete", "ConditionCheck"])
        self.assertEqual(len({str(action.get("Key") or action["Item"]) for action in actions.values()}), 4)


class EmptyReplies(unittest.TestCase):
    def test_one_empty_reply_does_not_end_the_queue(self):
        one, two = ({"Messages": [{"Body": body, "ReceiptHandle": body}]} for body in ("one", "two"))
        test = scenario(Mock(receive_message=Mock(side_effect=[{}, one, {}, two, {}, {}])))
        test.outputs["QueueUrl"] = "queue"
        self.assertEqual(Scenario.receive(test), ["one", "two"])

    def test_a_log_line_is_measured_after_an_empty_page(self):
        logs = Mock()
        logs.get_paginator().paginate.return_value = [{"events": []}, {"events": [{"message": "cut"}]}]
        test = scenario(logs)
        test.outputs["LogGroupName"] = "group"
        self.assertRaisesRegex(Unexpected, "expected 65536, found 3", PROBES["log-line-size"], test)


class ShardEnds(unittest.TestCase):
    def with_empty_pages(self, count):
        """A scenario whose closed shard has its only record after so many empty pages. Its child never ends."""

        def get_records(**request):
            shard, page = request["ShardIterator"]
            if (shard, page) == ("parent", count):
                return {"Records": [{"SequenceNumber": "1"}], "ChildShards": [{"ShardId": "child"}]}
            return {"Records": [], "MillisBehindLatest": 0, "NextShardIterator": (shard, page + 1)}

        test = Mock(shards=lambda: [{"ShardId": "child", "ParentShardId": "parent"}])
        test.parent = "parent"
        kinesis = test.cloud.client()
        kinesis.get_records.side_effect = get_records
        kinesis.get_shard_iterator = lambda **request: {"ShardIterator": (request["ShardId"], 0)}
        return test

    def test_only_the_parent_is_read_through_empty_pages(self):
        pages = {"shard-end": 200 + 3, "child-shards": 200, "sequence-order": 200, "iterator-reuse": 2 * 200}
        for name, expected in pages.items():
            with self.subTest(name):
                test = self.with_empty_pages(199)
                PROBES[name](test)
                self.assertEqual(test.cloud.client().get_records.call_count, expected)

    def test_a_parent_without_an_end_is_reported(self):
        for name in "shard-end", "child-shards":
            self.assertRaisesRegex(Unexpected, "200 pages", PROBES[name], self.with_empty_pages(200))


class LongSubscriptions(unittest.TestCase):
    def check(self, name, last):
        """Runs a probe whose subscriptions each bring 25 empty events, and then the `last`."""

        def subscribe(**_):
            events = [{"Records": [], "ContinuationSequenceNumber": "1"}] * 25 + [last]
            return {"EventStream": ({"SubscribeToShardEvent": event} for event in events)}

        test = scenario(Mock(subscribe_to_shard=subscribe, put_record=Mock(return_value={"SequenceNumber": "2"})))
        test.outputs["LEASEHOLD_CONSUMER"] = "consumer"
        test.shards = lambda: [{"ShardId": "a", "HashKeyRange": {"StartingHashKey": "0"}}]
        with patch.object(fan_out, "children", return_value=["a", "b"]), patch("time.sleep"):
            return report.verdict("both", PROBES[name], test)[0]

    def test_a_closed_shard_may_name_its_children_late(self):
        self.assertEqual(self.check("last-event", {"ChildShards": [{"ShardId": "a"}, {"ShardId": "b"}]}), "holds")
        self.assertEqual(self.check("last-event", {"Records": []}), "BROKEN")

    def test_the_record_after_a_continuation_may_come_late(self):
        self.assertEqual(self.check("continuation", {"Records": [{"SequenceNumber": "2"}]}), "holds")
        self.assertEqual(self.check("continuation", {"Records": [{"SequenceNumber": "3"}]}), "BROKEN")


class LateStart(unittest.TestCase):
    def verdict(self, delay):
        """The abandoned call's handler starts so many seconds after the request, or with None never."""
        client = Mock(invoke=Mock(side_effect=ReadTimeoutError(endpoint_url="")))
        client.get_function_configuration.return_value = {"Environment": {"Variables": {"TOTALS": "totals"}}}
        test = scenario(client)
        test.log = lambda: [] if delay is None else [{"started_at": 1000 + delay}]
        seconds = itertools.count()
        with patch("time.time", return_value=1000), patch("time.sleep"), patch("time.monotonic", seconds.__next__):
            verdict = report.verdict("account", PROBES["late-start"], test)

        changes = [call.kwargs for call in client.update_function_configuration.call_args_list]
        self.assertEqual(
            [change["Environment"]["Variables"] for change in changes if "Environment" in change],
            [{"TOTALS": "totals", "INIT_SECONDS": "8"}, {"TOTALS": "totals"}],
        )
        return ": ".join(verdict)

    def test_it_reports_whether_and_when_the_handler_ran(self):
        self.assertRegex(self.verdict(8.4), "^holds: .* ran 8.4 s after")
        self.assertRegex(self.verdict(None), "^holds: .* never ran")
        self.assertRegex(self.verdict(10.5), "^BROKEN: .* ran 10.5 s after")


class TableClock(unittest.TestCase):
    def verdict(self, ahead):
        """Every second connection reaches a host that is so many seconds `ahead`. Calls reuse an idle connection."""
        idle = list(reversed(range(20)))
        overlap = threading.Event()

        def update_item(**_):
            connection = idle.pop()
            if connection:
                overlap.set()
            # The first call lasts until a second has begun. Only a probe that calls in turn reaches the timeout.
            overlap.wait(10)
            overlap.set()
            idle.append(connection)
            date = f"Mon, 04 Jan 2027 12:00:{ahead * (connection % 2):02} GMT"
            return {"ResponseMetadata": {"HTTPHeaders": {"date": date}}}

        test = scenario(Mock(update_item=update_item))
        test.row = lambda _: {}
        with patch("smoke.probes.dynamodb.time", monotonic=lambda: 0):
            return report.verdict("both", PROBES["table-clock"], test)

    def test_hosts_that_disagree_break_the_assumption(self):
        self.assertEqual(self.verdict(30), ("BROKEN", "the Date headers disagree by 29.0 s"))

    def test_hosts_that_nearly_agree_do_not(self):
        self.assertEqual(self.verdict(2), ("holds", ""))


class NoAnswer(unittest.TestCase):
    def test_a_call_without_an_answer_fails_the_probe_and_the_test(self):
        for kind in ReadTimeoutError, ConnectionClosedError:
            test = scenario(Mock(update_item=Mock(side_effect=kind(endpoint_url="http://127.0.0.1:1"))))
            test.row = lambda _: {}
            with contextlib.redirect_stdout(io.StringIO()) as output:
                self.assertFalse(report.check({"atomic-condition": "both"}, PROBES, test))
            self.assertRegex(output.getvalue(), "PROBE FAILED +atomic-condition .*127.0.0.1:1.*\nPROBE FAILED: 1\n")


class Probes(unittest.TestCase):
    def item_twice(self, code, **more):
        error = ClientError({"Error": {"Code": code, "Message": TWICE}, **more}, "TransactWriteItems")
        return PROBES["item-twice"](scenario(Mock(transact_write_items=Mock(side_effect=error), get_item=dict)))

    def test_the_form_in_which_an_item_named_twice_is_refused_is_reported(self):
        self.assertEqual(self.item_twice("ValidationException"), f"ValidationException: {TWICE}")
        with self.assertRaisesRegex(Unexpected, "TransactionCanceledException without reasons"):
            self.item_twice("TransactionCanceledException")
        with self.assertRaisesRegex(Unexpected, r"with the reasons \['None', 'ValidationError'\]"):
            reasons = [{"Code": "None"}, {"Code": "ValidationError"}]
            self.item_twice("TransactionCanceledException", CancellationReasons=reasons)

    def one_subscription(self, conflict, takes_over=True):
        """The verdict if a subscription within 5 s of another is refused as a `call`, by an `event`, or not at all."""
        slept, calls = [], []

        def events(number, is_conflict):
            def has_ended():
                if len(calls) == number:
                    return is_conflict and conflict == "event"
                return takes_over or calls[number] - calls[number - 1] < 5

            while not has_ended():
                yield {"SubscribeToShardEvent": {"Records": []}}
            raise EventStreamError({"Error": {"Code": "ResourceInUseException"}}, "SubscribeToShard")

        def subscribe(**_):
            since = sum(slept) - calls[-1] if calls else 60
            calls.append(sum(slept))
            if since < 1 or (since < 5 and conflict == "call"):
                code = "LimitExceededException" if since < 1 else "ResourceInUseException"
                raise ClientError({"Error": {"Code": code}}, "SubscribeToShard")
            return {"EventStream": events(len(calls), since < 5)}

        test = scenario(Mock(subscribe_to_shard=subscribe))
        test.outputs["LEASEHOLD_CONSUMER"] = "consumer"
        with patch.object(fan_out, "children", return_value=["a", "b"]), patch("time.sleep", slept.append):
            return PROBES["one-subscription"](test)

    def test_a_second_subscription_may_be_refused_as_a_call_or_by_an_event(self):
        self.assertIn("call", self.one_subscription("call"))
        self.assertIn("event", self.one_subscription("event"))
        self.assertRaises(Unexpected, self.one_subscription, None)

    def test_a_subscription_that_a_conflict_ended_shows_no_take_over(self):
        self.assertRaisesRegex(Unexpected, "went on", self.one_subscription, "event", takes_over=False)

    def cpu_quota(self, share, longest_stop):
        test = scenario(Mock(get_function_configuration=Mock(return_value={"MemorySize": 128})))
        found = {"share": share, "longest_stop": longest_stop, "machine": "aarch64"}
        with patch.object(Cloud, "invoke", return_value=(None, found)):
            return PROBES["cpu-quota"](test)

    def test_another_cpu_quota_or_a_long_stop_breaks_the_assumption(self):
        self.assertIn("7.0% of a core on aarch64", self.cpu_quota(0.07, 0.02))
        for measured in (0.04, 0.02), (0.14, 0.02), (0.07, 1):
            self.assertRaises(Unexpected, self.cpu_quota, *measured)

    def test_the_assumed_quota_is_the_codes(self):
        [memory] = re.findall(r"MB_PER_VCPU: u32 = ([\d_]+)", (ROOT / "src/util/vcpu.rs").read_text())
        self.assertEqual(int(memory), cpu.MB_PER_VCPU)

    def test_a_failed_nested_change_set_is_reported_and_deleted(self):
        client = Mock(create_change_set=Mock(return_value={"Id": "id"}))
        client.describe_change_set.return_value = {"Status": "FAILED", "StatusReason": "no match for the pattern"}
        with self.assertRaisesRegex(Unexpected, "no match for the pattern"):
            PROBES["nested-change-set"](scenario(client))
        self.assertTrue(client.create_change_set.call_args.kwargs["IncludeNestedStacks"])
        client.delete_change_set.assert_called_once_with(ChangeSetName="id")
        client.execute_change_set.assert_not_called()
