"""The names that the last release's user docs show still exist: `make upgrade-names`."""

import os
import re
import subprocess
import unittest
from pathlib import Path

import release

TOOL = Path(os.environ["BINARIES"], "leasehold")
# The files that define each kind of name, and the pattern of a definition. The two pages are generated from the code.
DEFINITIONS = {
    "settings": ("docs/settings.md", r"\| `(LEASEHOLD_\w+)` \|"),
    "metrics": ("docs/reference/metrics.md", r"^\| `([A-Z][a-z]\w+)` \|"),
    "parameters": ("template.yaml", r"^  (\w+):\n    Type: (?!AWS::)"),
    "outputs": ("template.yaml", r"^  (\w+):\n(?:    .*\n)*?    Value:"),
    "Terraform's variables and outputs": ("deploy/terraform/*.tf", r'^(?:variable|output) "(\w+)"'),
    "the CDK's props": ("deploy/cdk/*.ts", r"^  (?:public )?readonly (\w+)"),
    "cargo's features, among the manifest's other lists": ("Cargo.toml", r"^([\w-]+) = \["),
}


def tool_help(tool, *command):
    return subprocess.check_output([tool, *command, "--help"], text=True, timeout=600)


def commands(tool):
    listed = tool_help(tool).partition("Options:")[0]
    return set(re.findall(r"^  (\w+)", listed, re.M)) - {"help"}


def flags(tool, command):
    """Those that the command defines. Its descriptions, which are indented further, may mention others."""
    return set(re.findall(r"^  (?:-\w, |    )(--[\w-]+)", tool_help(tool, command), re.M))


class Names(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.shown = set(re.findall(r"[\w-]+", "\n".join(release.files(*release.USER_DOCS).values())))

    def assert_kept(self, old, new):
        self.assertTrue(old & self.shown, "the pattern finds none of the release's names")
        self.assertEqual(release.unexcused((old & self.shown) - new), [], release.ADVICE)

    def test_commands_and_their_flags_exist(self):
        old_tool = os.environ["OLD_TOOL"]
        self.assert_kept(commands(old_tool), commands(TOOL))
        for command in commands(old_tool) & commands(TOOL):
            with self.subTest(command):
                self.assert_kept(flags(old_tool, command), flags(TOOL, command))

    def test_settings_parameters_and_other_names_exist(self):
        for kind, (files, pattern) in DEFINITIONS.items():
            old = "\n".join(release.files(files).values())
            new = "\n".join(path.read_text("utf-8") for path in release.ROOT.glob(files))
            with self.subTest(kind):
                self.assert_kept(set(re.findall(pattern, old, re.M)), set(re.findall(pattern, new, re.M)))


class Exceptions(unittest.TestCase):
    def test_only_a_whole_name_in_the_newest_steps_is_excused(self):
        changelog = (
            f"# Changelog\n\n## 2\n\n{release.STEPS_HEADING}\n\n```text\nquery\n```\n"
            "\nFor `Store::put` and `run --old-flag`, prose.\n"
            f"\n### Changed\n\n`changed`\n\n## 1\n\n{release.STEPS_HEADING}\n\n`earlier`\n"
        )
        others = ["--old", "changed", "earlier", "prose"]
        self.assertEqual(release.unexcused(["put", "--old-flag", *others], changelog), others)
