"""The parts of tools/emulator that need no function. They use only processes and sockets of their own."""

import os
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import types
import unittest
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

from emulator import LOOPBACK, ROOT, EmulatorError, host_build, manual, network, orders, shell, workspace
from emulator.__main__ import run_together
from emulator.instance import WAIT_SECONDS, Emulator
from emulator.processes import ENDING_SIGNALS, process_group
from emulator.server.patching import Patch, digest_of
from terminal import Terminal

PATIENCE = WAIT_SECONDS
PYTHON_ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT / "tools")}


class WithFolder(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def script(self, name, text):
        path = self.folder / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return path

    def read(self, pipe):
        """The next output. It is empty once every process that shares the pipe has ended."""
        self.assertTrue(select.select([pipe], [], [], PATIENCE)[0], "a process is still running")
        return os.read(pipe.fileno(), 4096)


class Blocks(unittest.TestCase):
    def test_continued_lines_form_one_command(self):
        text = "```sh\na --b \\\n    --c\nd &&\n  e |\n  f\n\ng\n```\n"
        self.assertEqual(manual.blocks(text), [["a --b --c", "d && e | f", "g"]])

    def test_comments_are_typed_as_they_are_printed(self):
        command = "a '# b'    # it's a comment"
        self.assertEqual(manual.blocks(f"```sh\n# first\n{command}\n```\n"), [["# first", command]])

    def test_console_blocks_lose_prompts_and_output(self):
        text = "```python\nx\n```\n- item\n  ```console\n  $ a \\\n      b\n  output\n  $ c\n  ```\n"
        self.assertEqual(manual.blocks(text), [["a b", "c"]])

    def test_a_step_needs_each_shown_line_in_order(self):
        [[step]] = manual.transcripts("```console\n$ a\ntea  5\n…\nlag … s # (1)\n```\n")
        for printed, expected in {
            "note\ntea\t5\nmore\nlag 12 s # (1)": True,
            "tea 50\nlag 12 s # (1)": False,
            "lag 12 s # (1)\ntea 5": False,
            "tea 5\nlag 12 s": False,
        }.items():
            with self.subTest(printed):
                self.assertEqual(step.is_shown_in(printed), expected)

    def test_a_missing_or_ambiguous_block_is_an_error(self):
        with self.assertRaisesRegex(EmulatorError, r"README\.md has 0 shell blocks with `no such command`"):
            manual.block_with("README.md", "no such command")
        with self.assertRaisesRegex(EmulatorError, "instead of one"):
            manual.block_with("README.md", "leasehold")


def greet(name):
    return f"hello {name}"


def shout(original, name):
    """The library is too quiet."""
    return original(name).upper()


class Patches(unittest.TestCase):
    def setUp(self):
        self.modules = {name: types.ModuleType(name) for name in ("library", "library.caller")}
        for module in self.modules.values():
            module.greet = greet
        loaded = mock.patch.dict(sys.modules, self.modules)
        loaded.start()
        self.addCleanup(loaded.stop)

    def test_a_patch_reaches_modules_that_imported_its_target(self):
        Patch("library:greet", digest_of(greet), shout).apply()
        self.assertEqual([module.greet("you") for module in self.modules.values()], ["HELLO YOU"] * 2)

    def test_a_changed_target_is_refused(self):
        with self.assertRaisesRegex(EmulatorError, f"shout is outdated.*changed.*{digest_of(greet)}.*too quiet"):
            Patch("library:greet", digest_of(shout), shout).apply()
        self.assertIs(self.modules["library"].greet, greet)

    def test_a_missing_target_is_refused(self):
        with self.assertRaisesRegex(EmulatorError, "library:wave no longer exists"):
            Patch("library:wave", digest_of(greet), shout).apply()


class Start(WithFolder):
    def stack(self, *arguments):
        cargo = self.script("cargo", 'touch "${0%/*}/built"; exit 1')
        command = [sys.executable, "-m", "emulator", *arguments]
        environment = PYTHON_ENVIRONMENT | {"CARGO": shlex.quote(str(cargo))}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE, check=False)

    def test_a_busy_port_is_reported_before_the_build(self):
        with network.listen() as taken:
            port = taken.getsockname()[1]
            done = self.stack("--port", str(port))
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, rf"\Astack: port {port} is in use.*STACK_PORT=0`\n\Z")
        self.assertFalse((self.folder / "built").exists())

    def test_an_invalid_port_is_refused(self):
        self.assertIn("'65536' is not a port", self.stack("--port", "65536").stderr)

    def test_a_failed_command_ends_the_other(self):
        with self.assertRaisesRegex(EmulatorError, "`false` ended with status 1"):
            run_together([["sleep", "100000"], ["false"]])


class CleanUp(WithFolder):
    def test_a_group_ends_with_its_orphans(self):
        reading, writing = os.pipe()
        with open(reading, "rb") as pipe:
            with process_group(["sh", "-c", "sleep 1000 &"], stdout=writing) as process:
                os.close(writing)
                process.wait(PATIENCE)
            self.assertEqual(self.read(pipe), b"")

    def test_each_signal_ends_the_children(self):
        program = """if True:
            from emulator.processes import exit_on_signals, process_group
            exit_on_signals()
            with process_group(["sh", "-c", "sleep 1000 & wait"]) as child:
                print(flush=True)
                child.wait()
        """
        for number in ENDING_SIGNALS:
            parent = process_group([sys.executable, "-c", program], env=PYTHON_ENVIRONMENT, stdout=subprocess.PIPE)
            with self.subTest(number.name), parent as process:
                self.assertEqual(self.read(process.stdout), b"\n")
                process.send_signal(number)
                self.assertEqual((self.read(process.stdout), process.wait(PATIENCE)), (b"", 128 + number))

    def test_an_ignored_signal_stays_ignored_but_not_in_the_children(self):
        program = """if True:
            import signal
            from emulator.processes import exit_on_signals, process_group
            for number in signal.SIGHUP, signal.SIGINT:
                signal.signal(number, signal.SIG_IGN)
                exit_on_signals()
                with process_group(["sleep", "100000"]) as child:
                    signal.raise_signal(number)
                    child.send_signal(number)
                    assert child.wait() == -number
        """
        with process_group([sys.executable, "-c", program], env=PYTHON_ENVIRONMENT) as parent:
            self.assertEqual(parent.wait(PATIENCE), 0)

    def test_the_server_ends_its_functions_when_its_parent_is_gone(self):
        program = """if True:
            import subprocess
            from emulator.server.__main__ import end_with_parent
            subprocess.Popen(["sleep", "1000"])
            end_with_parent()
        """
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with process_group([sys.executable, "-c", program], env=PYTHON_ENVIRONMENT, **pipes) as server:
            server.stdin.close()
            self.assertEqual((self.read(server.stdout), server.wait(PATIENCE)), (b"", -signal.SIGKILL))


class Confinement(WithFolder):
    def test_the_users_settings_are_dropped(self):
        names = "AWS_PROFILE", "AWS_ENDPOINT_URL_KINESIS", "LEASEHOLD_TABLE", "ALL_PROXY", "BASH_ENV", "EDITOR"
        environment = workspace.client_environment(self.folder, {}, dict.fromkeys(names, "the user's"))
        self.assertEqual([name for name in names if name in environment], ["EDITOR"])

    def test_the_programs_restore_the_endpoint(self):
        self.script(workspace.TOOL, 'echo "$AWS_ENDPOINT_URL ${AWS_PROFILE-none} ${AWS_ENDPOINT_URL_KINESIS-none}"')
        self.script(workspace.FUNCTION, "")
        workspace.copy_binaries(self.folder, self.folder)
        workspace.write_programs(self.folder, workspace.confinement("the endpoint", "the proxy"))
        changed = {"AWS_ENDPOINT_URL": "another", "AWS_PROFILE": "another", "AWS_ENDPOINT_URL_KINESIS": "another"}
        shown = subprocess.check_output(self.folder / "bin/leasehold", env=changed, text=True, timeout=PATIENCE)
        self.assertEqual(shown, "the endpoint none none\n")

    def test_the_shell_skips_the_users_start_up_file(self):
        home = self.folder / "home"
        home.mkdir()
        (home / ".bashrc").write_text("export AWS_PROFILE=another\n")
        done = subprocess.run(
            shell.interactive_command("/bin/bash", self.folder),
            env={"HOME": str(home), "PATH": os.defpath},
            input='echo "profile ${AWS_PROFILE-none}"',
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            start_new_session=True,
            check=False,
        )
        self.assertIn("profile none", done.stdout)


class HostBuild(WithFolder):
    def install(self, word):
        """Returns the bootstrap script of a build that prints the word."""
        bootstrap = self.folder / "lambda/bootstrap"
        host_build.install(self.script("binary", f"echo {word}"), self.copies, bootstrap)
        return bootstrap

    def setUp(self):
        super().setUp()
        self.copies = self.folder / "the copies"
        self.copies.mkdir()

    def test_the_script_changes_with_the_binary_and_starts_it(self):
        old = self.install("old").read_text()
        self.assertEqual(self.install("old").read_text(), old)
        bootstrap = self.install("new")
        self.assertNotEqual(bootstrap.read_text(), old)
        self.assertEqual(subprocess.check_output(bootstrap, text=True, timeout=PATIENCE), "new\n")

    def test_without_its_emulator_the_script_fails_and_says_to_build_again(self):
        bootstrap = self.install("old")
        shutil.rmtree(self.copies)
        done = subprocess.run(bootstrap, capture_output=True, text=True, timeout=PATIENCE, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn("`sam build`", done.stderr)


class Failures(WithFolder):
    def test_denials_refusals_and_failed_commands_name_the_step_and_keep_the_logs(self):
        for name in workspace.FUNCTION, workspace.TOOL:
            self.script(name, "")
        with (
            mock.patch.object(tempfile, "tempdir", str(self.folder)),
            self.assertRaisesRegex(EmulatorError, 'step "fail" failed: .*status 3:\nbroken\nThe logs are in'),
            Emulator.start(self.folder, "harness") as emulator,
        ):
            self.send_to_the_proxy(emulator)
            with self.assertRaisesRegex(EmulatorError, "refused: GET /anything"):
                emulator.check()
            emulator.refused.clear()

            self.call_without_permission(emulator)
            with self.assertRaisesRegex(EmulatorError, "the role empty denied dynamodb:ListTables"):
                emulator.check()
            emulator.expected_denials.add("dynamodb:ListTables")
            emulator.expect_no_more_denials()
            emulator.check()
            emulator.client("lambda").invoke(FunctionName="empty")
            with self.assertRaisesRegex(EmulatorError, "the role empty denied dynamodb:ListTables"):
                emulator.check()
            emulator.journal.path.unlink()

            emulator.step("fail")
            emulator.run("echo broken; exit 3")
        self.assertIn("echo broken", (emulator.logs / "commands.log").read_text())

    def send_to_the_proxy(self, emulator):
        port = urlsplit(emulator.environment["HTTPS_PROXY"]).port
        with socket.create_connection((LOOPBACK, port), PATIENCE) as client:
            client.sendall(b"GET /anything HTTP/1.1\r\n\r\n")
            self.assertIn(b" 403 ", client.recv(4096))

    def call_without_permission(self, emulator):
        handler = self.folder / "app.py"
        handler.write_text(
            "import boto3, os\n"
            "def handler(event, context):\n"
            "    boto3.client('dynamodb', endpoint_url=os.environ['AWS_ENDPOINT_URL']).list_tables()\n"
        )
        orders.create_target(emulator, "empty", handler)
        reply = emulator.client("lambda").invoke(FunctionName="empty")
        self.assertIn("AccessDenied", reply["Payload"].read().decode())


class Questions(WithFolder):
    def test_a_typed_command_gets_an_answer_to_each_question(self):
        # Like the tool, it prefers the terminal to its standard error.
        self.script(
            "leasehold",
            """
            ask() { { printf '%s [y/N] ' "$1" >/dev/tty; } 2>/dev/null || printf '%s [y/N] ' "$1" >&2; read -r keys; }
            test -t 0 && ask 'Skip?' && echo "got $keys" && ask 'Edit again?' && echo "got $keys"
            """,
        )
        printed = Terminal(self.folder, os.environ, self.folder).run("./leasehold skip 0")
        self.assertEqual(printed, "Skip? [y/N] y\ngot y\nEdit again? [y/N] n\ngot n\n")
