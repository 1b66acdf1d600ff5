"""What the tests of both tutorials share. Each types every command of its page, and expects the output shown."""

import contextlib
import json
import os
import re
from pathlib import Path

import prebuilt
from emulator import LOOPBACK, ROOT, manual, workspace
from scenario import Scenario
from terminal import REPEAT_SECONDS, Terminal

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


class Tutorial(Scenario):
    @contextlib.contextmanager
    def users_machine(self, name):
        """Starts an emulator, and makes a home folder with a checkout."""
        with self.emulator(name) as self.aws:
            self.home = self.aws.folder / "home"
            self.checkout = self.home / "leasehold"
            self.outside = self.environment_outside_the_emulator()
            yield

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

    def emulated_terminal(self, folder):
        """A shell like that of `make stack`."""
        path = os.pathsep.join([str(self.aws.folder / "bin"), self.outside["PATH"]])
        account = {name: value for name, value in self.aws.environment.items() if name.startswith("AWS_")}
        return self.terminal(folder, self.outside | account | {"PATH": path, "CHECKOUT": str(self.checkout)})

    def follow(self, terminal, steps):
        for step in steps:
            (terminal.repeat if OBSERVATION.fullmatch(step.command) else terminal.follow)(step)

    def start_stand_ins(self, project, local, steps, lifetime):
        """Runs `make local` on free ports, and points the project's local.env and the later steps there."""
        local.command += " LOCAL=--free-ports"
        printed = self.terminal(project, self.outside).start(local, lifetime)
        urls = prebuilt.use_stand_ins(project / "local.env", printed)
        for step in steps:
            step.command = step.command.replace(f"{LOOPBACK}:4568", urls["status"].removesuffix("/status"))

    def deploy_and_repair(self, page, on_aws):
        """This test's emulator stands for both `make stack` and AWS, so the page's steps for AWS create the stream."""
        stack, *deployment = page.pop("Deploy it to the emulator")
        self.assertEqual(stack.command, "make -C ../leasehold stack")
        shell = self.emulated_terminal(self.aws.folder)
        self.aws.step("deploy")
        self.follow(shell, [*on_aws, *deployment])
        self.aws.step("repair a bad record")
        self.repair(shell, page.pop("Repair a bad record"))
        return shell

    def repair(self, shell, steps):
        """A run keeps the shard during the redrives, and has handled a later order of the bad order's key by then."""
        first_redrive = next(index for index, step in enumerate(steps) if " redrive " in step.command)
        tool = steps[first_redrive].command.partition(" redrive ")[0]
        self.follow(shell, steps[:first_redrive])

        def shard():
            # The tool may first say which function it has found.
            [found] = json.loads(shell.run(f"{tool} status --json").splitlines()[-1])["shards"]
            return found

        # This order leaves the totals as the page shows them.
        data = json.dumps({"product": "tea", "quantity": 0})
        later = self.aws.client("kinesis").put_record(StreamName="orders", PartitionKey="tea", Data=data)
        self.aws.wait_for(
            "the later order to be handled",
            lambda: int(shard()["checkpoint"]) == int(later["SequenceNumber"]),
            poll_seconds=REPEAT_SECONDS,
        )
        owner = shard()["owner"]
        self.follow(shell, steps[first_redrive:])
        after = shard()
        self.assertEqual((after["state"], after["owner"]), ("held", owner))

    def clean_up(self, page, shell, stack):
        self.aws.step("clean up")
        stack.lift_the_protection()
        self.follow(shell, page.pop("Clean up"))

        self.assertEqual(self.aws.client("lambda").list_functions()["Functions"], [])
        self.assertEqual(self.aws.client("dynamodb").list_tables()["TableNames"], [])
        self.assertEqual(self.aws.client("kinesis").list_streams()["StreamNames"], [])
        self.assertEqual([title for title, steps in page.items() if steps], [], "no test follows these sections")
