"""Printed commands can be pasted into bash and into an interactive zsh, and deploy only the parameters they name."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import printed
from stack import PARAMETERS, ROOT, Stack
from test_docs_names import flags_by_command, needs_tool, tool_help

PAGES = printed.pages()
# These stacks hold a handler function, and have no parameters.
HANDLER_STACKS = {"python-counts", "orders-handler", "sales-totals", "nested-example"}
ZSH = ("zsh", "-fi")
BASH = ("bash", "--norc")
STUBS = ("make", "cargo", "sam", "aws", "leasehold")
QUEUE = "arn:aws:sqs:eu-west-1:111122223333:orders-failed"
# What the pages' earlier commands have stored in the shell.
VARIABLES = {"$topic": "arn:aws:sns:eu-west-1:111122223333:alarms", "$bucket": "archive"}
# A name or a value that the reader replaces, such as `Name=value` or `Namespace=NEW`.
PLACEHOLDER = re.compile(r"(?i:name|value)|(?!ENABLED|DISABLED)[A-Z_]{3,}(\.\.\.)?")
# It records its region and arguments, and fails if one of them is $FAILING.
RECORDER = """#!/bin/sh
{ printf '%s\\t' "$AWS_REGION,$AWS_DEFAULT_REGION" "${0##*/}" "$@"; echo; } >>"$HOME/calls"
for argument; do [ "$argument" != "${FAILING--}" ] || exit 1; done
"""
# These run until Ctrl-C, or open a shell. What is pasted after them is dropped, or runs when the user meant to stop.
KEEPS_RUNNING = re.compile(
    r"""
    \s--(watch|follow)\b
    | ^make\ (-C\ \S+\ )?(local|watch|stack)\b
    | \bleasehold\ (--\S+\ \S+\ )*(tail|run)\b(?!.*--no-follow)
    | \bcargo\ lambda\ watch\b
    | (?<!--\ )\b(cargo|docker)\ run\b
    | \btail\ -f\b
    """,
    re.VERBOSE,
)
NAMES_A_FOLDER = re.compile(
    r"\b[Ii]n \W?(the reader's folder|this folder|a folder with|(your|the new) checkout|(the|that|its) project)|\$ cd "
)


def commands(text):
    return printed.block_commands(text) + printed.inline_commands(text)


def reader_deployments(text):
    """Prose that names no stack only mentions the command."""
    shown = printed.block_commands(text) + [it for it in printed.inline_commands(text) if "--stack-name" in it]
    found = re.findall(r"\bsam deploy\b[^\n&;|]*", "\n".join(shown))
    return [it for it in found if HANDLER_STACKS.isdisjoint(re.findall(r"--stack-name[ =]([\w-]+)", it))]


def ignores_saved_parameters(deployment):
    """Without overrides, SAM applies those that `--guided` once saved, which undoes every later change."""
    return bool(re.search(r"--parameter-overrides +[^\s-]", deployment)) and "--guided" not in deployment


def deployments_without_a_folder(text):
    """SAM replaces a stack with what the current folder holds. A link can lead to any section, so each must name it."""
    sections = re.split(r"^##+ .+", text, flags=re.M)
    openings = ((it, " ".join(it.partition("sam deploy --")[0].split())) for it in sections)
    return [it for section, start in openings if not NAMES_A_FOLDER.search(start) for it in reader_deployments(section)]


def changes(text):
    """The parameters of each `set` on a page, in a block or in the prose."""
    shown = printed.block_commands(text) + re.findall(r"`((?:leasehold [^`]+ )?set [^`]+)`", text)
    for variable, value in VARIABLES.items():
        shown = [command.replace(variable, value) for command in shown]
    return [given for command in shown if (given := printed.manual.assignments(command))]


def running_commands_with_a_successor(text):
    blocks = (printed.block_commands(block[0]) for block in printed.FENCED.finditer(text))
    return [command for block in blocks for command in block[:-1] if KEEPS_RUNNING.search(command)]


def pasted_blocks(text):
    """An `sh` block is pasted whole, and a `console` block without its prompts and output."""
    for language, block in printed.FENCED.findall(text):
        if language == "sh":
            yield block
        elif language == "console":
            yield "".join(re.findall(r"^ *\$ ((?:.*(?:\\|&&|\|)\n)*.*\n)", block, re.M))


def paste(shell, block, **variables):
    """Returns the calls, each as its region, program and arguments. Only the stubs are on the PATH."""
    with tempfile.TemporaryDirectory() as home:
        for name in STUBS:
            Path(home, name).write_text(RECORDER)
            Path(home, name).chmod(0o755)
        calls = Path(home, "calls")
        calls.touch()
        subprocess.run(
            [shutil.which(shell[0]), *shell[1:]],
            # A system's zshenv is read even with -f, and may change the PATH.
            input=f'export PATH="$HOME"\n{block}'.encode(),
            cwd=home,
            env={"HOME": home, **variables},
            # With a controlling terminal, an interactive zsh would read that instead of the pipe.
            start_new_session=True,
            capture_output=True,
            timeout=120,
            check=False,
        )
        return [line.split("\t")[:-1] for line in calls.read_text("utf-8").splitlines()]


class Sources(unittest.TestCase):
    def test_untracked_files_are_listed_unless_ignored(self) -> None:
        # In a git hook, these variables would select the real repository.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
        with tempfile.TemporaryDirectory() as folder, mock.patch.dict(os.environ, environment, clear=True):
            for name in "tracked.md", "untracked.md", "ignored.md":
                Path(folder, name).touch()
            Path(folder, ".gitignore").write_text("ignored.md\n")
            for command in ["git", "init"], ["git", "add", "tracked.md"]:
                subprocess.run(command, cwd=folder, capture_output=True, timeout=600, check=True)
            with mock.patch("printed.ROOT", Path(folder)):
                self.assertCountEqual(printed.source_files("*.md"), ["tracked.md", "untracked.md"])


class Syntax(unittest.TestCase):
    maxDiff = None

    def assert_no_traps(self, texts, find):
        found = [(name, command) for name, text in texts.items() for command in find(text)]
        self.assertGreater(len(found), len(texts))
        self.assertEqual([(name, it, printed.traps(it)) for name, it in found if printed.traps(it)], [])

    def test_pages_have_no_comment_or_other_trap(self):
        self.assertIn("examples/rust-handler/template/README.md", PAGES)
        self.assert_no_traps(PAGES, commands)

    @needs_tool
    def test_help_has_no_comment_or_other_trap(self):
        helps = {"leasehold": tool_help()} | {name: tool_help(name) for name in flags_by_command()}
        # The usage is a grammar, which nobody pastes.
        helps = {name: re.sub(r"^Usage:(.+\n)+", "", text, flags=re.M) for name, text in helps.items()}
        self.assert_no_traps(helps, lambda text: printed.command_lines(text) + printed.inline_commands(text))

    def test_messages_have_no_command_with_a_comment(self):
        places = "src", "tools", "examples", "deploy", "benches", "testkit/*.rs", "Makefile", "template.yaml"
        names = printed.source_files(*places, ":!*.md", ":!*/tests/*", ":!*/tests.rs")
        self.assertIn("src/cli/help.rs", names)
        sources = {name: (ROOT / name).read_text("utf-8", errors="replace") for name in names}
        found = [(name, it) for name, text in sources.items() for it in printed.commented_messages(name, text)]
        self.assertEqual(found, [])

    def test_each_trap_is_found(self):
        for trap, examples in {
            "a comment": ("make  # the stream's", "# Node", "make;#a"),
            "a pattern": ("aws --query Stacks[0]", "pip install a[b]", "curl a?b", "aws --include *"),
            "a word that starts with =": ("test a == b",),
            "a variable that only bash splits": ("sam deploy $flags",),
            "a variable that zsh reserves": ("status=$(make)",),
            "a history expansion": ('echo "it\'s!done"',),
            "a modifier or subscript": ('aws "arn:$account:role/a"', 'aws "$a[1]"'),
        }.items():
            for command in examples:
                with self.subTest(command):
                    self.assertEqual(printed.traps(command), [trap])
        self.assertEqual(printed.traps("""a '# [b]!c' "d \\" # e" f#g \\#h "${i}:role" $? src/*.rs"""), [])

    def test_a_comment_is_found_wherever_a_page_has_it(self):
        blocks = "sh\na &&  # b\n c", "sh\n# a", "console\n$ a \\\n b # c\n# output", "text\nmake # a", "bash\na # b"
        for text in "Run `make a  # b`.", *(f"```{block}\n```" for block in blocks):
            with self.subTest(text):
                self.assertEqual([trap for it in commands(text) for trap in printed.traps(it)], ["a comment"])

    def test_a_messages_comment_is_found_but_not_the_sources_own(self):
        for name, message, code in (
            ("a.rs", 'format!("run:\\n  {command}  # why")', 'r#"cargo test"#;'),
            ("a.rs", "//! make local  # why", "/// # Errors"),
            ("a.py", 'print(f"make {target}  # why")', 'run("make test")  # why'),
            ("Makefile", 'echo "make test  # why"', "make test  # why"),
        ):
            with self.subTest(message):
                self.assertTrue(printed.commented_messages(name, message))
                self.assertEqual(printed.commented_messages(name, code), [])


class Blocks(unittest.TestCase):
    maxDiff = None

    def test_a_command_that_keeps_running_ends_its_block(self):
        found = [(name, it) for name, text in PAGES.items() for it in running_commands_with_a_successor(text)]
        self.assertEqual(found, [])

    def test_each_command_that_keeps_running_is_found(self):
        for command, keeps_running in {
            "leasehold --function a status --watch": True,
            "aws logs tail a --follow": True,
            "leasehold tail orders": True,
            "leasehold --function a run --in-memory --runtime -- cargo run": True,
            "make -C ../leasehold local": True,
            "make stack": True,
            "PATH=a cargo lambda watch": True,
            "env A=b cargo run --example service": True,
            "aws logs tail a --since 1h": False,
            "leasehold run --no-follow -- cat": False,
            "leasehold redrive --apply --runtime -- cargo run": False,
        }.items():
            for block in f"sh\n{command}\n{command}", f"console\n$ {command}\noutput\n$ {command}":
                with self.subTest(block):
                    found = running_commands_with_a_successor(f"```{block}\n```")
                    self.assertEqual(found, [command] if keeps_running else [])


class Deployments(unittest.TestCase):
    maxDiff = None

    def test_every_deployment_of_a_reader_names_its_folder(self):
        self.assertEqual([(name, it) for name, text in PAGES.items() for it in deployments_without_a_folder(text)], [])

    def test_a_folder_counts_only_before_the_command_and_in_its_section(self):
        block = "\n```sh\nsam deploy --stack-name a\n```\n"
        folder = "In [the reader's\nfolder](a.md)."
        self.assertEqual(deployments_without_a_folder(folder + block), [])
        for text in block + folder, f"{folder}\n## Next{block}":
            self.assertEqual(deployments_without_a_folder(text), ["sam deploy --stack-name a"])

    def test_every_deployment_of_a_reader_has_overrides(self):
        found = [(name, it) for name, text in PAGES.items() for it in reader_deployments(text)]
        self.assertLessEqual({printed.BUNDLE_README, "docs/operations.md", "docs/upgrading.md"}, dict(found).keys())
        self.assertEqual([(name, it) for name, it in found if not ignores_saved_parameters(it)], [])

    def test_a_deployment_that_uses_saved_parameters_is_found(self):
        for text, expected in {
            '```sh\nsam deploy && sam deploy \\\n  --parameter-overrides ""\n```': [False, True],
            "```sh\nsam deploy --guided --parameter-overrides A=b\n```": [False],
            "```sh\nsam deploy --stack-name a --s3-prefix orders-handler\n```": [False],
            "```sh\nsam deploy --guided --stack-name orders-handler\n```": [],
            "With `sam deploy`, as in `sam deploy\n--stack-name a`.": [False],
        }.items():
            with self.subTest(text):
                self.assertEqual([ignores_saved_parameters(it) for it in reader_deployments(text)], expected)


class Changes(unittest.TestCase):
    def test_the_template_accepts_each_set(self):
        found = [(name, given) for name, text in PAGES.items() for given in changes(text)]
        self.assertLessEqual({"README.md", "docs/production.md", "docs/guides/networks.md"}, dict(found).keys())
        for page, given in found:
            with self.subTest(page=page, given=given):
                named = {name: value for name, value in given.items() if not PLACEHOLDER.fullmatch(name)}
                self.assertLessEqual(named.keys(), PARAMETERS.keys())
                values = {name: value for name, value in named.items() if not PLACEHOLDER.fullmatch(value)}
                # The pages add a limit only to a stack that has a destination.
                earlier = {"OnFailure": QUEUE}
                # Only a Rust handler can do without a timeout.
                if values.get("TargetTimeoutMs") == "":
                    earlier |= {"HandlerSetting": "own", "TargetFunctionName": ""}
                Stack(**earlier | values)

    def test_a_set_is_read_as_a_shell_passes_it(self):
        block = "```sh\nleasehold --function a set --wait A='b c' \\\n  D= &&\n  aws --e f=g\n```\n"
        self.assertEqual(changes(f"{block}Run `set H=i`, or `set --wait`."), [{"A": "b c", "D": ""}, {"H": "i"}])


@unittest.skipUnless(shutil.which("zsh"), "zsh is not installed")
class Pasting(unittest.TestCase):
    def test_the_readmes_run_the_same_commands_in_zsh_and_bash(self):
        for name in "README.md", printed.BUNDLE_README:
            blocks = list(pasted_blocks(PAGES[name]))
            self.assertIn("sam deploy", "".join(blocks))
            for block in blocks:
                with self.subTest(page=name, block=block):
                    calls = paste(BASH, block)
                    self.assertEqual([call[1] for call in calls], re.findall(rf"^({'|'.join(STUBS)}) ", block, re.M))
                    self.assertEqual(paste(ZSH, block), calls)

    def test_a_backup_saves_no_positions_after_a_failed_redrive(self):
        [block] = [it for it in pasted_blocks(PAGES["docs/exactly-once.md"]) if "positions --output" in it]
        for shell in BASH, ZSH:
            with self.subTest(shell):
                self.assertEqual([call[4] for call in paste(shell, block)], ["pause", "redrive", "positions"])
                self.assertEqual([call[4] for call in paste(shell, block, FAILING="redrive")], ["pause", "redrive"])

    def test_only_zsh_passes_a_comment_to_the_command(self):
        self.assertEqual(paste(BASH, "make a # b\n"), [[",", "make", "a"]])
        self.assertEqual(paste(ZSH, "make a # b\n"), [[",", "make", "a", "#", "b"]])
