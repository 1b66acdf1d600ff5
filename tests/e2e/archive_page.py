"""Follows "Archive a stream in S3". It mostly waits for windows, so it runs weekly: `make e2e E2E=archive_page`.

The project's binary is the example `archive`, unless BUILD_PROJECT=1 compiles it.
"""

import json
import os
import re

from tutorial import BUILDS_PROJECT, Tutorial, sections

PAGE = "docs/archive.md"
# Commands whose output follows some time after the step before them.
OBSERVATION = re.compile(r"aws s3 ls .*|leasehold --function \S+ redrive")
EDITOR = """sed -i.old -e 's/ tea, 4/ {"product":"tea","quantity":4}/'"""


class ArchivePage(Tutorial):
    def test_it_leads_to_the_results_that_it_shows(self):
        page = sections(PAGE)
        with self.users_machine("archive"):
            shell = self.create_the_project(page.pop("Create the project"))

            self.aws.step("deploy")
            stack, *deployment = page.pop("Deploy it")
            self.assertEqual(stack.command, "make -C ../leasehold stack")
            self.follow(shell, deployment)

            for title in "Query it", "Redrive an invalid record":
                self.aws.step(title)
                self.follow(shell, page.pop(title))
            self.assertEqual(
                shell.run("""duckdb -csv -noheader -c "SELECT count(*) FROM 'sales.parquet'" """).strip(), "3"
            )
            self.rebuild(shell, page.pop("Rebuild"), page.pop("Undo a deletion"))
            self.check_the_grants()
            self.check_a_large_object(shell)

            self.aws.step("clean up")
            self.follow(shell, page.pop("Clean up"))
            self.assertEqual(self.aws.client("lambda").list_functions()["Functions"], [])
            self.assertEqual(self.aws.client("sqs").list_queues().get("QueueUrls", []), [])
            self.assertEqual([title for title, steps in page.items() if steps], [], "no test follows these sections")

    def follow(self, terminal, steps):
        for step in steps:
            # As the page advises for the emulator.
            step.command = re.sub(r"(TumblingWindowInSeconds=|--window )300", r"\g<1>10", step.command)
            step.command = step.command.replace("BatchingWindowInSeconds=30", "BatchingWindowInSeconds=1")
            (terminal.repeat if OBSERVATION.fullmatch(step.command) else terminal.follow)(step)

    def create_the_project(self, steps):
        """Returns a shell like that of `make stack`."""
        outside = self.outside | {"CARGO_NET_OFFLINE": "true", "VISUAL": EDITOR}
        first = self.terminal(self.checkout, outside)
        *preparation, test = steps
        # make has installed DuckDB already.
        self.follow(first, [step for step in preparation if step.command != "python -m pip install duckdb-cli"])
        # Otherwise tests/process/examples runs the same tests.
        if BUILDS_PROJECT:
            first.run("cp ../leasehold/Cargo.lock .")
            first.follow(test)
        project = self.home / "order-archive"
        first.run("cfn-lint --include-checks I -- template.yaml")
        self.assertNotIn("TRANSACTION_TABLES", (project / "local.env").read_text("utf-8"))

        path = os.pathsep.join([str(self.aws.folder / "bin"), outside["PATH"]])
        account = {name: value for name, value in self.aws.environment.items() if name.startswith("AWS_")}
        return self.terminal(self.aws.folder, outside | account | {"PATH": path, "CHECKOUT": str(self.checkout)})

    def rebuild(self, shell, steps, undo):
        """Deletes the objects and restores them, before it follows the rest of the rebuild."""
        self.aws.step("rebuild")
        start, pause, deletion, *rest = steps
        self.follow(shell, [start, pause])
        listing = 'aws s3api list-objects-v2 --bucket "$bucket" --prefix data/ --query "Contents[].Key" --output text'
        keys = shell.run(listing)
        script, _ = deletion.command.split("&&", 1)
        shell.run(script.replace("--window 300", "--window 10"))
        self.assertNotIn("data/", shell.run(listing))
        self.follow(shell, undo)
        self.assertEqual(shell.run(listing), keys)

        self.follow(shell, [deletion, *rest])
        total = """duckdb -csv -noheader -c "SELECT sum(quantity) FROM 'data/*/*/*.json.gz'" """
        self.assertEqual(shell.run(f'aws s3 sync --quiet --delete "s3://$bucket/data" data && {total}').strip(), "6")

    def check_the_grants(self):
        """The role has used each of its grants but ListBucket, which only changes an error."""
        allowed = {call["action"] for call in self.aws.journal.entries("allowed")}
        self.assertEqual({action for action in allowed if action.startswith("s3:")}, {"s3:GetObject", "s3:PutObject"})
        self.assertIn("sqs:SendMessage", allowed)

    def check_a_large_object(self, shell):
        """The role's grants also suffice for a multipart upload."""
        self.aws.step("a large object")
        bucket = shell.run('echo "$bucket"').strip()
        kinesis = self.aws.client("kinesis")
        # Even if a window ends among them, one object needs several chunks.
        for _ in range(32):
            data = json.dumps({"text": os.urandom(400_000).hex()})
            kinesis.put_record(StreamName="sales", PartitionKey="large", Data=data)

        def has_multipart_object():
            objects = self.aws.client("s3").list_objects_v2(Bucket=bucket, Prefix="data/")["Contents"]
            return any("-" in found["ETag"] for found in objects)

        self.aws.wait_for("a multipart object", has_multipart_object)
