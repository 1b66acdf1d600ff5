"""The tool shows and finishes a `redrive --unpark` of 0.1.8 that was killed during its pause.

The key `bad` is parked. Its first two records were redriven, and c and d still wait at the destination.
"""

import json
import unittest
from typing import Any

from account import HERE
from counting import BUCKET
from local_aws import FUNCTION_KEY, Run
from stack import arn
from stored_account import StoredAccount

STORED = HERE / "v12"
RECORDS = [("good", b"a"), ("bad", b"poison"), ("bad", b"b"), ("bad", b"c"), ("bad", b"d")]
DESTINATIONS = {"bucket": BUCKET, "queue": arn("sqs", "failed.fifo")}


class KilledUnpark(unittest.TestCase):
    def load(self, situation: str) -> None:
        self.account = StoredAccount(self, "v12", situation, RECORDS)
        self.account.run = Run()
        self.settings = {"HANDLER": "lambda:handle", "ON_FAILURE": DESTINATIONS[situation], "PARK_FAILING_KEYS": "true"}
        if situation == "bucket":
            key, document = ((STORED / f"bucket-object.{suffix}").read_text() for suffix in ("key", "json"))
            self.account.client("s3").create_bucket(Bucket="failed")
            self.account.client("s3").put_object(Bucket="failed", Key=key, Body=document)
        else:
            group, document = ((STORED / f"queue-message.{suffix}").read_text() for suffix in ("group", "json"))
            sqs = self.account.client("sqs")
            url = sqs.create_queue(QueueName="failed.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
            sqs.send_message(QueueUrl=url, MessageBody=document, MessageGroupId=group, MessageDeduplicationId="1")

    def tool(self, *arguments: str) -> str:
        variables = {f"LEASEHOLD_{name}": value for name, value in self.settings.items()}
        # Only calls with this key reach the handler.
        result = self.account.run_tool(*arguments, AWS_ACCESS_KEY_ID=FUNCTION_KEY, **variables)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def state(self) -> dict[str, Any]:
        status = json.loads(self.tool("status", "--json"))
        parked = self.account.shard_row().get("parked", {}).get("SS", [])
        return {"paused": status["paused"], "unparking": status["unparking"], "parked": parked}

    def repeat(self) -> None:
        report = json.loads(self.tool("redrive", "--apply", "--unpark", "--json"))
        self.assertEqual((report["released_keys"], self.account.batches()), (1, ["cd"]))
        self.assertEqual(json.loads(self.tool("redrive", "--json"))["batches"], [])

    def test_status_names_the_pause_and_a_run_obeys_it(self) -> None:
        for situation in DESTINATIONS:
            with self.subTest(situation):
                self.load(situation)
                self.assertEqual(self.state(), {"paused": True, "unparking": True, "parked": ["bad"]})
                self.assertIn("PAUSED by redrive --unpark", self.tool("status"))
                self.assertEqual(self.account.run_function(**self.settings).result["reason"], "paused")

    def test_repeating_it_delivers_the_rest_and_resumes(self) -> None:
        self.load("bucket")
        self.repeat()
        self.assertEqual(self.state(), {"paused": False, "unparking": False, "parked": []})

        self.account.put_record("bad", b"e")
        self.account.run_function(**self.settings)
        self.assertEqual(self.account.batches(), ["cd", "e"])

    def test_repeating_it_keeps_an_operators_pause(self) -> None:
        self.load("queue")
        self.repeat()
        self.assertEqual(self.state(), {"paused": True, "unparking": False, "parked": []})

    def test_resume_needs_no_force_and_leaves_the_key_parked(self) -> None:
        self.load("bucket")
        self.tool("resume")
        self.assertEqual(self.state(), {"paused": False, "unparking": False, "parked": ["bad"]})
