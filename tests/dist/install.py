"""`cargo install` of the function and the tool outside the checkout, and their main job: `make install-check`.

With COLD=1 the commands are a user's, apart from the dev profile, and build the AWS SDK once. Otherwise they reuse the
dependencies that the tests have built. Those have the dev-dependencies' features too, so each install also builds an
example, for which cargo enables the same ones. That cannot reveal a feature which the crate forgets to ask for.
"""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import runs
from emulator import ROOT, orders
from emulator.instance import Emulator

COLD = os.environ.get("COLD") == "1"
BUILD_DIR = Path(os.environ.get("BUILD_DIR", ROOT / "target"))
# Its own, so that the checkout's binaries stay as they are.
TARGET_DIR = BUILD_DIR / "install-check"
EXAMPLE = "service"
# `cargo package` removes the examples, and dev-dependencies that are only a path.
RESTORED = f"""
[[example]]
name = "{EXAMPLE}"
path = "example.rs"

[dev-dependencies.leasehold-testkit]
path = {json.dumps(str(ROOT / "testkit"))}
"""


class Installed(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)

    def shell(self, line):
        return subprocess.check_output(["/bin/sh", "-ec", line], cwd=self.folder, text=True, timeout=900)

    def cargo(self, *arguments, cwd=None):
        # A workspace wrapper is part of a crate's hash: this no-op keeps the copy's builds apart from the checkout's.
        shared = {"CARGO_BUILD_BUILD_DIR": str(BUILD_DIR), "RUSTC_WORKSPACE_WRAPPER": "/usr/bin/env"}
        environment = os.environ | shared | {"CARGO_TARGET_DIR": str(TARGET_DIR)}
        subprocess.run(["cargo", *arguments], cwd=cwd or self.folder, env=environment, check=True, timeout=3600)

    def install(self, *source):
        options = ["--features", "cli"] if COLD else ["--all-features", "--bins", "--example", EXAMPLE]
        profile = ["--config", ROOT / ".cargo/config.toml", "--config", "profile.dev.package.leasehold.opt-level=0"]
        self.cargo("install", *source, "--locked", "--debug", "--root", self.folder, *options, *profile)

    def test_from_the_packaged_crate(self):
        shutil.rmtree(TARGET_DIR / "package", ignore_errors=True)
        self.cargo("package", "--locked", "--package", "leasehold", "--no-verify", "--allow-dirty", cwd=ROOT)
        [archive] = (TARGET_DIR / "package").glob("*.crate")
        # With today's dates (-m), or cargo would take an earlier package's build for this one's.
        self.shell(f"tar xzmf '{archive}'")
        source = self.folder / archive.stem
        if not COLD:
            with (source / "Cargo.toml").open("a") as manifest:
                manifest.write(RESTORED)
            (source / "example.rs").write_text("//! Empty.\nfn main() {}\n")
            shutil.copy(ROOT / "Cargo.lock", source)
            self.cargo("update", "--workspace", "--offline", "--quiet", cwd=source)
        self.install("--path", source)
        self.assert_both_work()

    def test_from_a_git_url(self):
        """Installs the last commit, without the changes in the working tree."""
        commit = self.shell(f"git -C '{ROOT}' rev-parse HEAD").strip()
        # Always the same URL, because cargo keeps a clone of each.
        origin = TARGET_DIR / "origin"
        self.shell(f"git init -q --bare '{origin}' && git -C '{ROOT}' push -qf '{origin}' HEAD:refs/heads/main")
        self.install("leasehold", "--git", origin.as_uri(), "--rev", commit)
        self.assert_both_work()

    def assert_both_work(self):
        """The function delivers records once, and again after the tool has rewound the stream."""
        with Emulator.start(self.folder / "bin", "installed") as emulator:
            emulator.step("deploy and run")
            runs.prepare(emulator)
            emulator.run(f"{orders.stream_deployment()} StartAt=trim_horizon ScheduleState=DISABLED")
            function = emulator.outputs(orders.STREAM_STACK)["FunctionName"]
            tool = f"leasehold --function {function}"
            payloads = runs.put_records(emulator, "order")
            self.assertCountEqual(runs.catch_up(emulator, function), payloads)
            self.assertEqual(runs.catch_up(emulator, function), [])
            self.assertEqual(runs.have_checkpoints(emulator, tool), [True, True])
            emulator.run(f"{tool} pause --wait && {tool} reset --to trim_horizon --apply && {tool} resume")
            self.assertCountEqual(runs.catch_up(emulator, function), payloads)
