"""Follows "Deploy the Rust program" in examples/balances/README.md, under the project's role with the page's policy.

The project's binary is the example `payments`, unless BUILD_PROJECT=1 compiles it.
"""

import json
import re

from emulator import ROOT
from tutorial import BUILDS_PROJECT, Tutorial, sections

PAGE = "examples/balances/README.md"
HEADING = "Deploy the Rust program"


class RepeatedPayments(Tutorial):
    def test_each_payment_counts_once(self) -> None:
        *installation, _tutorials_project = sections("docs/tutorial.md")["Create the project"]
        steps = sections(PAGE)[HEADING]
        first_on_aws = next(at for at, step in enumerate(steps) if step.command.startswith("aws "))
        with self.users_machine("repeated-payments"):
            self.aws.step("create the project, and add the page's policy to its template")
            terminal = self.terminal(self.checkout, self.outside | {"CARGO_NET_OFFLINE": "true"})
            self.follow(terminal, [*installation, *steps[:first_on_aws]])
            project = self.home / "balances"
            example = ROOT / "examples/balances/payments.rs"
            self.assertEqual((project / "src/main.rs").read_bytes(), example.read_bytes())
            if BUILDS_PROJECT:
                terminal.run("cp ../leasehold/Cargo.lock .")
            template = project / "template.yaml"
            template.write_text(with_the_pages_policy(template.read_text("utf-8")), "utf-8")

            self.aws.step("deploy, and put a payment twice")
            self.follow(self.emulated_terminal(project), steps[first_on_aws:])

            self.aws.step("put it again in a later batch")
            self.pay("p-1", 250)
            self.pay("p-2", 7)
            # A shard's records are handled in order, so the repeat is done once the new payment has its marker.
            self.aws.wait_for("the second marker", lambda: len(self.items("payments")) == 2)
            self.assertEqual(self.items("balances"), [{"account": {"S": "alice"}, "balance": {"N": "257"}}])

            # A denied call would fail the test, and this shows that the role was asked.
            allowed = self.aws.journal.entries("allowed")
            actions = {call["action"] for call in allowed if call["resource"].endswith(":table/payments")}
            self.assertIn("dynamodb:BatchGetItem", actions)

    def pay(self, payment: str, amount: int) -> None:
        data = json.dumps({"id": payment, "account": "alice", "amount": amount})
        self.aws.client("kinesis").put_record(StreamName="transfers", PartitionKey="alice", Data=data)

    def items(self, table: str) -> list[object]:
        return self.aws.client("dynamodb").scan(TableName=table, ConsistentRead=True)["Items"]


def with_the_pages_policy(template: str) -> str:
    section = (ROOT / PAGE).read_text("utf-8").partition(f"\n## {HEADING}\n")[2].partition("\n## ")[0]
    [policy] = re.findall(r"```yaml\n(.+?)```", section, re.S)
    return template.replace("\nResources:\n", f"\nResources:\n{policy}")
