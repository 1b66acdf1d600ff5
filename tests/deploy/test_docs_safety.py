"""What people copy from the pages gives them a working reader, and loses no record."""

import re
import unittest

import printed
from stack import ROOT
from test_docs import section


def read(name):
    return (ROOT / name).read_text("utf-8")


def actions(*texts: str) -> set[str]:
    """The IAM actions that these texts name."""
    return set(re.findall(r"`([a-z0-9]+:[A-Z]\w+)`", " ".join(texts)))


class Copied(unittest.TestCase):
    def test_the_pages_ask_for_a_cargo_lambda_that_links_for_arm64(self):
        """Versions before 1.9.2 reject an argument that Rust 1.100 gives the linker."""
        for name in (
            "README.md",
            "deploy/terraform/README.md",
            "docs/guides/cargo-lambda.md",
            "docs/guides/rust-handlers.md",
            "docs/upgrading.md",
            "examples/rust-handler/README.md",
            "examples/rust-handler/template/README.md",
        ):
            versions = re.findall(r"cargo-lambda[^\d\n]*?(1\.\d+\.\d+) or newer", read(name))
            self.assertEqual(set(versions), {"1.9.2"}, name)

    def test_the_pages_ask_for_a_sam_that_deploys_the_latest_build(self):
        """With CARGO_TARGET_DIR, the versions from 1.157 to 1.164 deploy an earlier build."""
        for name in "docs/deploy.md", "examples/rust-handler/template/README.md", "tools/dist/readme.py":
            self.assertEqual(re.findall(r"SAM.*? (1\.\d+) or newer", read(name)), ["1.165"], name)

    def test_a_first_example_sets_no_limit_and_notifies(self):
        """With a retry or age limit, a short outage gives good records up."""
        for folder, language, alarm_topic in ("terraform", "hcl", "alarm_topic_arn"), ("cdk", "ts", "alarmTopic"):
            page = read(f"deploy/{folder}/README.md")
            example = page.partition(f"```{language}\n")[2].partition("```")[0]
            self.assertIn(alarm_topic, example)
            self.assertNotRegex(example, r"(?i)retry_?attempts|record_?age")
            self.assertIn("(../../docs/production.md)", page)

    def test_a_first_example_skips_none_of_a_new_streams_records(self):
        """With `latest`, the records that arrive before the first run are lost."""
        for folder, language in ("terraform", "hcl"), ("cdk", "ts"):
            example = read(f"deploy/{folder}/README.md").partition(f"```{language}\n")[2].partition("```")[0]
            self.assertIn("trim_horizon", example.lower())

    def test_a_run_with_checkpoints_appends_to_its_output(self):
        """The second run continues at the checkpoints, so `>` would erase the only copy of the first one's records."""
        [redirection] = re.findall(r"leasehold run .*--table .* (>+) records\.jsonl", read("docs/reference/tool.md"))
        self.assertEqual(redirection, ">>")

    def test_no_command_takes_the_question_from_its_reader(self):
        answering = [
            (page, command)
            for page, text in printed.pages().items()
            for command in printed.block_commands(text) + printed.inline_commands(text)
            if re.search(r"(?:leasehold|delete_from.py) .* (?:--yes|-y)\b", command)
        ]
        self.assertEqual(answering, [])

    def test_each_description_of_an_existing_lease_table_asks_for_a_namespace(self):
        for name in (
            "template.yaml",
            "examples/rust-handler/template/template.yaml",
            "deploy/terraform/variables.tf",
            "deploy/cdk/parameters.ts",
            "deploy/cdk/event-source.ts",
            "docs/settings.md",
        ):
            words = re.sub(r"[\s*]+", " ", read(name)).replace("`", "").lower()
            sentence = "if another stack reads the same stream with this table, give each its own namespace."
            self.assertTrue(sentence in words, name)

    def test_an_added_stream_is_said_to_begin_with_its_own_first_run(self):
        for name in "template.yaml", "deploy/terraform/variables.tf", "deploy/cdk/parameters.ts":
            words = re.sub(r"[\s*]+", " ", read(name))
            self.assertTrue("latest (what arrives after the stream's first run)" in words, name)
        steps = section("deploy.md", "Add a stream")
        self.assertRegex(steps, r"skipped until .*a run has started with it.*start its producer only then")
        self.assertIn("If you set `StreamArn`, add the stream there too", steps)

    def test_a_page_creates_the_stream_that_it_deploys_unless_that_is_the_users_own(self):
        deployed = {
            (page, stream)
            for page, text in printed.pages().items()
            for stream in re.findall(r"--parameter-overrides .*StreamName=(\w+)", text)
            if stream != "orders"
        }
        self.assertIn(("examples/python-windows/README.md", "sales"), deployed)
        for page, stream in deployed:
            self.assertIn(f"create-stream --stream-name {stream} ", read(page), page)


class Runbook(unittest.TestCase):
    def test_a_record_is_dropped_only_for_what_a_later_change_of_its_item_has_set(self):
        """A producer such as DMS gives a whole table one partition key."""
        steps = section("repairs.md", "Repair without a replay")
        self.assertRegex(steps, r"\n5\. .*Drop each record .*of the same item")
        self.assertRegex(steps, r"\n6\. .*only some of a dropped record's fields")

    def test_wrong_totals_begin_at_the_bad_releases_first_record(self):
        """The good release's last batch may not have been committed."""
        steps = section("wrong-data.md", "Wrong totals")
        self.assertRegex(steps, r"first `eventID` that the \*\*bad\*\* release got.*`--at`")

    def test_a_move_with_windows_says_when_to_delete_results_and_how_to_roll_back(self):
        """A window whose first record the old consumer gave up is stored again under another key."""
        steps = section("guides/windows.md", "Migrating")
        self.assertRegex(steps, r"stream will keep the records.*old consumer has stopped and before the new one starts")
        self.assertRegex(steps, r"roll back before the new consumer has caught up.*the first move's start time")
        for name in "migration", "leaving":
            self.assertIn("[see whether to delete results](windows.md#migrating)", read(f"docs/guides/{name}.md"))

    def test_the_health_check_has_the_permissions_that_the_reference_asks_for(self):
        reference = section("reference/tool.md", "Permissions")
        [of_every_command] = re.findall(r"\A.+?\. ", reference, re.S)
        of_status = re.findall(r"^\| (?:`status`|`--function`,.*?) \| (.+)", reference, re.M)
        self.assertEqual(len(of_status), 2)
        listed = re.findall(r"^ *\|.+", section("operations.md", "The health check"), re.M)
        self.assertEqual(actions(*listed), actions(of_every_command, *of_status))

    def test_each_receive_is_a_long_poll(self):
        """A short poll may miss a lone message."""
        commands = re.findall(r"aws sqs receive-message .+", "\n".join(printed.pages().values()))
        self.assertTrue(commands)
        self.assertEqual([command for command in commands if "--wait-time-seconds" not in command], [])
