"""The stack and the shell commands of docs/archive.md. tests/e2e/archive_page.py runs them on the emulator."""

import re
import shlex
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import yaml

from stack import ACCOUNT, ROOT, Loader, Stack, grants
from test_project import SOURCE

sys.path.append(str(ROOT / "tools"))
from emulator import manual
from iac import project

PAGE = "docs/archive.md"
NAME = "order-archive"
BUCKET = f"{NAME}-bucket"
# Each prints its call instead.
STAND_INS = "".join(f'{name}() {{ echo "called {name} $*" >&2; }}\n' for name in ("aws", "leasehold", "python"))


def command(text):
    [found] = [line for line in manual.block_with(PAGE, text) if text in line]
    return found


def edited_by(script, template):
    """What a command makes of a project's template."""
    with tempfile.TemporaryDirectory() as home:
        Path(home, "leasehold").symlink_to(ROOT)
        path = Path(home, NAME, "template.yaml")
        path.parent.mkdir()
        path.write_text(template, "utf-8")
        subprocess.run(["bash", "-ec", script], cwd=path.parent, capture_output=True, timeout=600, check=True)
        return path.read_text("utf-8")


def overrides(text):
    """The parameters of the page's deployment that has `text`."""
    words = command(text).partition("--parameter-overrides")[2]
    return dict(word.split("=", 1) for word in shlex.split(words))


def deployed(template, **given):
    parameters = overrides("TumblingWindowInSeconds=") | given
    return Stack(NAME, yaml.load(template, Loader), TargetFunctionName="", **parameters)


def new_stack():
    template = edited_by(command("resources.yaml"), project.stack(SOURCE, NAME))
    return deployed(template, **manual.assignments(command("OnFailure=").replace("$bucket", BUCKET)))


def lifecycle_rules():
    return new_stack().resources["ArchiveBucket"]["LifecycleConfiguration"]["Rules"]


class NewProject(unittest.TestCase):
    def test_invalid_records_go_to_its_bucket(self):
        stack = new_stack()
        self.assertEqual(stack.environment["LEASEHOLD_ON_FAILURE"], f"arn:aws:s3:::{BUCKET}")
        self.assertEqual(stack.environment["LEASEHOLD_ON_FAILURE_BUCKET_OWNER"], ACCOUNT)
        self.assertNotIn("ArchiveFailures", stack.resources)

        folder = f"arn:aws:s3:::{BUCKET}/leasehold/sales"
        added = grants(stack.statements) - grants(
            deployed(project.stack(SOURCE, NAME), TransactionTables="").statements
        )
        self.assertEqual(added, {("s3:PutObject", f"{folder}/shardId-*")})

    def test_only_parts_expire(self):
        expiring = [rule for rule in lifecycle_rules() if {"ExpirationInDays", "ExpirationDate"} & set(rule)]
        self.assertEqual([rule["Prefix"] for rule in expiring], ["parts/"])

    def test_each_folder_has_one_rule(self):
        rules = lifecycle_rules()
        self.assertCountEqual([rule["Prefix"] for rule in rules], ["parts/", "data/", "leasehold/"])
        self.assertTrue(all("NoncurrentVersionExpiration" in rule for rule in rules))
        self.assertEqual([rule["Prefix"] for rule in rules if "AbortIncompleteMultipartUpload" in rule], ["data/"])

    def test_the_page_links_no_steps_that_limit_retries(self):
        page = (ROOT / PAGE).read_text("utf-8")
        self.assertNotIn("repairs.md#many-invalid-records", page)
        self.assertNotIn("MaximumRetryAttempts=", page)


class Deletion(unittest.TestCase):
    def test_the_script_names_the_steps_that_turn_versioning_on(self):
        script = (ROOT / "examples/archive/delete_from.py").read_text("utf-8")
        [title] = re.findall(r'"(.+)" in leasehold\S+ docs/internals/earlier-releases.md', script)
        page = (ROOT / "docs/internals/earlier-releases.md").read_text("utf-8")
        section = page.partition(f"# {title}\n")[2].partition("\n#")[0]
        self.assertIn("turns on versioning", section)


class Rebuild(unittest.TestCase):
    def calls(self, *lines):
        """The calls of an interactive shell, which goes on after a line has failed."""
        typed = STAND_INS + "bucket=archive\n" + "".join(f"{line}\n" for line in lines)
        shell = ["bash", "--norc", "--noediting", "-i"]
        options = {"env": {"PATH": "/usr/bin:/bin", "PS1": "", "HISTFILE": ""}, "start_new_session": True}
        done = subprocess.run(shell, input=typed, capture_output=True, text=True, timeout=600, check=False, **options)
        return "\n".join(re.findall(r"^called .*", done.stderr, re.M))

    def setUp(self):
        self.deletion = manual.block_with(PAGE, "delete_from.py")
        self.reset = command("--rewind-only")
        self.undo = command("list-object-versions")

    def test_it_stops_between_the_deletion_and_the_reset(self):
        self.assertNotIn(" reset ", self.calls(*self.deletion))
        self.assertRegex(self.calls(*self.deletion, self.reset), r"reset --to \d{4}-.*\n.* resume")
        self.assertRegex(self.calls(*self.deletion, self.undo), r"LastModified >= '\d{4}-")

    def test_the_undo_is_refused_in_a_new_shell_and_after_the_reset(self):
        for before in [], [*self.deletion, self.reset]:
            self.assertNotIn("list-object-versions", self.calls(*before, self.undo))

    def test_the_reset_is_refused_unless_the_objects_are_deleted(self):
        for before in [], ["python() { return 1; }", *self.deletion], [*self.deletion, self.undo]:
            self.assertNotRegex(self.calls(*before, self.reset), " reset | resume")

    def test_the_undo_works_after_a_refused_reset(self):
        calls = self.calls(*self.deletion, "leasehold() { return 1; }", self.reset, self.undo)
        self.assertIn("list-object-versions", calls)
