"""Follows the runbook's sections for the incidents that the tutorials' handlers cannot have.

The stack is the deployment guide's, with a dead-letter queue and without transactions. Each record is a price, such as
`tea=3`. The handler stands for one that upserts: a product's price is the last one that it has received.
"""

import json
import re
import time
from pathlib import Path

from emulator import manual, orders
from on_call import INCIDENT_SECTIONS, OUTAGE_WITH_A_LIMIT, OnCall
from scenario import Scenario
from terminal import PROMPT, REPEAT_SECONDS, Terminal

TOOL = f"leasehold --function {orders.STREAM_STACK}"
HANDLER_SOURCE = Path(__file__).with_name("unreliable_handler.py")
# `status` says BEHIND above 5 minutes. The rest allows for the time that the backlog took to put.
BACKLOG_AGE_SECONDS = 5 * 60 + 15
# The slow handler needs minutes for these, one at a time, so that `status` cannot miss the lag.
# Each has its own key, because lanes would not help with a single hot key.
BACKLOG_PRICES = {f"sugar-{kind}": "1" for kind in range(40)}
BACKLOG = [f"{product}={price}" for product, price in BACKLOG_PRICES.items()]
# The figures in the diagnosis of a lag, with their units.
FIGURE = re.compile(r"(\d+[dhms])+\b|\d+( records?)?")


class Incidents(Scenario):
    def test_the_runbook_ends_each_incident_without_a_loss(self) -> None:
        with self.emulator("incidents") as self.aws:
            self.deploy()
            # The emulator cannot backdate a record, so the backlog gets old during the other incidents.
            backlog_at = time.monotonic()
            self.put_and_wait(*BACKLOG)

            self.raise_and_lower_the_timeout()
            self.grant_a_denied_action()
            self.repair_prices_after_an_outage()
            self.repair_an_overtaken_price()
            self.wait_for_a_backlog(backlog_at)
            self.assertEqual(self.operator.left, [], "no test types these commands")

    def deploy(self) -> None:
        self.aws.step("deploy with a dead-letter queue")
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=1)
        orders.create_target(self.aws, orders.STREAM_TARGET, HANDLER_SOURCE)
        sqs = self.aws.client("sqs")
        url = sqs.create_queue(QueueName="orders-failed")["QueueUrl"]
        self.queue = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        self.aws.run(f"{orders.stream_deployment()} OnFailure={self.queue} MaximumRetryAttempts=1 BatchSize=1")

        self.outputs = self.aws.outputs(orders.STREAM_STACK)
        self.shell = Terminal(self.aws.folder, self.aws.environment, self.aws.logs, self.aws.check)
        self.operator = OnCall(self.aws, self.shell, orders.STREAM_STACK, INCIDENT_SECTIONS)
        checking = OnCall(self.aws, self.shell, orders.STREAM_STACK, ["operations#the-health-check"])
        look_up_the_reader, self.check = checking.take("operations#the-health-check")
        self.shell.follow(look_up_the_reader)
        self.aws.wait_for("a held shard", self.owner, poll_seconds=REPEAT_SECONDS)

    def raise_and_lower_the_timeout(self) -> None:
        """After no step may the reader's value be below the function's timeout."""
        self.aws.step("raise and lower the handler's timeout")
        old_owner = self.aws.wait_for("a held shard", self.owner, poll_seconds=REPEAT_SECONDS)
        [raising] = self.operator.take("handlers#raise-the-timeout")
        of_the_reader, of_the_handler = map(manual.Step, raising.command.split(" && "))
        self.operator.type(of_the_reader)
        self.assertEqual(self.timeouts(), {"reader": 60, "handler": 30})
        self.assertNotEqual(self.owner(), old_owner, "the old run still assumes the old timeout")
        self.operator.type(of_the_handler)
        self.assertEqual(self.timeouts(), {"reader": 60, "handler": 60})

        section = "handlers#lower-the-timeout"
        self.operator.follow(section, through="update-function-configuration")
        self.assertEqual(self.timeouts(), {"reader": 60, "handler": 30})
        self.operator.follow(section)
        self.assertEqual(self.timeouts(), {"reader": 30, "handler": 30})
        self.tick()
        self.operator.follow("tool#wait-for-a-deployment")

    def grant_a_denied_action(self) -> None:
        self.aws.step("runs fail, because the role may not read the stream")
        section = "operations#runs-fail-or-do-not-start"
        iam = self.aws.client("iam")
        policy = {"RoleName": self.outputs["FunctionRoleArn"].rpartition("/")[2], "PolicyName": "no-reads"}
        denial = {"Effect": "Deny", "Action": "kinesis:GetRecords", "Resource": "*"}
        self.aws.expected_denials.add("kinesis:GetRecords")
        iam.put_role_policy(**policy, PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
        self.tick()

        self.operator.follow(section, through="status")
        self.assert_the_health_check_gives(6)
        failures, all_lines = self.operator.take(section)
        logged = self.aws.wait_for("a failed run in the log", lambda: self.operator.search(failures))
        self.assertIn("GetRecords on stream orders", json.loads(logged[-1])["error"])
        self.assertLess(set(logged), set(self.operator.search(all_lines)))

        self.put("milk=1")
        iam.delete_role_policy(**policy)
        self.tick()
        self.aws.wait_for("the waiting record", lambda: "milk=1" in self.received())
        self.assertEqual(self.received(), [*BACKLOG, "milk=1"])
        self.wait_until_healthy()

    def repair_prices_after_an_outage(self) -> None:
        """One price is given up and then overtaken by a newer one. Another waits in the stream."""
        self.aws.step("the handler is broken, and then its database is down")
        section = "operations#the-handler-is-broken-or-its-database-is-down"
        self.give_up_and_overtake("tea=2", "tea=3")
        self.set_the_handlers_condition("down")
        self.put("coffee=4")

        self.assertIn("retry limit: 1; age limit: none", self.operator.follow(section))
        repairing = OnCall(self.aws, self.shell, orders.STREAM_STACK, [OUTAGE_WITH_A_LIMIT])
        # runbook.py types the redrives for other handlers.
        pause, _unpark, _out_of_order, replay, resume = repairing.take(OUTAGE_WITH_A_LIMIT)
        self.operator.type(pause)
        self.set_the_handlers_condition("healthy")

        refusal = self.operator.type(manual.Step(f"{TOOL} redrive --apply"), exit_code=5)
        self.assertEqual(self.prices()["tea"], "3")
        self.assertIn(f"`{replay.command}`", refusal)
        self.assertNotIn(PROMPT, self.operator.type(replay))
        self.assertEqual(self.prices()["tea"], "2", "the redrive brings the old price back until the replay")
        self.assert_the_health_check_gives(6)

        self.operator.type(resume)
        self.tick()
        self.aws.wait_for("the waiting record", lambda: "coffee=4" in self.received())
        self.assertEqual(self.prices(), BACKLOG_PRICES | {"milk": "1", "tea": "3", "coffee": "4"})
        self.wait_until_healthy()

    def repair_an_overtaken_price(self) -> None:
        self.aws.step("one chain of commands repairs an overtaken price")
        self.give_up_and_overtake("tea=5", "tea=6")
        earlier = len(self.received())
        self.assertNotIn(PROMPT, self.operator.follow("repairs#overtaken-records"))
        self.tick()

        self.aws.wait_for("the newer price again", lambda: "tea=6" in self.received()[earlier:])
        self.assertEqual(self.received()[earlier], "tea=5")
        self.assertEqual(self.prices(), BACKLOG_PRICES | {"milk": "1", "tea": "6", "coffee": "4"})
        self.wait_until_healthy()

    def give_up_and_overtake(self, price: str, newer: str) -> None:
        earlier = self.count("records_given_up")
        self.set_the_handlers_condition("broken")
        self.put(price)
        self.aws.wait_for("the price to be given up", lambda: self.count("records_given_up") > earlier)
        self.set_the_handlers_condition("healthy")
        self.put_and_wait(newer)

    def wait_for_a_backlog(self, backlog_at: float) -> None:
        self.aws.step("a replay leaves the reader behind")
        self.aws.wait_for("the backlog to age", lambda: time.monotonic() - backlog_at > BACKLOG_AGE_SECONDS)
        self.shell.run(f"{TOOL} pause --wait && {TOOL} reset --to trim_horizon --rewind-only --apply")
        earlier = len(self.received())
        self.set_the_handlers_condition("slow")
        self.shell.run(f"{TOOL} resume")
        self.tick()

        status, adding_lanes = self.operator.take("operations#the-reader-is-falling-behind")
        # This stack's BatchSize is below the default, so `status` advises no larger batch.
        expected = [FIGURE.sub(manual.OMISSION, line) for line in status.output if "BatchSize=" not in line]
        self.operator.type(manual.Step(status.command, expected))
        self.assert_the_health_check_gives(6)

        # The handler stays slow until the lanes have the shard, so that they begin in the middle of the backlog.
        self.operator.type(adding_lanes)
        self.set_the_handlers_condition("healthy")
        self.wait_until_healthy()

        replayed = [*BACKLOG, "milk=1", "tea=2", "tea=3", "coffee=4", "tea=5", "tea=6"]
        self.aws.wait_for("every record", lambda: set(replayed) <= set(self.received()[earlier:]))
        received = self.received()[earlier:]
        self.assertCountEqual(received, replayed)
        self.assertEqual([it for it in received if it.startswith("tea=")], ["tea=2", "tea=3", "tea=5", "tea=6"])

    def assert_the_health_check_gives(self, exit_code: int) -> None:
        self.assertEqual(self.health_check(), exit_code)

    def wait_until_healthy(self) -> None:
        self.aws.wait_for("the health check to pass", lambda: self.health_check() == 0, poll_seconds=REPEAT_SECONDS)

    def health_check(self) -> int:
        return int(self.shell.run(f"{self.check.command}; echo $?").split()[-1])

    def set_the_handlers_condition(self, condition: str) -> None:
        self.aws.client("lambda").update_function_configuration(
            FunctionName=orders.STREAM_TARGET, Environment={"Variables": {"CONDITION": condition}}
        )

    def timeouts(self) -> dict[str, float]:
        """In seconds: the timeout that the reader assumes, and the one that the handler has."""
        describe = self.aws.client("lambda").get_function_configuration
        variables = describe(FunctionName=self.outputs["FunctionName"])["Environment"]["Variables"]
        assumed = int(variables["LEASEHOLD_TARGET_TIMEOUT_MS"]) / 1000
        return {"reader": assumed, "handler": describe(FunctionName=orders.STREAM_TARGET)["Timeout"]}

    def owner(self) -> str | None:
        # The tool may first say which function it has found.
        shards = json.loads(self.shell.run(f"{TOOL} status --json").splitlines()[-1])["shards"]
        return next((shard["owner"] for shard in shards if shard["state"] == "held"), None)

    def tick(self) -> None:
        """Saves the wait for the schedule."""
        self.aws.client("lambda").invoke(FunctionName=self.outputs["FunctionName"], InvocationType="Event")

    def count(self, event: str) -> int:
        return sum(f'"event":"{event}"' in line for line in self.aws.log_messages(self.outputs["LogGroupName"]))

    def put(self, price: str) -> None:
        self.aws.client("kinesis").put_record(StreamName="orders", PartitionKey=price.partition("=")[0], Data=price)

    def put_and_wait(self, *prices: str) -> None:
        for price in prices:
            self.put(price)
        self.aws.wait_for(f"the handler to get {prices[-1]}", lambda: prices[-1] in self.received())

    def received(self) -> list[str]:
        return orders.delivered(self.aws)

    def prices(self) -> dict[str, str]:
        return dict(price.split("=") for price in self.received())
