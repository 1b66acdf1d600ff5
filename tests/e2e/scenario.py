"""The base of the end-to-end tests."""

import contextlib
import os
import unittest
from pathlib import Path

from emulator.instance import Emulator
from emulator.processes import exit_on_signals


class Scenario(unittest.TestCase):
    @contextlib.contextmanager
    def emulator(self, name):
        """An emulator for the binaries in $BINARIES. A denied call or a refused request fails the test."""
        if "BINARIES" not in os.environ:
            self.fail("set BINARIES to a folder with shard-processor and leasehold, or run `make e2e`")
        exit_on_signals()
        with Emulator.start(Path(os.environ["BINARIES"]), name) as emulator:
            yield emulator
            emulator.check()
            allowed = {call["action"] for call in emulator.journal.entries("allowed")}
            self.assertIn("dynamodb:UpdateItem", allowed, "the function did not run under its role")
            emulator.step("passed")

    def wait_and_see_a_held_shard(self, emulator, check, status):
        """Runs a page's `check --wait` and `status`. The wait can end just before the new run acquires its shard."""
        self.assertIn("Each stream's start is fixed.", emulator.run(check))
        emulator.wait_for("a held shard", lambda: "1 held by" in emulator.run(status))

    def watch_until(self, emulator, script, text):
        """Runs a command that a user ends with Ctrl-C, until it shows the text."""
        command = emulator.spawn(script)
        emulator.wait_for(
            f"`{script}` to show {text!r}", lambda: text in command.output() or command.process.poll() is not None
        )
        self.assertIsNone(command.process.poll(), f"`{script}` ended by itself:\n{command.output()}")
        command.stop()
