"""Everything in a release's interface.txt and commands.txt still works."""

import json
import shlex
import sys
import time
import unittest
from string import Template

import interface
from account import HERE, Account
from stack import REGION, ROOT

# A Lambda runtime whose handler prints its event.
RUNTIME = shlex.join([sys.executable, str(ROOT / "examples/bootstrap/bootstrap.py"), "builtins.print"])


class Released(unittest.TestCase):
    maxDiff = None

    def test_features_parameters_metrics_and_json_fields(self) -> None:
        listings = list(HERE.glob("*/interface.txt"))
        self.assertTrue(listings)
        current = interface.current(self)
        for listing in listings:
            with self.subTest(listing.parent.name):
                self.assertEqual(interface.breaking_changes(set(listing.read_text().splitlines()), current), [])

    def test_commands_flags_and_exit_codes(self) -> None:
        listings = list(HERE.glob("*/commands.txt"))
        self.assertTrue(listings)
        for listing in listings:
            account = self.account_for_commands()
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            values = {"ENDPOINT": f"http://{account.address}", "NOW": now, "RUNTIME": RUNTIME}
            lines = Template(listing.read_text()).substitute(values).splitlines()
            for code, *words in filter(None, (shlex.split(line, comments=True) for line in lines)):
                start = words.index("leasehold")
                variables = dict(word.split("=", 1) for word in words[:start])
                with self.subTest(release=listing.parent.name, command=shlex.join(words)):
                    result = account.run_tool(*words[start + 1 :], **variables)
                    self.assertEqual(result.returncode, int(code), result.stderr)

    def account_for_commands(self) -> Account:
        """The state that commands.txt describes in its first lines."""
        account = Account(self, shards=2)
        account.put_record("key", b"one")
        account.put_record("key", b"two")
        run = account.run_function()
        (account.folder / "function.log").write_text("".join(json.dumps(line) + "\n" for line in run.log))
        account.put_row("held/orders:shardId-000000000000", lease_owner={"S": "run/1"}, lease_expiry={"N": "9" * 13})
        account.load_rows("v3", "released while blocked", prefix="blocked/")
        account.client("s3").create_bucket(Bucket="failed")
        account.client("sqs").create_queue(QueueName="failed")
        account.create_table("kcl", "leaseKey")
        row = {"leaseKey": {"S": "shardId-000000000000"}, "checkpoint": {"S": "TRIM_HORIZON"}}
        account.client("dynamodb").put_item(TableName="kcl", Item=row)
        account.create_source_table("changes")
        account.client("dynamodb").put_item(TableName="changes", Item={"id": {"S": "a"}})
        (account.folder / "input.json").write_text('{"id": "a"}\n{"id": "b"}\n')
        (account.folder / ".aws").mkdir()
        profile = f"[profile ops]\nregion={REGION}\naws_access_key_id=operator\naws_secret_access_key=test\n"
        (account.folder / ".aws/config").write_text(profile)
        return account


class Comparison(unittest.TestCase):
    def test_additions_pass(self) -> None:
        released = {"json summary.error", "required cdk prop code", 'template parameter BatchSize accepts "50"'}
        self.assertEqual(interface.breaking_changes(released, {"json summary.error: string", "feature new"}), [])

    def test_removals_type_changes_and_new_required_inputs_fail(self) -> None:
        released = {
            "feature old",
            "json summary.records: number",
            'template parameter BatchSize accepts "0"',
            'template parameter Gone accepts "1"',
        }
        now = {"json summary.records: string", "required cdk prop vpc"}
        expected = [f"lost: {fact}" for fact in released] + ["new: required cdk prop vpc"]
        self.assertCountEqual(interface.breaking_changes(released, now), expected)
