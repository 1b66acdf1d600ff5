"""Deploys a generated project with the variables and the policy of docs/guides/rust-handlers.md."""

import json
import re
from pathlib import Path

from emulator import ROOT
from terminal import Terminal
from tutorial import Tutorial, sections

PAGE = (ROOT / "docs/guides/rust-handlers.md").read_text("utf-8")
STACK = "order-counts"
SECRET = "postgres://shop:hidden@database/orders"
READER_PREFIXES = ("LEASEHOLD_", "MALLOC_", "OTEL_", "RUST_")


class RustHandlersPage(Tutorial):
    def test_the_variables_and_the_policy_deploy(self) -> None:
        tutorial = sections("docs/tutorial.md")
        with self.users_machine("rust-handlers"):
            self.aws.step("create the project, and add the page's lines to its template")
            self.follow(self.terminal(self.checkout, self.outside), tutorial["Create the project"])
            add_the_pages_lines(self.home / STACK / "template.yaml")
            self.aws.client("secretsmanager").create_secret(Name="orders/database-url", SecretString=SECRET)

            self.aws.step("deploy")
            shell = self.emulated_terminal(self.aws.folder)
            _make_stack, *steps = tutorial["Deploy it to the emulator"]
            deployed_at = next(at for at, step in enumerate(steps) if step.command.startswith("sam deploy"))
            self.follow(shell, [*tutorial["Deploy it to AWS"], *steps[: deployed_at + 1]])
            self.assert_the_function_has_them()

            self.aws.step("run it")
            self.assert_runs_count_as_deployed(shell)

    def assert_the_function_has_them(self) -> None:
        function = self.aws.client("lambda").get_function_configuration(FunctionName=STACK)
        variables = function["Environment"]["Variables"]
        own = {name: value for name, value in variables.items() if not name.startswith(READER_PREFIXES)}
        self.assertEqual(own, {"API_URL": "https://api.example.com/orders", "DATABASE_URL": SECRET})

        role = function["Role"].rpartition("/")[2]
        policy = self.aws.client("iam").get_role_policy(RoleName=role, PolicyName="handler")["PolicyDocument"]
        [statement] = policy["Statement"]
        self.assertEqual(statement["Action"], "secretsmanager:GetSecretValue")
        self.assertRegex(statement["Resource"], r"^arn:aws:secretsmanager:[\w-]+:\d+:secret:orders/database-url-")

    def assert_runs_count_as_deployed(self, shell: Terminal) -> None:
        """The emulator lacks Lambda's variable, as `cargo lambda watch` does, so only its deadline shows what it is."""

        def entry() -> object:
            # A note on the on-failure destination may come first.
            return json.loads(shell.run(f"leasehold --function {STACK} status --json").splitlines()[-1])["consumption"]

        def run() -> None:
            reply = self.aws.client("lambda").invoke(FunctionName=STACK, Payload='{"run_ms": 8000}')
            self.assertNotIn("FunctionError", reply, reply["Payload"].read())

        def has_held_a_lease() -> bool:
            run()
            return entry() is not None

        self.aws.wait_for("a run that holds a lease", has_held_a_lease)
        self.assertNotIn("by a local run", shell.run(f"leasehold --function {STACK} status"))
        # This run finds the entry of a deployed reader.
        run()


def add_the_pages_lines(template: Path) -> None:
    variables, policy = re.findall(r"```yaml\n(.+?)```", PAGE, re.S)
    text = template.read_text("utf-8").replace("\nResources:\n", f"\nResources:\n{policy}")
    template.write_text(text.replace(" Variables:\n", f" Variables:\n{variables}"), "utf-8")
