"""Follows the Rust tutorial, takes its stack to production, and follows the runbook on it.

The project's binary is the example `rust-handler`. `make new-project` sets BUILD_PROJECT=1, which compiles it.
"""

import contextlib

import prebuilt
import production
from emulator import LOOPBACK, ROOT, network
from iac.project import stack as project_template
from runbook import Runbook
from tutorial import BUILDS_PROJECT, Tutorial, sections

PAGE = "docs/tutorial.md"


class RustTutorial(Tutorial):
    def test_it_leads_to_the_totals_that_it_shows(self):
        with self.users_machine("rust-tutorial"):
            self.follow_the_page()

    def follow_the_page(self):
        page = sections(PAGE)
        project = self.home / "order-counts"
        first = self.terminal(self.checkout, self.outside)
        self.aws.step("create and test the project")
        self.follow(first, page.pop("Create the project"))
        expected = project_template((ROOT / "template.yaml").read_text("utf-8"), "order-counts")
        self.assertEqual((project / "template.yaml").read_text("utf-8"), expected)
        # The checkout's format check covers the project's code, so `cargo fmt --check` passes with the same settings.
        self.assertEqual((project / "rustfmt.toml").read_bytes(), (ROOT / "rustfmt.toml").read_bytes())
        self.check_a_name_with_underscores(first)
        [test] = page.pop("Test the handler")
        if BUILDS_PROJECT:
            first.run("cp leasehold/Cargo.lock order-counts")
            first.follow(test)
        else:
            # tests/process/examples runs the same tests.
            first.run(test.command.removesuffix(" && cargo test"))

        self.aws.step("run it locally")
        local, watch, *steps = page.pop("Run it locally")
        with contextlib.ExitStack() as others:
            self.start_stand_ins(project, local, steps, others)
            with network.listen() as free:
                port = free.getsockname()[1]
            for step in watch, *steps:
                step.command += f" --invoke-port {port}" if "cargo lambda" in step.command else ""
            prebuilt.allow_time_to_catch_up(project / "events/run.json", project / "local.env")
            printed = self.terminal(project, self.outside).start(watch, others)
            self.assertIn(f"{LOOPBACK}:{port}", printed, "the function must listen only on loopback")
            # cargo-lambda announces its server before that listens.
            self.aws.wait_for("cargo-lambda's port", lambda: prebuilt.is_listening(port))
            self.follow(first, steps)

        shell = self.deploy_and_repair(page, on_aws=page.pop("Deploy it to AWS"))
        self.assert_the_deployed_reader_had_the_redrive()

        stack = production.Update(self, shell, production.RUST_STACK, totals={"coffee": 5, "tea": 7})
        runbook = Runbook(self, stack)
        runbook.follow_before_production()
        stack.change_while_orders_arrive()
        runbook.follow_in_production()
        self.clean_up(page, shell, stack)

    def assert_the_deployed_reader_had_the_redrive(self):
        logged = self.aws.log_messages(self.aws.outputs("order-counts")["LogGroupName"])
        self.assertTrue(any('"event":"tool_batch"' in line for line in logged))
        # The terminal answers every question, so a redrive would also have succeeded after one that the page lacks.
        typed = "".join(log.read_text("utf-8", errors="replace") for log in self.aws.logs.glob("typed-*.log"))
        self.assertIn("1 record applied", typed)
        self.assertNotIn("Redrive anyway?", typed)

    def check_a_name_with_underscores(self, terminal):
        """CloudFormation forbids them in a stack's name."""
        terminal.run("cargo lambda new -y --template leasehold/examples/rust-handler my_order_counts")
        readme = (self.home / "my_order_counts/README.md").read_text("utf-8")
        self.assertIn("--stack-name my-order-counts ", readme)
        self.assertIn("--function my-order-counts ", readme)
        self.assertIn("cargo lambda deploy my-order-counts --binary-name my_order_counts\n", readme)
        self.assertTrue((self.home / "my_order_counts/samconfig.yml").is_file())
