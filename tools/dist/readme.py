"""Derives the bundle's README from the checkout's, so that the commands are written down once."""

import re

from . import DistError, replace_once

# In the bundle's order. The other sections need a checkout.
STEPS = ("Deploy", "Steer it")
REFERENCE = ("Main limits", "Documentation")

PREREQUISITES = """\
This bundle has the built function and the tool `leasehold`. You need the SAM CLI, the AWS CLI 2 and credentials that
may create IAM roles, but no compiler. Run the commands in this folder.
"""
OTHER_ROUTES = """\
The bundle also has a [Terraform module](deploy/terraform/README.md) and a [CDK library](deploy/cdk/README.md).
"""
REST_OF_PARAGRAPH = r".*\n(.+\n)*"
EDITS = (
    (rf"^You need{REST_OF_PARAGRAPH}", PREREQUISITES),
    (r"^make build .*", 'export PATH="$PWD:$PATH"'.ljust(60) + "# the tool"),
    (rf"^You can also deploy{REST_OF_PARAGRAPH}", OTHER_ROUTES),
    (r"^ *\[`make smoke-aws`\].*\n", ""),
    (rf"^To work on leasehold{REST_OF_PARAGRAPH}", "See [SECURITY.md](SECURITY.md) to report a vulnerability.\n"),
)


def bundle_readme(readme: bytes, tag: str) -> bytes:
    introduction, *parts = re.split(r"^## (.+)\n", readme.decode(), flags=re.MULTILINE)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))
    if missing := [title for title in STEPS + REFERENCE if title not in sections]:
        raise DistError(f"README.md has no section {missing[0]!r}: update {__file__}")
    sections["What it is"] = introduction.partition("\n")[2]
    body = "".join(f"## {title}\n{sections[title]}" for title in (*STEPS, "What it is", *REFERENCE))
    content = f"# leasehold {tag}\n\n{body}".encode()
    for pattern, replacement in EDITS:
        content = replace_once(content, pattern, replacement, "README.md")
    return content
