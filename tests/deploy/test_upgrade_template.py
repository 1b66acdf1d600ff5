"""The command of docs/upgrading.md that merges a release's changes into a user's template, run as it is printed."""

import os
import re
import resource
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from stack import FROZEN, ROOT, released
from test_project import SOURCE

sys.path.append(str(ROOT / "tools"))
from emulator import manual
from iac import project
from upgrade_template import rendered

PROJECT = "examples/rust-handler/template/template.yaml"
NAME = "order-counts"
CURRENT = project.stack(SOURCE, NAME)
# What a project of 0.1.9 or earlier becomes.
UPGRADED = project.replace_once(
    CURRENT,
    r"^( +)#.*\n +FunctionName: !Ref AWS::StackName$",
    rf'\1# `cargo lambda deploy` looks for a function with the name of the package.\n\1FunctionName: "{NAME}"',
)
NAMED_AFTER_THE_PACKAGE = {f"v0.1.{patch}" for patch in range(3, 10)}
[STEP] = [
    step
    for block in manual.transcripts((ROOT / "docs/upgrading.md").read_text("utf-8"))
    for step in block
    if "upgrade_template" in step.command
]
# Removes what Python 3.10 added to the classes that the command uses. ruff checks its syntax and annotations.
LIBRARY_OF_3_9 = """
import collections, dataclasses, pathlib, sys

if hasattr(collections.Counter, "total"):
    del collections.Counter.total
write_text = pathlib.Path.write_text
pathlib.Path.write_text = lambda path, data, encoding=None, errors=None: write_text(path, data, encoding, errors)
dataclass = dataclasses.dataclass

def older_dataclass(cls=None, **options):
    # The standard library uses the newer options itself: from 3.14 on, `traceback` needs them.
    caller = sys._getframe(1).f_globals["__name__"].partition(".")[0]
    if caller not in sys.stdlib_module_names and set(options) - {"frozen", "order"}:
        raise TypeError(f"Python 3.9 may lack some of {options}")
    return dataclass(cls, **options)

dataclasses.dataclass = older_dataclass
"""


def generated(release):
    return rendered(released(PROJECT, release), NAME)


def edited(text):
    """Makes four edits that the manual advises."""
    for pattern, replacement in [
        (r"^(  TransactionTables:\n    Type: \w+\n    Default:) .+", r"\1 balances"),
        (r"^( +)(# )?(- dynamodb:PutItem)$", r"\1\3 # for the markers"),
        (r"^ +Variables:\n", r'\g<0>          DATABASE_URL: "{{resolve:secretsmanager:orders/database-url}}"\n'),
        (r"^Resources:\n", r"\g<0>  Archive:\n    Type: AWS::S3::Bucket\n\n"),
    ]:
        text = project.replace_once(text, pattern, replacement)
    return text


class Upgrade(unittest.TestCase):
    def setUp(self):
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        Path(home.name, "leasehold").symlink_to(ROOT)
        self.template = Path(home.name, NAME, "template.yaml")
        self.template.parent.mkdir()

    def upgrade(self, text=None, **options):
        if text is not None:
            self.template.write_bytes(text.encode())
        return subprocess.run(
            STEP.command,
            shell=True,
            cwd=self.template.parent,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
            **options,
        )

    def assert_becomes(self, before, after, release, **options):
        done = self.upgrade(before, **options)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertIn(f"leasehold {release} ", done.stdout)
        self.assertEqual(self.template.read_bytes().decode().splitlines(True), after.splitlines(True))
        return done.stdout

    def assert_refused(self, text, advice, **options):
        done = self.upgrade(text, **options)
        self.assertEqual(done.returncode, 2)
        self.assertIn(advice, done.stderr)
        self.assertEqual(self.template.read_text("utf-8"), text)

    def test_it_renders_a_template_as_cargo_lambda_does(self):
        self.assertEqual(rendered((ROOT / PROJECT).read_text("utf-8"), NAME), CURRENT)

    def test_a_project_of_each_release_gets_the_changes_and_keeps_its_edits(self):
        releases = set(FROZEN.releases(PROJECT))
        self.assertLessEqual(NAMED_AFTER_THE_PACKAGE, releases)
        for release in releases - {"v0.1.2"}:
            with self.subTest(release):
                expected = UPGRADED if release in NAMED_AFTER_THE_PACKAGE else CURRENT
                self.assert_becomes(edited(generated(release)), edited(expected), release.removeprefix("v"))

    def test_a_function_keeps_the_name_that_its_owner_chose(self):
        line = f'      FunctionName: "{NAME}"\n'
        for own in "      FunctionName: !Sub ${AWS::StackName}-reader\n", "":
            with self.subTest(own):
                self.assert_becomes(generated("v0.1.9").replace(line, own), UPGRADED.replace(line, own), "0.1.9")

    def test_a_function_keeps_the_architecture_that_its_owner_chose(self):
        before, after = (text.replace("[arm64]", "[x86_64]") for text in (generated("v0.1.17"), CURRENT))
        self.assertIn("Architectures: [x86_64]\n", before)
        self.assert_becomes(before, after, "0.1.17")

    def test_another_functions_architecture_is_not_the_readers(self):
        other = "\nResources:\n  Other:\n    Properties:\n      Architectures: [x86_64]\n"
        before, after = (text.replace("\nResources:\n", other) for text in (generated("v0.1.17"), CURRENT))
        self.assertIn(other, before)
        self.assert_becomes(before, after, "0.1.17")

    def test_a_function_keeps_its_underscores(self):
        self.assert_becomes(*(text.replace(NAME, "order_counts") for text in (generated("v0.1.9"), UPGRADED)), "0.1.9")

    def test_it_prints_what_the_page_shows_and_a_repetition_changes_nothing(self):
        self.assertTrue(STEP.is_shown_in(self.assert_becomes(generated("v0.1.3"), UPGRADED, "0.1.3")))
        for text in UPGRADED, CURRENT:
            self.assertIn("already", self.assert_becomes(text, text, project.VERSION))

    def test_the_header_decides_even_if_another_release_is_more_similar(self):
        header = "# Generated by leasehold 0.1.3. \n"
        done = self.upgrade(generated("v0.1.4") + header)
        self.assertIn("from leasehold 0.1.3 to", done.stdout)

    def test_a_copy_of_leaseholds_own_template_stays_such_a_copy(self):
        def own(text):
            return edited(text).replace("Binary: shard-processor", "Binary: archiver")

        self.assert_becomes(own(released("template.yaml", "v0.1.3")), own(SOURCE), "0.1.3")

    def test_windows_line_ends_stay(self):
        before, after = (edited(text).replace("\n", "\r\n") for text in (generated("v0.1.3"), UPGRADED))
        self.assert_becomes(before, after, "0.1.3")

    def test_a_conflict_is_marked_with_both_sides(self):
        timeout = r"(?m)^(  TargetTimeoutMs:\n    Type: \w+\n    Default:) .+"
        done = self.upgrade(re.sub(timeout, r'\1 "5000"', generated("v0.1.3")))
        self.assertEqual(done.returncode, 1)
        self.assertIn("<<<<<<<", done.stderr)
        merged = self.template.read_text("utf-8")
        self.assertRegex(merged, r'(?s)<<<<<<< yours\n    Default: "5000"\n.*=======\n    Default: "60000"\n')
        self.assert_refused(merged, "resolve it")

    def test_a_write_that_fails_halfway_leaves_the_template_whole(self):
        # With its longer line ends, only the last file that is written exceeds the limit.
        before = edited(generated("v0.1.3")).replace("\n", "\r\n")
        limit = len(edited(UPGRADED).encode()) + UPGRADED.count("\n") - 100
        done = self.upgrade(before, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit)))
        self.assertEqual(done.returncode, 2)
        self.assertIn("File too large", done.stderr)
        self.assertEqual(self.template.read_bytes().decode(), before)
        self.assertEqual(list(self.template.parent.iterdir()), [self.template])

    def test_a_link_and_the_mode_stay(self):
        target = self.template.with_name("shared.yaml")
        target.touch(0o640)
        mode = target.stat().st_mode
        self.template.symlink_to(target)
        self.assert_becomes(generated("v0.1.3"), UPGRADED, "0.1.3")
        self.assertEqual((self.template.is_symlink(), target.stat().st_mode), (True, mode))

    def test_a_missing_or_broken_git_is_reported(self):
        programs = self.template.with_name("bin")
        programs.mkdir()
        (programs / "python3").symlink_to(sys.executable)
        env = os.environ | {"PATH": str(programs)}
        self.assert_refused(generated("v0.1.3"), "needs git", env=env)

        git = shlex.quote(shutil.which("git"))
        for broken in "apply", "merge-file":
            (programs / "git").write_text(f'#!/bin/sh\n[ "$1" = {broken} ] && exit 1\nexec {git} "$@"\n')
            (programs / "git").chmod(0o755)
            self.assert_refused(generated("v0.1.3"), f"git {broken} failed", env=env)

    def test_it_needs_no_history_and_ignores_the_users_line_ends_and_git_settings(self):
        checkout = self.template.parent.with_name("leasehold")
        checkout.unlink()
        patterns = "Cargo.toml", "template.yaml", PROJECT, "tools/*.py", "tests/compatibility/**/template.yaml*"
        for file in (file for pattern in patterns for file in ROOT.glob(pattern)):
            copy = checkout / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))

        settings = checkout / "gitconfig"
        settings.write_text("[core]\nautocrlf = true\nwhitespace = indent-with-non-tab\n[apply]\nwhitespace = fix\n")
        project_folder = self.template.parent
        subprocess.run(["git", "init", "--quiet"], cwd=project_folder, check=True)
        (project_folder / ".gitattributes").write_text("* working-tree-encoding=UTF-16\n")
        env = os.environ | {"GIT_CONFIG_GLOBAL": str(settings), "TMPDIR": str(project_folder)}
        self.assert_becomes(edited(generated("v0.1.3")), edited(UPGRADED), "0.1.3", env=env)

    def python_with(self, startup):
        """The variables with which python3 first runs this code."""
        folder = self.template.with_name("startup")
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(startup)
        return os.environ | {"PYTHONPATH": str(folder)}

    def test_it_works_with_the_library_of_python_3_9(self):
        env = self.python_with(LIBRARY_OF_3_9)
        self.assert_becomes(edited(generated("v0.1.3")), edited(UPGRADED), "0.1.3", env=env)

    def test_the_library_of_python_3_9_refuses_a_newer_dataclass(self):
        command = [sys.executable, "-c", "import dataclasses; dataclasses.dataclass(slots=True)"]
        env = self.python_with(LIBRARY_OF_3_9)
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=600, check=False)
        self.assertIn("TypeError: Python 3.9", done.stderr)

    def test_a_crash_does_not_exit_as_a_conflict_does(self):
        env = self.python_with("import shutil\ndel shutil.copymode\n")
        self.assert_refused(generated("v0.1.3"), "AttributeError", env=env)

    def test_a_small_stack_is_refused(self):
        self.assert_refused(generated("v0.1.2"), "From a project's small stack")

    def test_a_later_release_is_refused(self):
        self.assert_refused(CURRENT.replace(f"leasehold {project.VERSION}.", "leasehold 99.0.0."), "newer checkout")

    def test_a_folder_without_a_template_is_refused(self):
        done = self.upgrade()
        self.assertEqual((done.returncode, self.template.exists()), (2, False))
        self.assertIn("your project's folder", done.stderr)
