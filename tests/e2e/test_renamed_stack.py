"""A stack replaces a deleted one of another name, as in docs/renamed-stack.md, and its role is enforced."""

import json
import re

import runs
from emulator import orders
from scenario import Scenario

RENAMED = "renamed-reader"
TOOL = f"leasehold --function {RENAMED}"


class RenamedStack(Scenario):
    def test_it_is_refused_until_it_has_the_printed_table(self) -> None:
        with self.emulator("renamed-stack") as aws:
            aws.step("deploy a reader, and delete it after its first records")
            runs.prepare(aws)
            # The test starts each run itself.
            deployment = f"{orders.stream_deployment()} ScheduleState=DISABLED"
            aws.run(deployment)
            old = aws.outputs(orders.STREAM_STACK)
            runs.catch_up(aws, old["FunctionName"])
            handled = runs.put_records(aws, "handled")
            self.assertCountEqual(runs.catch_up(aws, old["FunctionName"]), handled)
            aws.run(f'sam delete --stack-name {orders.STREAM_STACK} --no-prompts --region "$AWS_REGION"')
            waiting = runs.put_records(aws, "waiting")

            aws.step("deploy it under another name")
            aws.run(deployment.replace(orders.STREAM_STACK, RENAMED))
            function = aws.outputs(RENAMED)["FunctionName"]
            reply = aws.client("lambda").invoke(FunctionName=function, Payload=b'{"stop_when_caught_up": true}')
            self.assertIn(f"{old['LeaseTableName']} was in use", json.load(reply["Payload"])["errorMessage"])

            aws.step("run the printed command")
            remedies = aws.run(f"{TOOL} check || test $? = 5")
            [change] = re.findall(r"`([^`]+ ExistingLeaseTable=[^`]+)`", remedies)
            # With --wait, the command would wait for a tick.
            aws.run(change.replace(" --wait", ""))
            self.assertCountEqual(runs.catch_up(aws, function), waiting)
