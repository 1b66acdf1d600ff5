"""An update of the last release's Terraform state replaces no resource: `make upgrade-terraform`."""

from pathlib import Path

import release
from terraform import OnMoto

CALLER = """
module "orders" {{
  source               = "./leasehold/deploy/terraform"
  name                 = "live"
  package              = "function.zip"
  stream_name          = "orders"
  target_function_name = "handle"
  target_timeout_ms    = 5000
  start_at             = "trim_horizon"
  {}
}}
"""
WITH_MORE_RESOURCES = """
  enhanced_fan_out   = true
  transaction_tables = "balances"
  otel_endpoint      = "http://localhost:4318"
  on_failure         = "arn:aws:s3:::failed"
  relay_ms           = "off"
  runs_per_tick      = 4
  tags               = { team = "payments" }
"""


class State(OnMoto):
    def deploy_the_release(self, inputs=""):
        self.aws.client("kinesis").create_stream(StreamName="orders", ShardCount=2)
        self.module = self.as_child_module(CALLER.format(inputs))
        self.apply_module(release.files("deploy/terraform/*.tf"))

    def apply_module(self, files):
        for path in self.module.glob("*.tf"):
            path.unlink()
        for name, text in files.items():
            (self.module / Path(name).name).write_text(text)
        self.assertEqual(self.replaced(), [])
        self.assertIn(", 0 destroyed", self.tool("apply", "-auto-approve"))

    def update(self):
        self.apply_module({path: path.read_text() for path in release.ROOT.glob("deploy/terraform/*.tf")})

    def test_the_defaults_keep_their_resources_and_positions(self):
        self.deploy_the_release()
        self.assertCountEqual(self.handled(["a", "b"]), ["a", "b"])
        self.update()
        self.assertEqual(self.handled(["c"]), ["c"])

    def test_optional_resources_stay_too(self):
        self.deploy_the_release(WITH_MORE_RESOURCES)
        self.update()
