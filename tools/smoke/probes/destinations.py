"""Probes of SQS, SNS and S3."""

from ..cloud import expect
from .common import KIB, equal, probe


def send(test, body, name, url=None):
    test.cloud.client("sqs").send_message(
        QueueUrl=url or test.outputs["QueueUrl"], MessageBody=body, MessageGroupId="probe", MessageDeduplicationId=name)


@probe
def queue_url(test):
    account = test.outputs["TopicArn"].split(":")[4]
    send(test, "by name", "url", f"https://sqs.{test.cloud.domain}/{account}/{test.name}.fifo")
    expect("by name" in test.receive(), "the message did not arrive")


@probe
def queue_message(test):
    edges = "\x7f\ud7ff\ue000\ufffd\U00010000"
    body = edges + "x" * (256 * KIB - len(edges.encode()))
    send(test, body, "size")
    equal(test.receive(), [body])


@probe
def fifo_queue(test):
    for body in ("one", "one", "two"):
        send(test, body, body)
    equal(test.receive(), ["one", "two"])


def while_first_is_hidden(test, *bodies):
    """Sends the messages. Returns what can be received while the first is hidden, and what once it is visible again."""
    sqs, queue = test.cloud.client("sqs"), test.outputs["QueueUrl"]
    for body in bodies:
        send(test, body, body)
    messages = sqs.receive_message(QueueUrl=queue, VisibilityTimeout=1800, WaitTimeSeconds=10).get("Messages")
    expect(messages, "no message arrived")
    during = test.receive()
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=messages[0]["ReceiptHandle"], VisibilityTimeout=0)
    return during, test.receive()


@probe
def visibility(test):
    equal(while_first_is_hidden(test, "hidden"), ([], ["hidden"]))


@probe
def fifo_receive(test):
    equal(while_first_is_hidden(test, "head", "tail"), ([], ["head", "tail"]))


@probe
def topic_message(test):
    test.cloud.client("sns").publish(TopicArn=test.outputs["TopicArn"], Message="x" * 256 * KIB)


@probe
def whole_object(test):
    s3 = test.cloud.client("s3")
    for body in (b"first", b"second"):
        s3.put_object(Bucket=test.name, Key="probe", Body=body)
        equal(s3.get_object(Bucket=test.name, Key="probe")["Body"].read(), body)


@probe
def object_listing(test):
    s3 = test.cloud.client("s3")
    for change, expected in (s3.put_object, ["listed/a"]), (s3.delete_object, []):
        change(Bucket=test.name, Key="listed/a")
        listing = s3.list_objects_v2(Bucket=test.name, Prefix="listed/")
        equal([entry["Key"] for entry in listing.get("Contents", [])], expected)
