"""docs/guides/existing-stack.md shows the examples that `make e2e` deploys and `make cdk` synthesizes."""

import re
import textwrap
import unittest

from stack import ROOT
from test_lint import findings

PAGE = (ROOT / "docs/guides/existing-stack.md").read_text("utf-8")


class Excerpts(unittest.TestCase):
    def test_the_yaml_is_the_sam_examples(self):
        [shown] = re.findall(r"```yaml\n(.+?)```", PAGE, re.S)
        self.assertIn(shown, (ROOT / "examples/nested-sam/template.yaml").read_text("utf-8"))

    def test_the_python_is_the_cdk_examples(self):
        [shown] = re.findall(r"```python\n(.+?)```", PAGE, re.S)
        self.assertIn(textwrap.indent(shown, "    "), (ROOT / "examples/nested-cdk/app.py").read_text("utf-8"))


class SamExample(unittest.TestCase):
    def test_the_linter_has_no_finding(self):
        self.assertEqual(findings((ROOT / "examples/nested-sam/template.yaml").read_text("utf-8")), [])
