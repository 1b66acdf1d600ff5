"""A stream, its handler function and leasehold's reader, in each of two accounts."""

from aws_cdk import App, CfnOutput, Duration, Environment, Fn, Stack, aws_kinesis, aws_lambda
from reader import add_reader

ACCOUNTS = {"Development": "111122223333", "Production": "444455556666"}

app = App()
for name, account in ACCOUNTS.items():
    stack = Stack(app, name, env=Environment(account=account, region="eu-west-1"))
    stream = aws_kinesis.Stream(stack, "Stream", shard_count=1)
    handler = aws_lambda.Function(
        stack,
        "Handler",
        runtime=aws_lambda.Runtime.PYTHON_3_14,
        handler="index.handler",
        code=aws_lambda.Code.from_inline("def handler(event, context): print(len(event['Records']), 'records')"),
        timeout=Duration.seconds(30),
    )

    parameters = {
        "StreamName": stream.stream_name,
        "HandlerSetting": f"lambda:{handler.function_arn}",
        "TargetTimeoutMs": "30000",
        "StartAt": "latest",
        "Monitoring": "lean",
    }
    reader = add_reader(stack, "Reader", parameters)
    CfnOutput(stack, "ReaderFunction", value=reader.get_att("Outputs.FunctionName").to_string())
    CfnOutput(stack, "ReaderLogGroup", value=reader.get_att("Outputs.LogGroupName").to_string())
    CfnOutput(stack, "ReaderStack", value=Fn.select(1, Fn.split("/", reader.ref)))
app.synth()
