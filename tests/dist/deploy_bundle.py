"""Unpacks the bundle in an empty folder, and deploys it to the emulator without Rust: `make dist-check`."""

import base64
import contextlib
import hashlib
import json
import os
import platform
import shutil
import subprocess
import tempfile
import threading
import unittest
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from guides import block_with

import runs
from emulator import ACCOUNT, LOOPBACK, REGION, ROOT, manual, network, orders
from emulator.instance import Emulator

INSTALL_SECONDS = 900
TERRAFORM = shutil.which(os.environ.get("TERRAFORM") or shutil.which("tofu") or "terraform")
# All that is on the PATH, beside the bundle and the emulator's sam.
PROGRAMS = "node npm npx sh bash env getconf uname"
NO_TELEMETRY = {"CDK_DISABLE_CLI_TELEMETRY": "true", "CDK_DISABLE_VERSION_CHECK": "true", "CHECKPOINT_DISABLE": "1"}
# For the tests that start each run themselves.
UNSCHEDULED = "ScheduleState=DISABLED"
CDK_APP = """
const { App, CliCredentialsStackSynthesizer, Stack } = require("aws-cdk-lib");
const { Leasehold } = require("leasehold-cdk");

const synthesizer = new CliCredentialsStackSynthesizer({ fileAssetsBucketName: "assets" });
const stack = new Stack(new App(), "Orders", { synthesizer, env: { account: "%s", region: "%s" } });
new Leasehold(stack, "Reader", {
  streamName: "orders",
  targetFunctionName: "orders-handler",
  targetTimeoutMs: "30000",
});
"""


@contextlib.contextmanager
def receiver():
    """Yields the URL of a server that accepts every POST, and a list of each one's path, headers and body."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            requests.append((self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response_only(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer((LOOPBACK, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield network.url_of(server.socket), requests
        finally:
            server.shutdown()


class Bundle(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.scratch = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.scratch)
        [archive] = Path(os.environ["DIST"]).glob("leasehold-*.tar.gz")
        self.bundle = self.scratch / archive.name.removesuffix(".tar.gz")
        self.install(self.scratch, "tar", "xzf", archive.resolve())
        self.install(self.bundle, "sha256sum", "--quiet", "--check", "--strict", "SHA256SUMS")
        self.deploy = block_with(self.bundle / "README.md", "sam deploy").rstrip()
        self.check_and_wait = manual.commands(block_with(self.bundle / "README.md", "orders-reader check"), False)[0]
        # Without a schedule, no run would end the wait.
        self.check = self.check_and_wait.removesuffix(" --wait")

    def install(self, folder, *command):
        """Runs a command that calls no AWS service, and may need a package registry."""
        environment = os.environ | NO_TELEMETRY
        subprocess.run(command, cwd=folder, env=environment, check=True, timeout=INSTALL_SECONDS)

    @contextlib.contextmanager
    def account(self, name):
        """Starts `self.emulator`, with the README's stream and function."""
        binaries, programs = self.scratch / "binaries", self.scratch / "bin"
        with zipfile.ZipFile(self.bundle / "function.zip") as archive:
            function = Path(archive.extract("bootstrap", binaries)).rename(binaries / "shard-processor")
            function.chmod(archive.getinfo("bootstrap").external_attr >> 16)
        (binaries / "leasehold").symlink_to(self.bundle / "leasehold")
        with Emulator.start(binaries, name) as self.emulator:
            programs.mkdir()
            for program in self.emulator.folder / "bin/sam", *filter(None, map(shutil.which, PROGRAMS.split())):
                (programs / Path(program).name).symlink_to(program)
            self.emulator.environment |= NO_TELEMETRY | {"PATH": f"{self.bundle}:{programs}"}
            self.paste("command -v cargo || command -v rustc", status=1)
            runs.prepare(self.emulator)
            self.emulator.step("deploy and run")
            yield
            self.emulator.check()

    def paste(self, block, status=0):
        """Returns the output. Like a terminal's, this shell goes on after a failure."""
        return self.emulator.run(f"cd '{self.bundle}'\nset +e\n{block}\ntest $? -eq {status}")

    def deployed(self):
        """The reader's configuration. Its code must be the bundle's."""
        functions = self.emulator.client("lambda").list_functions()["Functions"]
        [reader] = [function for function in functions if function["FunctionName"] != orders.STREAM_TARGET]
        digest = hashlib.sha256((self.bundle / "function.zip").read_bytes()).digest()
        self.assertEqual(base64.b64decode(reader["CodeSha256"]), digest)
        return reader

    def catch_up(self, reason="caught_up"):
        return runs.catch_up(self.emulator, self.deployed()["FunctionName"], reason)

    def assert_the_schedule_delivers_records_once(self):
        emulator, tool = self.emulator, f"leasehold --function {self.deployed()['FunctionName']}"
        self.assertEqual(self.deployed()["Architectures"], [platform.machine().replace("aarch64", "arm64")])
        self.paste(f"{tool} check --wait")
        payloads = runs.put_records(emulator, "order")
        emulator.wait_for("the records", lambda: len(orders.delivered(emulator)) >= len(payloads))

        [schedule] = emulator.client("scheduler").list_schedules()["Schedules"]
        emulator.client("scheduler").delete_schedule(Name=schedule["Name"])
        self.paste(f"{tool} pause --wait")
        self.assertEqual(runs.have_checkpoints(emulator, tool), [True, True])
        self.paste(f"{tool} resume")
        self.catch_up()
        self.assertCountEqual(orders.delivered(emulator), payloads)

    def assert_a_run_delivers_records_once(self):
        self.paste(self.check)
        self.assertEqual(self.catch_up(), [])
        payloads = runs.put_records(self.emulator, "order")
        self.assertCountEqual(self.catch_up(), payloads)
        self.assertEqual(self.catch_up(), [])
        self.assertEqual(runs.have_checkpoints(self.emulator, self.check.partition(" check")[0]), [True, True])

    def test_sam_follows_the_readme_in_one_region_whatever_was_set(self):
        with self.account("sam"):
            elsewhere = f"export AWS_REGION=us-west-2 AWS_DEFAULT_REGION=us-west-2 PATH='{self.scratch}/bin'"
            output = self.paste(f"{elsewhere}\n{self.deploy}\n{self.check_and_wait}")
            self.assertRegex(output, "(?s)LeaseTableName.*Each stream's start is fixed")
            self.assert_the_schedule_delivers_records_once()
            self.assertIn("DashboardUrl", self.paste(f"{self.deploy} Monitoring=full {UNSCHEDULED}"))

            self.emulator.client("lambda").delete_function(FunctionName="orders-handler")
            self.assertRegex(self.paste(self.check, 3), "orders-handler.*not (found|exist)|not found.*orders-handler")
            self.emulator.client("kinesis").delete_stream(StreamName="orders")
            self.assertRegex(self.paste(self.check, 3), "orders.*not (found|exist)|not found.*orders")

    def test_the_step_from_a_trial_loses_no_record_and_stops_at_a_mistyped_name(self):
        with self.account("trial"):
            self.paste(f"{self.deploy.partition('TargetFunctionName')[0]} HandlerSetting=jsonl:- {UNSCHEDULED}")
            self.catch_up()
            payloads = runs.put_records(self.emulator, "order")

            step = block_with(self.bundle / "docs/deploy.md", "pause --wait")
            for wrong in "--no-such-option", "TargetFunctionName=orders-hnadler":
                self.paste(step.replace("TargetFunctionName=orders-handler", wrong), status=2)
                self.assertEqual(self.catch_up("paused"), [])
            self.paste(step)
            self.assertCountEqual(self.catch_up(), payloads)

    def test_the_function_exports_with_the_secrets_headers_and_the_sample_ratio(self):
        with receiver() as (url, exports), self.account("exports"):
            secrets = self.emulator.client("secretsmanager")
            secrets.create_secret(Name="otlp", SecretString="authorization=Bearer%20token")
            for more, signals in ("", {"traces", "metrics"}), ("OtelSampleRatio=0", {"metrics"}):
                self.paste(f"{self.deploy} {UNSCHEDULED} OtelHeadersSecret=otlp OtelEndpoint={url}/otlp {more}")
                exports.clear()
                self.assert_a_run_delivers_records_once()
                found = {(path, headers["Authorization"]) for path, headers, _ in exports}
                self.assertEqual(found, {(f"/otlp/v1/{signal}", "Bearer token") for signal in signals})
                exported = b"".join(body for _, _, body in exports)
                self.assertIn(b"leasehold.records", exported)
                self.assertEqual(b"first_sequence" in exported, "traces" in signals)

    def test_the_targets_calls_belong_to_exported_traces_and_x_ray_is_opt_in(self):
        with receiver() as (url, exports), receiver() as (target, calls), self.account("traces"):
            for more in "", "OtelXRayHeader=true OtelMetricsTemporality=delta":
                self.paste(f"{self.deploy} {UNSCHEDULED} OtelEndpoint={url}/otlp {more}")
                # The emulator does not pass a call's headers to the target.
                reader = self.deployed()
                variables = reader["Environment"]["Variables"] | {"AWS_ENDPOINT_URL_LAMBDA": target}
                self.emulator.client("lambda").update_function_configuration(
                    FunctionName=reader["FunctionName"], Environment={"Variables": variables}
                )
                self.catch_up()
                calls.clear()
                payloads = runs.put_records(self.emulator, "order")
                self.catch_up()
                records = [record["kinesis"]["data"] for _, _, body in calls for record in json.loads(body)["Records"]]
                self.assertCountEqual([base64.b64decode(data).decode() for data in records], payloads)
                for _, headers, _ in calls:
                    context = json.loads(base64.b64decode(headers["X-Amz-Client-Context"]))
                    trace = context["custom"]["traceparent"].split("-")[1]
                    self.assertIn(bytes.fromhex(trace), b"".join(body for _, _, body in exports))
                    self.assertEqual(trace[8:] in headers.get("X-Amzn-Trace-Id", ""), bool(more))

    def test_terraform(self):
        self.assertTrue(TERRAFORM, "install OpenTofu or Terraform, or name it in TERRAFORM")
        self.install(self.bundle / "deploy/terraform", TERRAFORM, "init", "-input=false")
        with self.account("terraform"):
            variables = "-var name=orders-reader -var stream_name=orders -var target_function_name=orders-handler"
            variables += " -var target_timeout_ms=30000"
            self.paste(f"'{TERRAFORM}' -chdir=deploy/terraform apply -input=false -auto-approve {variables}")
            self.assert_the_schedule_delivers_records_once()

    def test_cdk(self):
        pins = json.loads((ROOT / "deploy/cdk/package.json").read_bytes())["devDependencies"]
        packages = [f"{name}@{pins[name]}" for name in ("aws-cdk", "aws-cdk-lib", "constructs")]
        app = self.scratch / "app"
        app.mkdir()
        (app / "package.json").write_text("{}")
        (app / "app.js").write_text(CDK_APP % (ACCOUNT, REGION))
        self.install(app, "npm", "install", "--no-audit", "--no-fund", *packages, *self.bundle.glob("*-cdk-*.tgz"))
        with self.account("cdk"):
            location = {"LocationConstraint": REGION}
            self.emulator.client("s3").create_bucket(Bucket="assets", CreateBucketConfiguration=location)
            options = "--app 'node app.js' --require-approval never --no-notices --no-lookups"
            self.paste(f"cd '{app}' && node_modules/.bin/cdk deploy {options}")
            self.assert_the_schedule_delivers_records_once()
