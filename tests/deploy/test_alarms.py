"""Metric points, stamped as the services stamp them, replayed against the template's alarms.

Lambda sends a run's metrics when it ends and stamps them with its start. The function's own lines carry the time at
which they are written. test_function.py feeds the same model with lines of the real binary.
"""

import random
import re
import unittest

from cloudwatch import CloudWatch, identity, is_alarm
from stack import ALL_CHANGED, METRICS, PARAMETERS, ROOT, Stack, arn

MINUTE, HOUR, DAY = 60, 3600, 86400
HEALTHY = {"Records": 50, "FilteredRecords": 5, "LagMilliseconds": 900, "UnreadShards": 0, "Throttles": 2}
HEALTHY |= dict.fromkeys(["GivenUpRecords", "Gaps", "LeasesLost"], 0)


class Account(CloudWatch):
    def of_lambda(self, stack, name, value, start, end):
        self.put(identity("AWS/Lambda", name, {"FunctionName": stack.ref("Function")}), value, start, end)

    def run(self, stack, start, length, outcome="succeeds", **metrics):
        end = start + length
        for at in range(start + MINUTE, end, MINUTE):
            self.log(stack, at, HEALTHY | metrics)
        if outcome != "is killed":
            ended = {"SuccessfulRuns": int(outcome == "succeeds"), "FailedRuns": int(outcome == "fails")}
            self.log(stack, end, HEALTHY | metrics | ended)
        self.of_lambda(stack, "Errors", int(outcome != "succeeds"), start, end)

    def relay(self, stack, start, end, **metrics):
        """Ticks up to 59 s late. The first that finds a release near stays; the others return at once."""
        timeout, ahead = int(stack.parameters["Timeout"]), int(stack.parameters["RelayMs"]) // 1000
        jitter, release = random.Random(start), start
        for minute in range(start, end, MINUTE):
            tick = minute + jitter.randrange(60)
            if release - tick <= ahead:
                release = min(tick + timeout - 5, end)
                self.run(stack, tick, release - tick, **metrics)
            else:
                self.run(stack, tick, 1, **metrics)


class Model(unittest.TestCase):
    def test_it_gives_the_states_in_the_user_guide(self):
        for data, needed, expected in [
            ("0-X-X", 3, "..."),
            ("-----", 3, ".A."),
            ("0XX-X", 3, "AAA"),
            ("--X--", 3, "AA."),
            ("0-X-X", 2, "AAA"),
            ("00X0X", 2, "AAA"),
            ("0-X--", 2, ".A."),
            ("----0", 2, ".A."),
            ("---X-", 2, "AA."),
        ]:
            breaches = [{"0": False, "X": True, "-": None}[point] for point in reversed(data)]
            states = [is_alarm(breaches, 3, needed, missing) for missing in ("missing", "breaching", "notBreaching")]
            self.assertEqual(states, [state == "A" for state in expected], data)

    def test_the_replayed_metrics_are_the_functions(self):
        self.assertLessEqual(HEALTHY.keys(), METRICS)

    def test_an_alarm_on_five_minutes_of_errors_misses_a_long_run(self):
        stack, account = Stack(), Account()
        stack.resources["ErrorsAlarm"]["EvaluationPeriods"] = 1
        account.relay(stack, 0, HOUR)
        account.run(stack, 1000, 900, "is killed")
        self.assertEqual(account.ringing(stack, 1000, HOUR), set())


class Alarms(unittest.TestCase):
    """Points can be seen at once, and the evaluation range is that of the guide's example."""

    delay, extra_periods = 0, 2

    def account(self):
        return Account(self.delay, self.extra_periods)

    def assert_rings(self, account, stack, alarms, at, within):
        """Quiet before `at`, and then exactly these alarms."""
        self.assertEqual(account.ringing(stack, at - 10 * MINUTE, at - 1), set())
        self.assertEqual(account.ringing(stack, at, at + within + self.delay), alarms)

    def healthy(self, stack):
        account = self.account()
        account.relay(stack, 0, 2 * HOUR)
        return account

    def test_a_normal_day_is_quiet(self):
        stack, account = Stack(), self.account()
        account.relay(stack, 0, DAY + HOUR)
        for at in range(0, DAY, HOUR):
            # What a reshard looks like.
            account.run(stack, at, 90, UnreadShards=2, LagMilliseconds=400_000, Throttles=200)
        self.assertEqual(account.ringing(stack, HOUR, DAY + HOUR), set())

    def test_a_new_stack_is_quiet_until_its_first_run_is_overdue(self):
        for limit in PARAMETERS["NoRunAlarm"]["AllowedValues"]:
            stack, account = Stack(NoRunAlarm=limit), Account(self.delay, self.extra_periods, created=0)
            self.assertEqual(account.ringing(stack, 0, 4 * MINUTE), set())
            self.assert_rings(account, stack, {"NoSuccessfulRunAlarm"}, limit, MINUTE)

    def test_the_first_hour_is_quiet(self):
        stack, account = Stack(), Account(self.delay, self.extra_periods, created=0)
        account.relay(stack, MINUTE, HOUR)
        self.assertEqual(account.ringing(stack, 0, HOUR), set())

    def test_a_run_that_fails_or_is_killed_is_seen_however_long_it_lasted(self):
        for length in 1, 900, PARAMETERS["Timeout"]["MaxValue"]:
            for outcome, alarms in {"fails": {"FailedRunsAlarm", "ErrorsAlarm"}, "is killed": {"ErrorsAlarm"}}.items():
                with self.subTest(length=length, outcome=outcome):
                    stack = Stack(Timeout=max(length, 900))
                    account = self.healthy(stack)
                    account.run(stack, HOUR - length, length, outcome)
                    self.assert_rings(account, stack, alarms, HOUR, MINUTE)
                    self.assertEqual(account.ringing(stack, HOUR + 45 * MINUTE, 2 * HOUR), set())

    def test_one_event_is_enough(self):
        for metric in "GivenUpRecords", "Gaps", "LeasesLost":
            account = self.healthy(stack := Stack())
            account.run(stack, HOUR, 1, **{metric: 1})
            self.assert_rings(account, stack, {f"{metric}Alarm"}, HOUR, 2 * MINUTE)

    def test_lasting_trouble_on_one_stream_is_seen_beside_a_healthy_one(self):
        for alarm, metrics, minutes in [
            ("UnreadShardsAlarm", {"UnreadShards": 1}, 5),
            ("LagTooHighAlarm", {"LagMilliseconds": 300_000}, 5),
            ("StreamThrottlesAlarm", {"Throttles": 30}, 15),
        ]:
            account = self.healthy(stack := Stack(StreamName="orders,refunds"))
            account.relay(stack, HOUR, 2 * HOUR, **metrics)
            self.assert_rings(account, stack, {alarm}, HOUR, minutes * MINUTE)

    def test_a_forgotten_pause_is_told_from_a_short_one(self):
        for minutes, alarms in (40, set()), (70, {"PausedAlarm"}):
            account = self.healthy(stack := Stack())
            account.relay(stack, 30 * MINUTE, (30 + minutes) * MINUTE, Paused=1)
            self.assert_rings(account, stack, alarms, 80 * MINUTE, 10 * MINUTE)

    def test_a_nightly_job_that_is_paused(self):
        stack, account = Stack(Schedule="rate(1 day)", NoRunAlarm=93600), self.account()
        account.run(stack, 0, 20)
        account.run(stack, DAY, 1, Paused=1)
        self.assert_rings(account, stack, {"PausedAlarm"}, DAY, 2 * MINUTE)

    def test_a_throttled_tick(self):
        account = self.healthy(stack := Stack())
        account.of_lambda(stack, "Throttles", 1, HOUR, HOUR)
        self.assert_rings(account, stack, {"FunctionThrottlesAlarm"}, HOUR, MINUTE)

    def test_a_dead_letter(self):
        account = self.healthy(stack := Stack())
        queue = {"QueueName": stack.ref("DeadLetters")}
        account.put(identity("AWS/SQS", "ApproximateNumberOfMessagesVisible", queue), 1, HOUR, HOUR)
        self.assert_rings(account, stack, {"DeadLettersAlarm"}, HOUR, MINUTE)

    def test_another_stack_on_the_stream_neither_raises_nor_silences_an_alarm(self):
        for namespace in "", "replay":
            account = self.healthy(live := Stack())
            other = Stack("other", Namespace=namespace)
            account.relay(other, 0, 3 * HOUR, LagMilliseconds=10**8, Gaps=1)
            self.assert_rings(account, live, {"NoSuccessfulRunAlarm"}, 2 * HOUR, 16 * MINUTE)
            self.assertEqual(account.ringing(other, HOUR, HOUR), {"LagTooHighAlarm", "GapsAlarm"})

    def test_runs_that_stop_when_caught_up_are_quiet_until_they_lag_fail_or_cease(self):
        stack = Stack(Monitoring="lean", StopWhenCaughtUp="true")
        for trouble, alarms, minutes in [
            ({"LagMilliseconds": 300_000}, {"LagTooHighAlarm"}, 5),
            ({"outcome": "fails"}, {"FailedRunsAlarm", "ErrorsAlarm"}, 2),
            (None, {"NoSuccessfulRunAlarm"}, 16),
        ]:
            account, jitter = self.account(), random.Random(0)
            for minute in range(0, HOUR, MINUTE):
                account.run(stack, minute + jitter.randrange(58), 1, LagMilliseconds=119_000)
            for minute in range(HOUR, 2 * HOUR, MINUTE) if trouble else ():
                account.run(stack, minute, 1, **trouble)
            self.assert_rings(account, stack, alarms, HOUR, minutes * MINUTE)

    def test_a_sparse_schedule_is_quiet_until_a_run_is_missed(self):
        for every, limit in (HOUR, 7200), (DAY, 93600):
            stack, account = Stack(NoRunAlarm=limit), self.account()
            account.run(stack, 0, 5)
            account.run(stack, every + 59, 1800)
            self.assertEqual(account.ringing(stack, every - 30 * MINUTE, every + HOUR), set())
            self.assert_rings(account, stack, {"NoSuccessfulRunAlarm"}, every + 1859 + limit, MINUTE)

    def test_the_single_report_of_a_short_hourly_run_counts(self):
        stack, account = Stack(NoRunAlarm=7200), self.account()
        account.run(stack, 0, 20)
        account.run(stack, HOUR, 20, UnreadShards=3, LagMilliseconds=10**7)
        self.assert_rings(account, stack, {"UnreadShardsAlarm", "LagTooHighAlarm"}, HOUR, 6 * MINUTE)

    def test_the_runs_of_one_tick_may_count_each_others_shards_as_unread(self):
        for runs in [(0, 20, 5), (10, 20, 0)], [(0, 5, 15), (30, 70, 10), (58, 89, 5), (59, 89, 0)]:
            stack, account = Stack(NoRunAlarm=7200, MaxShards=5, RunsPerTick=len(runs)), self.account()
            account.run(stack, 0, 20)
            for late, length, unread in runs:
                account.run(stack, HOUR + late, length, UnreadShards=unread)
            self.assertEqual(account.ringing(stack, HOUR, HOUR + 20 * MINUTE), set())

    def test_shards_that_such_runs_leave_minute_after_minute_are_seen(self):
        account = self.healthy(stack := Stack(MaxShards=5, RunsPerTick=2))
        account.relay(stack, HOUR, 2 * HOUR, UnreadShards=1)
        self.assert_rings(account, stack, {"UnreadShardsAlarm"}, HOUR, 5 * MINUTE)

    def test_a_filter_that_matches_nothing_is_told_from_an_idle_stream_and_a_rare_match(self):
        for filtered, matched, alarms in (9, 0, {"EverythingFilteredAlarm"}), (0, 0, set()), (9, 1, set()):
            stack, account = Stack(Filter=ALL_CHANGED["Filter"]), self.account()
            for at in range(0, DAY, 10 * MINUTE):
                is_match = at == 0 or (matched and at == 12 * HOUR)
                account.run(stack, at, 1, Records=int(is_match), FilteredRecords=filtered)
            self.assert_rings(account, stack, alarms, 18 * HOUR, 10 * MINUTE)

    def test_a_wrong_filter_is_seen_on_a_stream_that_is_quiet_at_night(self):
        """The filter breaks at nine on the second day, and its first dropped record expires a day later."""
        stack, account = Stack(Filter=ALL_CHANGED["Filter"]), self.account()
        for at in range(0, 3 * DAY, 10 * MINUTE):
            is_open = 9 * HOUR <= at % DAY < 17 * HOUR
            account.run(stack, at, 1, Records=int(is_open and at < DAY), FilteredRecords=9 * is_open)
        self.assert_rings(account, stack, {"EverythingFilteredAlarm"}, DAY + 18 * HOUR, 10 * MINUTE)

    def test_a_new_stacks_filter_has_nine_hours_to_match(self):
        stack, account = Stack(Filter=ALL_CHANGED["Filter"]), self.account()
        for at in range(0, DAY, 10 * MINUTE):
            account.run(stack, at, 1, Records=0, FilteredRecords=9)
        self.assertEqual(account.ringing(stack, HOUR, 9 * HOUR), set())
        self.assert_rings(account, stack, {"EverythingFilteredAlarm"}, 9 * HOUR + MINUTE, 10 * MINUTE)

    def test_a_filter_that_matches_only_in_office_hours_is_quiet_at_night(self):
        stack, account = Stack(Filter=ALL_CHANGED["Filter"]), self.account()
        for at in range(0, 2 * DAY, 10 * MINUTE):
            account.run(stack, at, 1, Records=int(9 * HOUR <= at % DAY < 17 * HOUR), FilteredRecords=9)
        self.assertEqual(account.ringing(stack, DAY + 7 * HOUR, DAY + 10 * HOUR), set())


class LateAlarms(Alarms):
    """Points take two minutes, and CloudWatch looks further back."""

    delay, extra_periods = 120, 5


class Notifications(unittest.TestCase):
    def test_each_alarm_notifies_and_has_its_section_in_the_runbook(self):
        topic, page = arn("sns", "alarms"), (ROOT / "docs/alarms.md").read_text()
        stack = Stack(AlarmTopicArn=topic, Filter=ALL_CHANGED["Filter"])
        for name, alarm in stack.of_type("AWS::CloudWatch::Alarm").items():
            self.assertEqual((alarm["AlarmActions"], alarm["OKActions"]), ([topic], [topic]), name)
            self.assertNotIn(".md", alarm["AlarmDescription"], "whoever gets the notice has no checkout")
            # test_docs.py checks that the link leads to a section.
            self.assertRegex(page, rf"\n\| \[{name}\]\((#{name.lower()}|operations\.md#[\w-]+)\) ", name)

    def test_each_description_names_the_section_with_its_steps(self):
        runbook = (ROOT / "docs/operations.md").read_text("utf-8")
        manual = "\n".join(page.read_text("utf-8") for page in ROOT.glob("docs/*.md"))
        pages = {"runbook": runbook, "manual": manual}
        for source in {}, {"StreamName": "", "SourceTable": "orders"}:
            stack = Stack(Filter=ALL_CHANGED["Filter"], **source)
            for name, alarm in stack.of_type("AWS::CloudWatch::Alarm").items():
                cited = re.findall(r'"([^"]+)" in leasehold.s (runbook|manual)', alarm["AlarmDescription"])
                self.assertTrue(cited, name)
                self.assertEqual([title for title, page in cited if f"# {title}\n" not in pages[page]], [], name)
                self.assertNotIn(("Alarms", "manual"), cited, name)

    def test_a_wrong_filter_is_corrected_in_a_pause(self):
        description = Stack(Filter=ALL_CHANGED["Filter"]).resources["EverythingFilteredAlarm"]["AlarmDescription"]
        self.assertRegex(description, 'pause --wait` before you change the filter.*"EverythingFilteredAlarm"')

    def test_without_recovery_notices_only_a_raised_alarm_notifies(self):
        stack = Stack(AlarmTopicArn=arn("sns", "alarms"), Filter=ALL_CHANGED["Filter"], NotifyOnRecovery="false")
        for name, alarm in stack.of_type("AWS::CloudWatch::Alarm").items():
            self.assertEqual([key for key in alarm if key.endswith("Actions")], ["AlarmActions"], name)

    def test_lean_monitoring_drops_only_the_dashboard(self):
        full, lean = Stack().resources, Stack(Monitoring="lean").resources
        self.assertEqual([name for name in full if lean.get(name) != full[name]], ["Function", "Dashboard"])
