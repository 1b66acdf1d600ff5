"""The check at the end of `make build`."""

import sys
import unittest

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from check_binary import RELEASED_FEATURES, problem

ARM64, X86_64 = (bytes.fromhex("7f454c46 02010100 00000000 00000000 0300" + machine) for machine in ("b700", "3e00"))
SHIPPED = ARM64 + b"".join(RELEASED_FEATURES.values())


class Binary(unittest.TestCase):
    def test_it_must_be_for_arm64(self):
        for binary in X86_64, b"", b"#" + ARM64[1:]:
            self.assertIn("not an ELF file for arm64", problem(binary))

    def test_it_may_have_20_1_mb(self):
        self.assertIsNone(problem(SHIPPED.ljust(16_000_000)))
        for features in "", "otel", "dynamodb-streams,otel":
            self.assertIn("over the budget", problem(SHIPPED.ljust(16_000_001), features))

    def test_it_must_have_each_released_feature(self):
        for feature, crate in RELEASED_FEATURES.items():
            self.assertIn(f"lacks the feature {feature}", problem(SHIPPED.replace(crate, b"")))

    def test_further_features_lift_only_the_budget(self):
        self.assertIsNone(problem(SHIPPED.ljust(16_000_001), "esm"))
        self.assertIn("not an ELF file for arm64", problem(X86_64, "esm"))
