"""Updates of a running stack, as docs/deploy.md and docs/upgrading.md describe them."""

import re
import shutil

from emulator import ROOT, manual, orders
from scenario import Scenario

READER_LOG = f"/aws/lambda/{orders.STREAM_STACK}"
SECOND_TARGET = "orders-handler-2"


class Update(Scenario):
    def test_an_update_takes_over_without_loss_or_repetition(self):
        with self.emulator("update") as emulator:
            orders.prepare_stream(emulator)
            self.deploy_a_trial(emulator)
            self.add_the_function(emulator)
            self.deploy_without_a_build(emulator)
            self.change_a_parameter(emulator)

    def deploy_a_trial(self, emulator):
        emulator.step("deploy a trial without a function")
        trial, count = re.subn("TargetFunctionName=.*", "HandlerSetting=jsonl:-", orders.stream_deployment())
        self.assertEqual(count, 1)
        emulator.run(trial)
        emulator.step("wait until a tick starts a run")
        self.watch_until(emulator, f"leasehold --function {orders.STREAM_STACK} status --watch", "1 held by")
        emulator.step("write a record to the log")
        emulator.run("leasehold put orders --data trial --key trial-key")
        emulator.wait_for("the record in the reader's log", lambda: self.logged(emulator, "trial-key"))

    def add_the_function(self, emulator):
        emulator.step("go from the trial to the function")
        emulator.run("\n".join(manual.block_with("docs/deploy.md", "HandlerSetting=")))
        emulator.run("leasehold put orders --data first")
        self.assertEqual(emulator.wait_for("the first record", lambda: orders.delivered(emulator)), ["first"])

    def deploy_without_a_build(self, emulator):
        emulator.step("fail to deploy from a checkout without a build")
        clone = emulator.folder / "clone"
        clone.mkdir()
        for name in "template.yaml", "samconfig.yml":
            shutil.copy(ROOT / name, clone)
        [deploy] = manual.block_with("docs/deploy.md", 'CAPABILITY_IAM --parameter-overrides ""')
        self.assertIn("Template file not found", emulator.run(f"cd clone\n! {deploy}"))

    def change_a_parameter(self, emulator):
        emulator.step("change the target, and let the next tick take over")
        orders.create_target(emulator, SECOND_TARGET, orders.STREAM_TARGET_SOURCE)
        earlier = self.logged(emulator, "run_superseded")
        deploy, check, status = manual.block_with("docs/upgrading.md", "--stack-name orders-reader")
        change = deploy.replace('""', f"TargetFunctionName={SECOND_TARGET}")
        self.wait_and_see_a_held_shard(emulator, f"{change}\n{check}", status)
        emulator.wait_for("the old run to give way", lambda: self.logged(emulator, "run_superseded") > earlier)
        emulator.run("leasehold put orders --data second")
        group = f"/aws/lambda/{SECOND_TARGET}"
        self.assertEqual(emulator.wait_for("the second record", lambda: orders.delivered(emulator, group)), ["second"])
        self.assertEqual(orders.delivered(emulator), ["first"])

    def logged(self, emulator, text):
        return sum(text in message for message in emulator.log_messages(READER_LOG))
