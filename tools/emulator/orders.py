"""The manual's two examples: what their reader is assumed to have already, and the commands that deploy them."""

import json
import shlex
from pathlib import Path

from dist.bundle import zip_archive

from . import ROOT, EmulatorError, manual
from .instance import Emulator

STREAM_STACK = "orders-reader"
TABLE_STACK = "order-totals-reader"
STREAM_TARGET = "orders-handler"
STREAM_TARGET_SOURCE = Path(__file__).with_name("orders_handler.py")
STREAM_GUIDE = "docs/deploy.md"
TABLE_GUIDE = "docs/guides/dynamodb-streams.md"
TARGET_TIMEOUT_SECONDS = 30
# The stack in which `sam deploy --resolve-s3` keeps its bucket.
SAM_STACK = "aws-sam-cli-managed-default"


def create_target(emulator: Emulator, name: str, source: Path) -> None:
    """Creates a Python function whose role allows nothing."""
    trust = {"Effect": "Allow", "Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
    role = emulator.client("iam").create_role(RoleName=name, AssumeRolePolicyDocument=policy)["Role"]
    emulator.client("lambda").create_function(
        FunctionName=name,
        Runtime="python3.14",
        Handler="app.handler",
        Timeout=TARGET_TIMEOUT_SECONDS,
        Role=role["Arn"],
        Code={"ZipFile": zip_archive({"app.py": source.read_bytes()})},
    )


def prepare_stream(emulator: Emulator) -> None:
    """Creates the deployment guide's stream `orders`, and its function `orders-handler`, which logs each record."""
    emulator.client("kinesis").create_stream(StreamName="orders", ShardCount=1)
    create_target(emulator, STREAM_TARGET, STREAM_TARGET_SOURCE)


def prepare_table(emulator: Emulator) -> None:
    """Creates the guide's tables `orders` and `totals`, and its function `order-totals`."""
    create_orders(emulator)
    prepare_view(emulator)


def create_orders(emulator: Emulator) -> None:
    emulator.client("dynamodb").create_table(
        TableName="orders",
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
    )


def prepare_view(emulator: Emulator) -> None:
    """Follows the guide up to its deployment."""
    for command in manual.block_with(TABLE_GUIDE, "aws dynamodb update-table"):
        emulator.run(command)
    # This block reads the example from the checkout.
    creation = manual.block_with(TABLE_GUIDE, "aws lambda create-function")
    emulator.run("\n".join([f"cd {shlex.quote(str(ROOT))}", *creation]))


def stream_deployment() -> str:
    """The guide's first deployment without its first command, which builds the function for AWS."""
    build, *commands = manual.block_with(STREAM_GUIDE, "StartAt=latest")
    if not build.startswith("make build "):
        raise EmulatorError(f"{STREAM_GUIDE}'s deployment no longer starts with `make build`: update {__file__}")
    return "\n".join(commands)


def deploy_both(emulator: Emulator) -> None:
    """Deploys the stream's stack and the table's stack, at the same time."""

    def has_bucket() -> bool:
        stacks = emulator.client("cloudformation").list_stacks(StackStatusFilter=["CREATE_COMPLETE"])
        return any(stack["StackName"] == SAM_STACK for stack in stacks["StackSummaries"])

    prepare_stream(emulator)
    first = emulator.spawn(stream_deployment())
    prepare_table(emulator)
    # Two first deployments would both try to create the bucket.
    emulator.wait_for("SAM's bucket", lambda: has_bucket() or first.process.poll() is not None)
    second = emulator.spawn("\n".join(manual.block_with(TABLE_GUIDE, "sam deploy")))
    emulator.finish(first)
    emulator.finish(second)


def is_held(emulator: Emulator, stack: str) -> bool:
    """Whether a run of the stack holds a shard, by the tool's status."""
    function = emulator.outputs(stack)["FunctionName"]
    return '"state":"held"' in emulator.run(f"leasehold --function {function} status --json")


def delivered(emulator: Emulator, log_group: str = f"/aws/lambda/{STREAM_TARGET}") -> list[str]:
    """The data of each record that a function made from STREAM_TARGET_SOURCE has logged."""
    messages = emulator.log_messages(log_group)
    return [message.removeprefix("received ") for message in messages if message.startswith("received ")]


def put_order(emulator: Emulator, order: str, customer: str, cents: int) -> None:
    item = {"id": {"S": order}, "customer": {"S": customer}, "cents": {"N": str(cents)}}
    emulator.client("dynamodb").put_item(TableName="orders", Item=item)


def totals(emulator: Emulator) -> dict[str, int]:
    """Cents by customer."""
    items = emulator.client("dynamodb").scan(TableName="totals")["Items"]
    return {item["customer"]["S"]: int(item["cents"]["N"]) for item in items}
