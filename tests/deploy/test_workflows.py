"""A release depends neither on new seeds nor on other runs."""

import re
import unittest
from typing import Any

import yaml

from stack import ROOT

FOLDER = "./.github/workflows"
# `make fuzz` and `make chaos` draw their own seeds.
NEW_SEEDS = re.compile(r"github\.run_\w+|PROPTEST_RNG_SEED|RANDOM|\b(?:fuzz|chaos)\b")


def workflow(path: str) -> dict[str, Any]:
    return yaml.safe_load((ROOT / path).read_text("utf-8"))


def with_called_workflows(path: str) -> list[dict[str, Any]]:
    caller = workflow(path)
    paths = [job["uses"] for job in caller["jobs"].values() if "uses" in job]
    return [caller, *(called for it in paths for called in with_called_workflows(it))]


RELEASE = with_called_workflows(f"{FOLDER}/release.yml")


class Release(unittest.TestCase):
    def test_a_tag_plays_only_fixed_seeds(self) -> None:
        self.assertIn("simulate NAME=full", str(RELEASE))
        self.assertEqual(NEW_SEEDS.findall(str(RELEASE)), [])

    def test_the_weekly_workflow_has_four_hours_for_new_seeds(self) -> None:
        jobs = workflow(f"{FOLDER}/deployment.yml")["jobs"].values()
        for target in "simulate FROM=${{ github.run_id }}", "fuzz FUZZ_RUNS=":
            self.assertEqual([job["timeout-minutes"] for job in jobs if target in str(job)], [240], target)

    def test_a_rehearsal_shares_no_concurrency_group_with_a_push(self) -> None:
        [group] = [it["concurrency"]["group"] for it in RELEASE if "concurrency" in it]
        self.assertIn("${{ github.workflow }}", group)

    def test_a_failed_job_cancels_no_other_of_its_matrix(self) -> None:
        strategies = [job["strategy"] for it in RELEASE for job in it["jobs"].values() if "strategy" in job]
        self.assertEqual({strategy.get("fail-fast") for strategy in strategies}, {False})
