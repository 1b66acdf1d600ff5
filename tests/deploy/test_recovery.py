"""The rules on the bus of failed ticks, against sample events. moto's matcher stands in for EventBridge's."""

import json
import re
import unittest
from pathlib import Path

from moto.events.models import EventPattern

from stack import ROOT, Stack

# Written after "Capturing records of Lambda asynchronous invocations" in the Lambda guide; not captured on AWS.
CRASH = json.loads(Path(__file__).with_name("crash.json").read_text())
TICK = json.loads((ROOT / "events/tick.json").read_text())
CRASHES = [
    {"errorType": "Runtime.ExitError", "errorMessage": "Runtime exited with error: signal: killed"},
    {"errorType": "Runtime.OutOfMemory", "errorMessage": "Runtime exited with error: signal: killed"},
    {"errorType": "Sandbox.Timedout", "errorMessage": "Task timed out after 900.00 seconds"},
    {"errorMessage": "Task timed out after 900.00 seconds"},
]


def failure(request: object, response: dict | None) -> dict:
    detail = CRASH["detail"] | {"requestPayload": request, "responsePayload": response}
    return CRASH | {"detail": {key: value for key, value in detail.items() if value is not None}}


def deliveries(stack: Stack, event: dict) -> dict[str, object]:
    """What each target receives, by its id."""
    return {
        target["Id"]: json.loads(target["Input"]) if "Input" in target else event[target["InputPath"][2:]]
        for rule in stack.of_type("AWS::Events::Rule").values()
        if rule["State"] == "ENABLED" and EventPattern.load(json.dumps(rule["EventPattern"])).matches_event(event)
        for target in rule["Targets"]
    }


class Recovery(unittest.TestCase):
    def assert_only_dead_letter(self, stack: Stack, event: dict) -> None:
        self.assertEqual(deliveries(stack, event), {"DeadLetters": event["detail"]})

    def test_a_crash_starts_a_recovery_run_and_is_a_dead_letter(self) -> None:
        recover = json.loads((ROOT / "events/recover.json").read_text())
        for response in CRASHES:
            for request in TICK, {}, {"run_ms": 5000}:
                event = failure(request, response)
                self.assertEqual(deliveries(Stack(), event), {"Function": recover, "DeadLetters": event["detail"]})

    def test_a_returned_error_does_not_whatever_it_says(self) -> None:
        source = "".join(path.read_text() for path in ROOT.glob("src/lambda/*.rs"))
        kinds = set(re.findall(r'(?:InvocationError::new\(\s*|=> )"([A-Z][\w.]+)"', source))
        self.assertLessEqual({"Configuration", "Event", "Failed"}, kinds)
        for kind in kinds:
            response = {"errorType": kind, "errorMessage": "the handler failed: Sandbox.Timedout: Task timed out"}
            self.assert_only_dead_letter(Stack(), failure(TICK, response))

    def test_a_tick_that_never_ran_does_not(self) -> None:
        self.assert_only_dead_letter(Stack(), failure(TICK, None))

    def test_a_disabled_schedule_disables_recovery_but_not_dead_letters(self) -> None:
        self.assert_only_dead_letter(Stack(ScheduleState="DISABLED"), CRASH)

    def test_a_function_that_crashes_at_every_start_has_one_recovery_run_per_tick(self) -> None:
        stack = Stack()
        attempts = 1 + stack.resources["Function"]["EventInvokeConfig"]["MaximumRetryAttempts"]
        [target] = stack.resources["RecoveryRule"]["Targets"]
        sends = 1 + target["RetryPolicy"]["MaximumRetryAttempts"]
        for response in CRASHES:
            queued, runs = [TICK] * 3, []
            while queued and len(runs) < 100:
                runs += [event := queued.pop()] * attempts
                if recovery := deliveries(stack, failure(event, response)).get("Function"):
                    queued += [recovery] * sends
            self.assertEqual(runs, [TICK, {"recover": True}] * 3)

    def test_lambda_reports_to_the_rules_bus_and_each_rule_may_reach_its_target(self) -> None:
        stack = Stack()
        resources = stack.resources
        destination = resources["Function"]["EventInvokeConfig"]["DestinationConfig"]["OnFailure"]["Destination"]
        self.assertEqual(destination, stack.ref("Failures", "Arn"))
        buses = {rule["EventBusName"] for rule in stack.of_type("AWS::Events::Rule").values()}
        self.assertEqual(buses, {stack.ref("Failures")})
        self.assertEqual(resources["RecoveryPermission"]["SourceArn"], stack.ref("RecoveryRule", "Arn"))
        [statement] = resources["DeadLetterPolicy"]["PolicyDocument"]["Statement"]
        self.assertEqual(statement["Condition"], {"ArnEquals": {"aws:SourceArn": stack.ref("DeadLetterRule", "Arn")}})
        self.assertEqual(statement["Resource"], resources["DeadLetterRule"]["Targets"][0]["Arn"])

    def test_without_recovery_lambda_reports_to_the_queue(self) -> None:
        stack = Stack(CrashRecovery="false")
        on_failure = stack.resources["Function"]["EventInvokeConfig"]["DestinationConfig"]["OnFailure"]
        self.assertEqual(on_failure["Destination"], stack.ref("DeadLetters", "Arn"))
        self.assertEqual(deliveries(stack, CRASH), {})
