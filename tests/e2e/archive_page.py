"""Follows "Archive a stream in S3". It mostly waits, so it runs weekly: `make e2e E2E=archive_page`.

The project's binary is the example `archive`, unless BUILD_PROJECT=1 compiles it.
"""

import json
import os
import re

from emulator import manual
from tutorial import BUILDS_PROJECT, Tutorial, sections

PAGE = "docs/archive.md"
STACK = "order-archive"
# Commands whose output follows some time after the step before them.
OBSERVATION = re.compile(r"aws s3 ls .*|leasehold --function \S+ redrive --out-of-order")
EDITOR = """sed -i.old -e 's/ tea, 4/ {"product":"tea","quantity":4}/' -e 's/:NaN/:4/'"""
DOCUMENTS = 500


def large_invalid_record():
    """About 1 MB of orders. They have no teas, except the one that EDITOR corrects to 4."""
    orders = [{"product": "tea", "quantity": 0, "note": "x" * 1960} for _ in range(DOCUMENTS)]
    orders[DOCUMENTS // 2]["quantity"] = float("nan")
    return "".join(json.dumps(order, separators=(",", ":")) for order in orders)


class ArchivePage(Tutorial):
    def test_it_leads_to_the_results_that_it_shows(self):
        page = sections(PAGE)
        with self.users_machine("archive"):
            shell = self.create_the_project(page.pop("Create the project"))
            self.terminal(self.home / STACK, self.outside).run("cfn-lint --include-checks I -- template.yaml")

            self.aws.step("deploy")
            stack, *deployment = page.pop("Deploy it")
            self.assertEqual(stack.command, "make -C ../leasehold stack")
            self.follow(shell, deployment)

            self.aws.step("query")
            self.follow(shell, page.pop("Query it"))
            self.assertEqual(
                shell.run("""duckdb -csv -noheader -c "SELECT count(*) FROM 'sales.parquet'" """).strip(), "3"
            )
            self.aws.step("redrive")
            self.follow(shell, page.pop("Redrive an invalid record"))
            self.assert_archived(shell, lines=4, teas=9)

            self.aws.step("redrive a large record")
            self.put_a_large_invalid_record()
            self.redrive_again(shell, "1 batch with 1 record")
            self.assert_archived(shell, lines=4 + DOCUMENTS, teas=13)

            self.rebuild(shell, page.pop("Rebuild"), page.pop("Undo a deletion"))
            self.assert_archived(shell, lines=3, teas=5)
            self.redrive_again(shell, "2 batches with 2 records")
            self.assert_archived(shell, lines=4 + DOCUMENTS, teas=13)
            self.check_the_grants()

            # The clean-up finds an invalid record, and the old versions of the redriven ones.
            self.put_a_large_invalid_record()
            self.check_a_large_object(shell)
            self.assertEqual(len(self.objects(shell, "leasehold/")), 1)
            self.aws.step("clean up")
            bucket = self.bucket(shell)
            self.follow(shell, page.pop("Clean up"))
            self.assertNotIn(bucket, [found["Name"] for found in self.aws.client("s3").list_buckets()["Buckets"]])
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
        project = self.home / STACK
        self.assertNotIn("TRANSACTION_TABLES", (project / "local.env").read_text("utf-8"))

        path = os.pathsep.join([str(self.aws.folder / "bin"), outside["PATH"]])
        account = {name: value for name, value in self.aws.environment.items() if name.startswith("AWS_")}
        return self.terminal(self.aws.folder, outside | account | {"PATH": path, "CHECKOUT": str(self.checkout)})

    def bucket(self, shell):
        return shell.run('echo "$bucket"').strip()

    def objects(self, shell, prefix):
        return self.aws.client("s3").list_objects_v2(Bucket=self.bucket(shell), Prefix=prefix).get("Contents", [])

    def put_a_large_invalid_record(self):
        data = large_invalid_record()
        self.assertGreater(len(data), 1_000_000)
        # The key's later record gives no line.
        for record in data, "[]":
            self.aws.client("kinesis").put_record(StreamName="sales", PartitionKey="large", Data=record)

    def assert_archived(self, shell, lines, teas):
        """Asks the page's query, which here also counts the lines."""
        [query] = [command for command in manual.block_with(PAGE, "AS sold") if "AS sold" in command]
        printed = shell.run(query.replace("AS sold", "AS sold, count(*) AS lines"))
        self.assertEqual(printed.split(), ["product,sold,lines", "coffee,1,1", f"tea,{teas},{lines - 1}"])

    def redrive_again(self, shell, amount):
        """Follows the page's steps for the records that are set aside now."""
        _, *steps = sections(PAGE)["Redrive an invalid record"]
        for step in steps:
            step.output = [line.replace("1 batch with 1 record", amount) for line in step.output]
        self.follow(shell, steps)
        self.assertEqual(self.objects(shell, "leasehold/"), [])

    def rebuild(self, shell, steps, undo):
        """Deletes the objects and restores them, before it follows the rest of the rebuild."""
        self.aws.step("rebuild")
        start, pause, deletion, *rest = steps
        self.follow(shell, [start, pause])
        keys = [found["Key"] for found in self.objects(shell, "data/")]
        self.follow(shell, [deletion])
        self.assertEqual(self.objects(shell, "data/"), [])
        self.follow(shell, undo)
        self.assertEqual([found["Key"] for found in self.objects(shell, "data/")], keys)

        self.assertNotIn("warning", shell.run(deletion.command))
        self.follow(shell, rest)

    def check_the_grants(self):
        """The role has used each of its grants but ListBucket, which only changes an error."""
        calls = [call for call in self.aws.journal.entries("allowed") if call["action"].startswith(("s3:", "sqs:"))]
        used = {(call["action"], call["resource"].split("/")[1]) for call in calls}
        writes = {("s3:PutObject", folder) for folder in ("parts", "data", "leasehold")}
        self.assertEqual(used, writes | {("s3:GetObject", "parts")})

    def check_a_large_object(self, shell):
        """The role's grants also suffice for a multipart upload."""
        self.aws.step("a large object")
        kinesis = self.aws.client("kinesis")
        # Even if a window ends among them, one object needs several chunks.
        for _ in range(32):
            data = json.dumps({"text": os.urandom(400_000).hex()})
            kinesis.put_record(StreamName="sales", PartitionKey="large", Data=data)

        self.aws.wait_for("a multipart object", lambda: any("-" in it["ETag"] for it in self.objects(shell, "data/")))
