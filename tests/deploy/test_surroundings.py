"""The checks depend neither on the caller's settings nor on the checkout's path."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from stack import ROOT

PATIENCE = 600
REPORT = """if True:
    import json, os, urllib.request
    print(json.dumps([dict(os.environ), os.umask(0), urllib.request.proxy_bypass_environment("127.0.0.1:4566")]))
"""


class Isolated(unittest.TestCase):
    def seen_with(self, **variables):
        """The command's variables and umask, and whether it would call loopback directly."""
        command = [sys.executable, ROOT / "tools/isolated.py", sys.executable, "-c", REPORT]
        return json.loads(subprocess.check_output(command, env=variables, umask=0o077, timeout=PATIENCE))

    def test_the_callers_settings_change_nothing(self):
        names = (
            "AWS_PROFILE AWS_CONFIG_FILE AWS_ENDPOINT_URL_SQS LEASEHOLD_STREAMS RUST_LOG FORCE_COLOR CARGO_TERM_COLOR"
        )
        settings = dict.fromkeys(names.split(), "theirs") | {"TZ": "Asia/Kathmandu", "COLUMNS": "20", "LC_ALL": "C"}
        seen = self.seen_with(**settings)
        self.assertEqual(seen, self.seen_with())
        self.assertEqual((seen[0]["AWS_CONFIG_FILE"], seen[1]), (os.devnull, 0o022))

    def test_downloads_keep_their_proxy_and_registry_but_loopback_is_direct(self):
        downloads = {"https_proxy": "http://127.0.0.1:1", "CARGO_HOME": "theirs", "PIP_INDEX_URL": "theirs"}
        for exempt in {}, {"NO_PROXY": "mirror"}, {"no_proxy": "*"}:
            with self.subTest(exempt):
                variables, _, is_direct = self.seen_with(**downloads, **exempt)
                self.assertLessEqual(downloads.items(), variables.items())
                self.assertLessEqual(set(exempt.values()), set(variables["no_proxy"].split(",")))
                self.assertTrue(is_direct)


class Proxies(unittest.TestCase):
    def seen_by_a_recipe(self, **variables):
        command = ["make", "--file=Makefile", "--file=-", "seen"]
        recipe = 'seen:\n\t@echo "$${no_proxy-unset}|$${NO_PROXY-unset}|$${HTTP_PROXY-unset}"\n'
        environment = {"PATH": os.environ["PATH"], **variables}
        printed = subprocess.check_output(command, input=recipe, cwd=ROOT, env=environment, text=True, timeout=PATIENCE)
        return printed.strip().split("|")

    def test_make_adds_loopback_to_the_callers_exemptions(self):
        for exempt, expected in [
            ({}, ["127.0.0.1"] * 2),
            ({"no_proxy": "a, *.b"}, ["a, *.b,127.0.0.1"] * 2),
            ({"NO_PROXY": "a"}, ["a,127.0.0.1"] * 2),
            ({"no_proxy": "a", "NO_PROXY": "b"}, ["a,127.0.0.1", "b,127.0.0.1"]),
        ]:
            with self.subTest(exempt):
                self.assertEqual(self.seen_by_a_recipe(HTTP_PROXY="theirs", **exempt), [*expected, "theirs"])

    def test_the_wildcard_stays_alone_and_removes_the_proxy(self):
        self.assertEqual(self.seen_by_a_recipe(HTTP_PROXY="theirs", no_proxy="*"), ["*", "*", "unset"])

    def test_a_machine_without_proxy_variables_gets_none(self):
        self.assertEqual(self.seen_by_a_recipe(), ["unset"] * 3)


class Paths(unittest.TestCase):
    def test_no_recipe_splits_a_path_with_a_space(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        checkout = Path(folder.name, "left right")
        (checkout / "benches").mkdir(parents=True)
        for name in "tools", "tests", "testkit":
            (checkout / name).symlink_to(ROOT / name)
        makefiles = [shutil.copy(ROOT / name, checkout / name) for name in ("Makefile", "benches/bench.mk")]
        targets = re.findall(r"^([a-z][\w-]*):(?!=)", "".join(path.read_text() for path in makefiles), re.M)
        # A dry run does run a line with $(MAKE), and this one does nothing.
        command = ["make", "--dry-run", "MAKE=true", "RELEASE=v0", "FILES=a.rs", "FUNCTION_FEATURES=esm", *targets]

        for variables in {}, {"CARGO_TARGET_DIR": "left right"}, {"CARGO_TARGET_DIR": f"{checkout}/build"}:
            with self.subTest(variables):
                environment = {"PATH": os.environ["PATH"], **variables}
                done = subprocess.run(
                    command, cwd=checkout, env=environment, capture_output=True, text=True, timeout=PATIENCE
                )
                self.assertEqual((done.returncode, done.stderr), (0, ""))
                # shlex cannot read quotes within a quoted command substitution.
                script = re.sub(r'"\$\(([^()]*)\)"', r"\1", done.stdout.replace("\\\n", " "))
                lines = [line for line in script.splitlines() if "left" in line]
                self.assertGreater(len(lines), 40)
                split = [line for line in lines if any(word.endswith("left") for word in shlex.split(line))]
                self.assertEqual(split, [])
