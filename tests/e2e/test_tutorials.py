"""Types every command of both tutorials, expects the output that they show, and takes both stacks to production.

The Rust project's binary is the example `rust-handler`. `make new-project` sets BUILD_PROJECT=1, which compiles it.
"""

import contextlib
import os
import re
import unittest
from pathlib import Path

import prebuilt
import production
from emulator import LOOPBACK, ROOT, manual, network, workspace
from iac.project import stack as project_template
from scenario import Scenario
from terminal import Terminal

RUST = "docs/tutorial.md"
PYTHON = "docs/tutorial-python.md"
BUILDS_PROJECT = bool(os.environ.get("BUILD_PROJECT"))
BUILD_SECONDS = 3600
# Commands whose output follows some time after the step before them.
OBSERVATION = re.compile(r"aws dynamodb scan .*|leasehold --function \S+ status")
# Makes the corrections that the pages ask of their readers.
EDITOR = """sed -i.old -e 's/"two"/2/' -e 's/{"product":"tea"}/{"product":"tea","quantity":1}/'"""


def sections(page):
    """The steps under each heading."""
    _, *parts = re.split(r"^## (.+)\n", (ROOT / page).read_text("utf-8"), flags=re.M)
    steps = ([step for block in manual.transcripts(text) for step in block] for text in parts[1::2])
    return dict(zip(parts[::2], steps, strict=True))


class Tutorials(Scenario):
    def test_both_lead_to_the_totals_that_they_show(self):
        with self.emulator("tutorials") as self.aws:
            self.home = self.aws.folder / "home"
            self.checkout = self.home / "leasehold"
            self.outside = self.environment_outside_the_emulator()
            self.follow_the_rust_tutorial()
            self.follow_the_python_tutorial()

    def environment_outside_the_emulator(self):
        """It has no keys, and the refusing proxy as the endpoint of any service that local.env does not name."""
        proxy = self.aws.environment["HTTPS_PROXY"]
        self.home.mkdir()
        environment = workspace.client_environment(self.home, workspace.confinement(proxy, proxy), os.environ)
        for name in "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION", "AWS_DEFAULT_REGION":
            del environment[name]
        environment = prebuilt.copy_checkout(self.checkout, environment) | {"VISUAL": EDITOR}
        if BUILDS_PROJECT:
            # The build is kept for the next time, and needs only crates that the tests' build has fetched.
            target = Path(environment["BINARIES"], "new-project")
            environment |= {"CARGO_TARGET_DIR": str(target), "CARGO_NET_OFFLINE": "true"}
        return environment

    def terminal(self, folder, environment):
        terminal = Terminal(folder, environment, self.aws.logs, self.aws.check)
        if BUILDS_PROJECT:
            terminal.seconds = BUILD_SECONDS
        return terminal

    def follow(self, terminal, steps):
        for step in steps:
            (terminal.repeat if OBSERVATION.fullmatch(step.command) else terminal.follow)(step)

    def follow_the_rust_tutorial(self):
        page = sections(RUST)
        project = self.home / "order-counts"
        first = self.terminal(self.checkout, self.outside)
        self.aws.step("Rust: create and test the project")
        self.follow(first, page.pop("Create the project"))
        expected = project_template((ROOT / "template.yaml").read_text("utf-8"), "order-counts")
        self.assertEqual((project / "template.yaml").read_text("utf-8"), expected)
        [test] = page.pop("Test the handler")
        if BUILDS_PROJECT:
            first.run("cp leasehold/Cargo.lock order-counts")
            first.follow(test)
        else:
            # tests/process/examples runs the same tests.
            first.run(test.command.removesuffix(" && cargo test"))

        self.aws.step("Rust: run it locally")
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

        shell = self.deploy_and_repair("Rust", page, on_aws=page.pop("Deploy it to AWS"))
        stack = production.Update(self, shell, "order-counts", totals={"coffee": 5, "tea": 7})
        stack.deploy_while_orders_arrive()
        stack.give_up_a_bad_order()
        self.clean_up("Rust", page, shell, stack)

    def follow_the_python_tutorial(self):
        page = sections(PYTHON)
        first = self.terminal(self.checkout, self.outside)
        self.aws.step("Python: test the handler, and run it locally")
        self.follow(first, page.pop("Test the handler"))
        local, *steps = page.pop("Run it locally")
        with contextlib.ExitStack() as others:
            self.start_stand_ins(self.home / "python-counts", local, steps, others)
            self.follow(first, steps)

        # The emulator's folder has a built function already.
        build, *on_aws = page.pop("Deploy it to AWS")
        self.assertIn("make build", build.command)
        shell = self.deploy_and_repair("Python", page, on_aws)
        stack = production.Update(self, shell, "counts-reader", totals={"coffee": 5, "tea": 6})
        stack.deploy_while_orders_arrive()
        self.clean_up("Python", page, shell, stack)

    def start_stand_ins(self, project, local, steps, lifetime):
        """Runs `make local` on free ports, and points the project's local.env and the later steps there."""
        local.command += " LOCAL=--free-ports"
        printed = self.terminal(project, self.outside).start(local, lifetime)
        urls = prebuilt.use_stand_ins(project / "local.env", printed)
        for step in steps:
            step.command = step.command.replace(f"{LOOPBACK}:4568", urls["status"].removesuffix("/status"))

    def deploy_and_repair(self, language, page, on_aws):
        """This test's emulator stands for both `make stack` and AWS, so the page's steps for AWS create the stream."""
        stack, *deployment = page.pop("Deploy it to the emulator")
        self.assertEqual(stack.command, "make -C ../leasehold stack")
        path = os.pathsep.join([str(self.aws.folder / "bin"), self.outside["PATH"]])
        account = {name: value for name, value in self.aws.environment.items() if name.startswith("AWS_")}
        shell = self.terminal(self.aws.folder, self.outside | account | {"PATH": path, "CHECKOUT": str(self.checkout)})
        self.aws.step(f"{language}: deploy")
        self.follow(shell, [*on_aws, *deployment])
        self.aws.step(f"{language}: repair a bad record")
        self.follow(shell, page.pop("Repair a bad record"))
        return shell

    def clean_up(self, language, page, shell, stack):
        self.aws.step(f"{language}: clean up")
        stack.lift_the_protection()
        self.follow(shell, page.pop("Clean up"))

        self.assertEqual(self.aws.client("lambda").list_functions()["Functions"], [])
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [])
        self.assertEqual(self.aws.client("kinesis").list_streams()["StreamNames"], [])
        self.assertEqual([title for title, steps in page.items() if steps], [], "no test follows these sections")


class Pages(unittest.TestCase):
    def test_the_readmes_commands_are_the_rust_tutorials(self):
        readme = sections("README.md")
        followed = [step.command for steps in sections(RUST).values() for step in steps]
        for step in readme["Test it locally"] + readme["Deploy"]:
            self.assertIn(step.command, followed)

    def test_the_python_tutorial_shows_the_example(self):
        [shown] = re.findall(r"```python\n(.+?)```", (ROOT / PYTHON).read_text("utf-8"), re.S)
        self.assertEqual(shown, (ROOT / "examples/python-counts/app.py").read_text("utf-8"))
