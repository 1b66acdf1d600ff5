"""Creates the resources of a test. All bear its name, so the name is enough to delete them, even after a lost reply."""

import contextlib
import io
import re
import secrets
import zipfile
from collections.abc import Iterator
from pathlib import Path

from botocore.exceptions import ClientError
from samtranslator.yaml_helper import yaml_parse

from . import ROOT
from .cloud import Cloud, error_code, expect, say

PLAN = """\
This creates, under the name {name}: a stream of two shards, the stack of template.yaml (with its IAM
roles and a consumer), two more functions, a small stack with a third, 11 tables, a bucket, a queue and a topic. On AWS,
expect about 70 minutes and $0.30. All of it is deleted at the end, after a failure and on Ctrl-C."""

TIMEOUT, KILLED_AFTER = 60, 25
# The timeout of scheduled runs. It is longer than RelayMs, as by default, and longer than `Cloud.invoke` waits.
RELAY_TIMEOUT = 180
# It must be under half of the shortest run, which lasts 20 s.
TARGET_TIMEOUT = 5

# A window ends within one run, and is long enough for its state to be saved before that.
WINDOW = 35
MODES = ("LEASEHOLD_CONSUMER", "LEASEHOLD_TRANSACTION_TABLES", "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS")

# Lambda has no call that kills a run. So a copy of the function starts the same binary through this script.
DOOMED = f"""#!/bin/sh
(sleep {KILLED_AFTER}; kill -KILL $$) &
exec "$LAMBDA_TASK_ROOT/shard-processor"
"""

ABSENT = {"ResourceNotFoundException", "NoSuchBucket", "NotFound", "QueueDoesNotExist",
          "AWS.SimpleQueueService.NonExistentQueue"}
BUSY = {"ResourceInUseException", "ResourceConflictException", "LimitExceededException", "OperationAborted"}


def random_name():
    return f"leasehold-smoke-{secrets.token_hex(4)}"


def smoke_name(text):
    """Refuses any name that this program did not make up: it must never delete a real stack."""
    if not re.fullmatch(r"leasehold-smoke-[0-9a-f]{8}", text):
        raise ValueError(text)
    return text


def upload(cloud, bucket, key, files):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as package:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = 0o100755 << 16
            package.writestr(entry, content)
    cloud.client("s3").put_object(Bucket=bucket, Key=key, Body=archive.getvalue())
    return {"S3Bucket": bucket, "S3Key": key}


def stream_status(cloud, name):
    return cloud.client("kinesis").describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]["StreamStatus"]


def packaged_template(bucket):
    template = yaml_parse((ROOT / "template.yaml").read_text())
    template["Resources"]["Function"]["Properties"]["CodeUri"] = f"s3://{bucket}/function.zip"
    return template


def nested_name(name):
    """The stack that holds the change set of the probe `nested-change-set`."""
    return f"{name}-nested"


def updated_name(name):
    """The stack that the probes of an update change."""
    return f"{name}-updated"


@contextlib.contextmanager
def creating(cloud: Cloud, what: str) -> Iterator[None]:
    """Notes whether a resource may exist. A service that refuses its creation may refuse its deletion too."""
    cloud.never_created.discard(what)
    try:
        yield
    except ClientError as error:
        reply = error.response["ResponseMetadata"]
        # A server's error, or an earlier attempt whose reply was lost, may have created it.
        if reply["HTTPStatusCode"] < 500 and not reply["RetryAttempts"]:
            cloud.never_created.add(what)
        raise


def create(cloud, name, binary):
    """Returns the stack's outputs, `QueueUrl`, `TopicArn` and the values of `MODES`. The schedule is still disabled."""
    place = {} if cloud.region == "us-east-1" else {"CreateBucketConfiguration": {"LocationConstraint": cloud.region}}
    cloud.never_created = set(DELETIONS)
    with creating(cloud, "bucket"):
        cloud.client("s3").create_bucket(Bucket=name, **place)
    with creating(cloud, "stream"):
        cloud.client("kinesis").create_stream(StreamName=name, ShardCount=2)
    sqs = cloud.client("sqs")
    with creating(cloud, "queue"):
        queue = sqs.create_queue(QueueName=f"{name}.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    with creating(cloud, "topic"):
        topic = cloud.client("sns").create_topic(Name=name)["TopicArn"]
    with creating(cloud, "tables"):
        cloud.client("dynamodb").create_table(
            TableName=f"{name}-totals", BillingMode="PAY_PER_REQUEST", KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}])
    code = binary.read_bytes()
    upload(cloud, name, "function.zip", {"bootstrap": code})
    template = packaged_template(name)
    del template["Rules"]["TransactionsNeedOneLaneAndWrites"]  # No run gets both transactions and windows.
    cloud.until("the stream", lambda: stream_status(cloud, name) == "ACTIVE")
    cloud.never_created.clear()  # SAM does not say how far it got.
    cloud.create_stack(name, name, template, {
        "StreamName": name, "TargetFunctionName": f"{name}-target", "AlarmTopicArn": topic, "LogLevel": "debug",
        "ScheduleState": "DISABLED", "Timeout": str(TIMEOUT), "TargetTimeoutMs": str(TARGET_TIMEOUT * 1000),
        "OnFailure": sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"],
        "MaximumRetryAttempts": "3", "BisectBatchOnFunctionError": "true",
        "EnhancedFanOut": "true", "TransactionTables": f"{name}-totals", "TumblingWindowInSeconds": str(WINDOW),
    })
    outputs = {output["OutputKey"]: output["OutputValue"] for output in describe(cloud, name)["Outputs"]}
    plain = variables(cloud, outputs["FunctionName"])
    outputs |= {setting: plain.pop(setting) for setting in MODES}
    set_variables(cloud, outputs["FunctionName"], plain)
    create_helpers(cloud, name, outputs, code)
    return {**outputs, "QueueUrl": queue, "TopicArn": topic}


def describe(cloud, name):
    return cloud.client("cloudformation").describe_stacks(StackName=name)["Stacks"][0]


def variables(cloud, function):
    return cloud.client("lambda").get_function_configuration(FunctionName=function)["Environment"]["Variables"]


def configure(cloud, function, **settings):
    cloud.client("lambda").update_function_configuration(FunctionName=function, **settings)
    cloud.client("lambda").get_waiter("function_updated_v2").wait(FunctionName=function)


def set_variables(cloud, function, values):
    configure(cloud, function, Environment={"Variables": values})


def balanced(values):
    """A function's variables, without the relay."""
    return {name: value for name, value in values.items() if name != "LEASEHOLD_RELAY_MS"}


def create_helpers(cloud, name, outputs, code):
    """The target, and the copy that is killed. They use the stack's role and log group."""
    functions = cloud.client("lambda")
    original = functions.get_function_configuration(FunctionName=outputs["FunctionName"])
    copied = {key: original[key] for key in ("Runtime", "Handler", "Architectures", "Timeout")}
    copied["Environment"] = {"Variables": balanced(original["Environment"]["Variables"])}
    helpers = {
        "doomed": (copied, {"bootstrap": DOOMED, "shard-processor": code}),
        "target": ({"Runtime": "python3.14", "Handler": "target.handler", "Timeout": TARGET_TIMEOUT,
                    "Architectures": original["Architectures"], "MemorySize": int(original["MemorySize"]),
                    "Environment": {"Variables": {"TOTALS": f"{name}-totals"}}},
                   {"target.py": Path(__file__).with_name("target.py").read_text()}),
    }
    for helper, (settings, files) in helpers.items():
        functions.create_function(
            FunctionName=f"{name}-{helper}", Role=original["Role"], Code=upload(cloud, name, f"{helper}.zip", files),
            LoggingConfig={"LogFormat": "Text", "LogGroup": outputs["LogGroupName"]}, **settings)
        functions.get_waiter("function_active_v2").wait(FunctionName=f"{name}-{helper}")


def delete(cloud, name):
    """Deletes all that exists of a test, and waits until it is gone. Returns what is left."""
    sweep(cloud, name)
    # A request that a signal cut short may create its resource after that was found absent. Failures get a retry too.
    cloud.idle(10)
    say("Checking again")
    return sweep(cloud, name)


def sweep(cloud, name):
    left = []
    for what, step in DELETIONS.items():
        if what in cloud.never_created:
            continue
        try:
            cloud.until(f"the deletion of the {what}", lambda: is_gone(step, cloud, name), seconds=900, every=2)
            say(f"  gone  {what}")
        except Exception as error:  # Whatever it is, the other resources still have to go.
            say(f"  LEFT  {what}: {error}")
            left.append(what)
    return left


def is_gone(step, cloud, name):
    """A step is repeated until it returns true, or the service says that there is no such resource."""
    try:
        return step(cloud, name) is True
    except ClientError as error:
        code = error.response["Error"]["Code"]
        if code in ABSENT or (code == "ValidationError" and "does not exist" in str(error)):
            return True
        if code in BUSY:
            return False
        raise


def delete_stack(cloud, name):
    stack = describe(cloud, name)
    if stack["StackStatus"] not in ("DELETE_IN_PROGRESS", "ROLLBACK_IN_PROGRESS"):
        cloud.client("cloudformation").delete_stack(StackName=name)
        cloud.until("the stack's deletion", lambda: describe(cloud, name)["StackStatus"] != "DELETE_IN_PROGRESS", 900, 5)
        stack = describe(cloud, name)
        expect(stack["StackStatus"] != "DELETE_FAILED", stack.get("StackStatusReason"))


def delete_table(cloud, name):
    """The stack retains its table. CloudFormation begins its name with the stack's, like that of the totals."""
    tables = [table for table in cloud.pages("dynamodb", "list_tables", "TableNames") if table.startswith(f"{name}-")]
    for table in tables:
        # With point-in-time recovery, a deleted table leaves a backup for 35 days. That is free, so this may fail.
        error_code(cloud.client("dynamodb").update_continuous_backups, TableName=table,
                   PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": False})
        cloud.client("dynamodb").delete_table(TableName=table)
    return not tables


def delete_queue(cloud, name):
    sqs = cloud.client("sqs")
    sqs.delete_queue(QueueUrl=sqs.get_queue_url(QueueName=f"{name}.fifo")["QueueUrl"])


def delete_topic(cloud, name):
    _, partition, _, _, account, _ = cloud.client("sts").get_caller_identity()["Arn"].split(":", 5)
    arn = f"arn:{partition}:sns:{cloud.region}:{account}:{name}"
    cloud.client("sns").delete_topic(TopicArn=arn)
    cloud.client("sns").get_topic_attributes(TopicArn=arn)


def delete_bucket(cloud, name):
    for entry in cloud.pages("s3", "list_objects_v2", "Contents", Bucket=name):
        cloud.client("s3").delete_object(Bucket=name, Key=entry["Key"])
    cloud.client("s3").delete_bucket(Bucket=name)


# The stream first: it costs the most, should this process not live to the end.
DELETIONS = {
    "stream": lambda cloud, name: cloud.client("kinesis").delete_stream(StreamName=name, EnforceConsumerDeletion=True),
    "target function": lambda cloud, name: cloud.client("lambda").delete_function(FunctionName=f"{name}-target"),
    "doomed function": lambda cloud, name: cloud.client("lambda").delete_function(FunctionName=f"{name}-doomed"),
    # Its function has the role of the main stack.
    "stack of the updates": lambda cloud, name: delete_stack(cloud, updated_name(name)),
    "stack": delete_stack,
    "stack of the change set": lambda cloud, name: delete_stack(cloud, nested_name(name)),
    "tables": delete_table,
    "queue": delete_queue,
    "topic": delete_topic,
    "bucket": delete_bucket,
}
