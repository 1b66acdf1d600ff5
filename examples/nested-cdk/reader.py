"""leasehold's reader as a nested stack. Copy this file into your app, beside the folder `leasehold`."""

import json
from pathlib import Path

from aws_cdk import CfnStack, Stack, Stage
from aws_cdk.aws_s3_assets import Asset
from constructs import Construct

# It holds a bundle's template.yaml and function.zip.
FOLDER = Path(__file__).resolve().with_name("leasehold")
LOCAL_CODE = "CodeUri: function.zip"


def add_reader(scope: Construct, construct_id: str, parameters: dict[str, str]) -> CfnStack:
    """Adds a reader with the template's `parameters`. Another scope or id replaces it and its lease table."""
    template = (FOLDER / "template.yaml").read_text("utf-8")
    if template.count(LOCAL_CODE) != 1:
        raise ValueError(f"{FOLDER}/template.yaml does not name function.zip: copy it from a bundle, not a checkout")

    reader = Construct(scope, construct_id)
    code = Asset(reader, "Code", path=str(FOLDER / "function.zip"))
    # If the stack has no fixed account or region, the bucket resolves to an expression. As JSON, it is valid YAML too.
    location = Stack.of(reader).resolve({"Bucket": code.s3_bucket_name, "Key": code.s3_object_key})

    stage = Stage.of(reader)
    assert stage is not None, "every app is a stage"
    # The CDK caches assets by their paths. If all copies had one name, every account would get the first one's bucket.
    copy = Path(stage.outdir, f"leasehold-{reader.node.addr}.yaml").resolve()
    copy.parent.mkdir(parents=True, exist_ok=True)
    copy.write_text(template.replace(LOCAL_CODE, f"CodeUri: {json.dumps(location)}"), "utf-8")

    uploaded = Asset(reader, "Template", path=str(copy))
    return CfnStack(reader, "Stack", template_url=uploaded.http_url, parameters=parameters)
