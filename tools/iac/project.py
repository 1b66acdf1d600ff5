"""The stack of the project that `cargo lambda new` makes.

It is derived from the template's text, not from its parsed form, because the project's owner edits it and needs the
comments.
"""

import re
import textwrap
from collections.abc import Callable

# They suit examples/rust-handler, and are written as YAML.
DEFAULTS = {
    "HandlerSetting": "own",
    # leasehold's own template has no default, because a stack's program may be too old to accept the setting.
    "TargetTimeoutMs": '"60000"',
    "TransactionTables": "counts",
    # Live traffic would make tiny batches, and each is a billed transaction.
    "MaximumBatchingWindowInSeconds": "5",
    "BatchSize": "1000",
    "BisectBatchOnFunctionError": '"true"',
    "Monitoring": "lean",
}
INTRODUCTION = """\
# leasehold's stack, with this project's handler as its function. Give parameters to `sam deploy`, or change their
# defaults here before the first deployment: a stack keeps its values. The pages in docs/ are leasehold's.
"""
STATEMENT_INDENT = " " * 14
# The parameters that need a Cargo feature which the project's manifest lacks.
NEEDED_FEATURES = {"SourceTable": "dynamodb-streams", "OtelEndpoint": "otel"}


def replace_once(text: str, pattern: str, replacement: str | Callable[[re.Match[str]], str]) -> str:
    replaced, count = re.subn(pattern, replacement, text, flags=re.MULTILINE)
    if count != 1:
        raise NotImplementedError(f"template.yaml matches {pattern!r} {count} times instead of once: update {__name__}")
    return replaced


def with_updates_only(text: str) -> str:
    """Turns the grants that the project's handler does not use into comments, from which its owner can restore them."""
    text = replace_once(
        text,
        r"^( +)(- dynamodb:DeleteItem)\n +(- dynamodb:PutItem)\n",
        r"\1# Uncomment these if the handler returns a Delete or a Put.\n\1# \2\n\1# \3\n",
    )
    checks = rf"^{STATEMENT_INDENT}- !If\n.*\n +- Sid: CheckTheHandlersConditions\n(?:{STATEMENT_INDENT} .*\n)+"
    advice = "Uncomment this statement if the handler returns a ConditionCheck or a Put.\n"
    comment = f"{STATEMENT_INDENT}# "
    # The empty line separates it from the next statement's comment.
    return replace_once(text, checks, lambda found: textwrap.indent(advice + textwrap.dedent(found[0]), comment) + "\n")


def with_built_features_only(text: str) -> str:
    """Refuses the values that the project's binary cannot serve. The stack would deploy, but not work."""
    rules = "".join(
        f"  {parameter}NeedsItsFeature:\n"
        "    Assertions:\n"
        f'      - Assert: !Equals [!Ref {parameter}, ""]\n'
        f"        AssertDescription: For {parameter}, add leasehold's feature {feature} in Cargo.toml, and delete the"
        f" rule {parameter}NeedsItsFeature in template.yaml.\n"
        for parameter, feature in NEEDED_FEATURES.items()
    )
    text = replace_once(text, r"^Rules:\n", rf"\g<0>{rules}")

    # A rule cannot look inside an ARN, so the parameter's pattern excludes the services.
    return replace_once(
        text,
        r"^( +)AllowedPattern: \^(.+\n +ConstraintDescription: discard, or the ARN of a queue), a topic or a bucket$",
        r"\1AllowedPattern: ^(?!arn:[^:]*:(sns|s3):)\2. For a topic or a bucket, add leasehold's\n"
        r"\1  feature sns or s3 in Cargo.toml, and remove it from (sns|s3) in OnFailure's pattern in template.yaml",
    )


def stack(template: str, name: str) -> str:
    """The template.yaml of the project `name`, from the text of leasehold's."""
    text = template
    for parameter, value in DEFAULTS.items():
        text = replace_once(text, rf"^(  {parameter}:\n    Type: \w+\n    Default:) .+", rf"\1 {value}")
    text = replace_once(text, r"Binary: shard-processor$", f'Binary: "{name}"')
    reason = "# `cargo lambda deploy` looks for a function with the name of the package."
    text = replace_once(text, r"^( +)CodeUri: \.$", rf'\1{reason}\n\1FunctionName: "{name}"\n\g<0>')
    text = replace_once(text, r"^# `sam deploy --guided`.*\n", "")
    return INTRODUCTION + with_built_features_only(with_updates_only(text))


def liquid(template: str, notice: str) -> str:
    """The file that cargo-lambda renders as `stack` gives it. The notice does not reach the project."""
    # Liquid would take CloudFormation's {{resolve:…}} for one of its own expressions.
    escaped = re.sub(r"\{[{%]", r"{{'\g<0>'}}", template)
    return f"{{% comment %}}{notice}{{% endcomment -%}}\n" + stack(escaped, "{{project_name}}")
