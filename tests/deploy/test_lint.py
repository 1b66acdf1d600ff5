"""cfn-lint accepts template.yaml, on any date."""

import unittest

import cfnlint.api

from stack import REGION, ROOT

# These compare a runtime's deprecation with today's date, so only the weekly `make template-security` applies them.
DATED_RULES = ["E2531", "E2533", "W2531"]


def findings(template):
    """What `sam validate --lint` reports, apart from the dated rules."""
    # The option `ignore_checks` would replace the template's own list.
    matches = cfnlint.api.lint(template, config=cfnlint.api.ManualArgs(regions=[REGION]))
    return [str(match) for match in matches if match.rule.id not in DATED_RULES]


class Lint(unittest.TestCase):
    def test_the_template_has_no_finding(self):
        self.assertEqual(findings((ROOT / "template.yaml").read_text("utf-8")), [])

    def test_a_wrong_property_is_found_and_a_deprecated_runtime_is_not(self):
        properties = "Runtime: python3.6, Handler: a.b, InlineCode: pass, Timeout: 0"
        function = f"{{Type: AWS::Serverless::Function, Properties: {{{properties}}}}}"
        [finding] = findings(f"Transform: AWS::Serverless-2016-10-31\nResources:\n  Function: {function}\n")
        self.assertIn("minimum", finding)
