"""The deployment guide's stack and the DynamoDB guide's stack in one account, from deployment to deletion."""

import re

from emulator import ROOT, manual, orders
from scenario import Scenario

RECORD = '{"hello":1}'
# `sam delete` asks about the stack, and then about its folder in S3.
CONFIRMATIONS = "y\ny\n"


class TwoStacks(Scenario):
    def test_the_manuals_commands_work(self):
        with self.emulator("two-stacks") as emulator:
            emulator.step("deploy both stacks")
            orders.deploy_both(emulator)
            self.check_and_put(emulator)
            self.keep_totals(emulator)
            self.recover_from_a_crash(emulator)
            self.pause_and_rewind(emulator)
            self.change_a_parameter(emulator)
            self.raise_a_test_alarm(emulator)
            self.delete(emulator)

    def check_and_put(self, emulator):
        check, status = manual.block_with(orders.STREAM_GUIDE, "check --strict --wait")
        put, tail = manual.block_with(orders.STREAM_GUIDE, "aws logs tail")
        emulator.step("check the stacks, and wait until a tick starts a run")
        self.wait_and_see_a_held_shard(emulator, check, status)
        emulator.run(check.replace(orders.STREAM_STACK, orders.TABLE_STACK))

        emulator.step("deliver a record")
        emulator.run(put)
        # Only the AWS CLI 2 has this command, so the test reads the same log group itself.
        [group] = re.findall(r"^aws logs tail (\S+) --follow$", tail)
        self.assertEqual(emulator.wait_for("the record", lambda: orders.delivered(emulator, group)), [RECORD])

    def keep_totals(self, emulator):
        emulator.step("keep totals of new and changed orders")
        for order in ("o-1", "alice", 250), ("o-2", "alice", 100), ("o-1", "alice", 300), ("o-3", "bob", 5):
            orders.put_order(emulator, *order)
        emulator.wait_for("bob's total", lambda: "bob" in orders.totals(emulator))
        self.assertEqual(orders.totals(emulator), {"alice": 400, "bob": 5})

    def recover_from_a_crash(self, emulator):
        emulator.step("recover a killed run without a tick")
        function = emulator.outputs(orders.TABLE_STACK)["FunctionName"]
        scheduler = emulator.client("scheduler")
        for listed in scheduler.list_schedules(NamePrefix=orders.TABLE_STACK)["Schedules"]:
            scheduler.delete_schedule(Name=listed["Name"])
        self.assertGreater(emulator.kill_runs(function), 0)
        orders.put_order(emulator, "o-4", "carol", 7)
        emulator.wait_for("carol's total", lambda: "carol" in orders.totals(emulator))
        self.assertEqual(orders.totals(emulator), {"alice": 400, "bob": 5, "carol": 7})

        def is_last_event_a_recovery():
            events = [entry["event"] for entry in emulator.journal.entries("invoked") if entry["function"] == function]
            return events[-1] == {"recover": True}

        # A tick that was under way at the kill may have taken the shard before the recovery is invoked.
        emulator.wait_for("the recovery's invocation", is_last_event_a_recovery)

    def pause_and_rewind(self, emulator):
        emulator.step("pause, rewind and resume")
        readme = manual.blocks((ROOT / "README.md").read_text("utf-8"))
        [status] = {command for block in readme for command in block if command.endswith(" status")}
        pause, resume = manual.block_with("README.md", " pause")
        emulator.wait_for("a held shard", lambda: "1 held by" in emulator.run(status))
        emulator.run(pause)
        emulator.run(f"leasehold --function {orders.STREAM_STACK} reset --to '2h ago' --rewind-only --apply")
        emulator.run(resume)
        emulator.wait_for("the replay", lambda: len(orders.delivered(emulator)) > 1)
        self.assertEqual(orders.delivered(emulator), [RECORD, RECORD])

    def change_a_parameter(self, emulator):
        emulator.step("change a parameter, and read it back")
        guide = manual.transcripts((ROOT / orders.STREAM_GUIDE).read_text("utf-8"))
        [change] = (step for block in guide for step in block if "BatchSize=500" in step.command)
        self.assertEqual(manual.block_with("README.md", " set "), [change.command])
        self.assertTrue(change.is_shown_in(emulator.run(change.command)))
        self.assertIn("BatchSize=500", emulator.run(f"leasehold --function {orders.STREAM_STACK} set").splitlines())
        [failures] = manual.block_with(orders.STREAM_GUIDE, "describe-stack-events")
        self.assertEqual(emulator.run(failures).strip(), "")

    def raise_a_test_alarm(self, emulator):
        emulator.step("raise a test alarm")
        commands = "\n".join(manual.block_with("docs/production.md", "set-alarm-state"))
        # Only a change of state sends a notice, so the second test must not choose the alarm that is still firing.
        for count in 1, 2:
            emulator.run(commands)
            raised = emulator.client("cloudwatch").describe_alarms(StateValue="ALARM")["MetricAlarms"]
            self.assertEqual([alarm["StateReason"] for alarm in raised].count("test"), count)

    def delete(self, emulator):
        emulator.step("delete one stack, and keep its lease table and the other's zip")
        [note_the_table] = manual.block_with(orders.STREAM_GUIDE, "LeaseTableName")
        leases = emulator.run(note_the_table).strip()
        function = emulator.outputs(orders.STREAM_STACK)["FunctionName"]
        own_zip, other_zip = (self.zip_of(emulator, stack) for stack in (orders.STREAM_STACK, orders.TABLE_STACK))
        [delete] = manual.block_with(orders.STREAM_GUIDE, "sam delete")
        emulator.run(delete, typed=CONFIRMATIONS)

        functions = [listed["FunctionName"] for listed in emulator.client("lambda").list_functions()["Functions"]]
        self.assertNotIn(function, functions)
        self.assertGreater(emulator.client("dynamodb").scan(TableName=leases)["Count"], 0)
        self.assertIn(other_zip, self.objects(emulator))
        self.assertNotIn(own_zip, self.objects(emulator))

        emulator.step("delete the other stack")
        emulator.run(delete.replace(orders.STREAM_STACK, orders.TABLE_STACK), typed=CONFIRMATIONS)
        self.assertEqual(self.objects(emulator), [])

    def zip_of(self, emulator, stack):
        template = emulator.client("cloudformation").get_template(StackName=stack, TemplateStage="Original")
        [url] = re.findall(r"s3://[\w./-]+", "".join(re.findall(r"CodeUri.*", str(template["TemplateBody"]))))
        return url

    def objects(self, emulator):
        s3 = emulator.client("s3")
        [bucket] = [listed["Name"] for listed in s3.list_buckets()["Buckets"]]
        return [f"s3://{bucket}/{found['Key']}" for found in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
