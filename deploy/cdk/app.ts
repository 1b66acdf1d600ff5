// An example: a stream, a function that handles its records, a queue for what fails, and leasehold between them.

import { App, CfnOutput, Duration, RemovalPolicy, Stack } from "aws-cdk-lib";
import * as kinesis from "aws-cdk-lib/aws-kinesis";
import * as lambda from "aws-cdk-lib/aws-lambda";
import { SqsDlq } from "aws-cdk-lib/aws-lambda-event-sources";
import * as sns from "aws-cdk-lib/aws-sns";
import * as sqs from "aws-cdk-lib/aws-sqs";

import { LeaseholdEventSource } from "./event-source";

const stack = new Stack(new App(), "Orders");
const stream = new kinesis.Stream(stack, "Stream", { shardCount: 1, removalPolicy: RemovalPolicy.DESTROY });
const failed = new sqs.Queue(stack, "Failed", { retentionPeriod: Duration.days(14) });
// Subscribe to this topic, or the alarms notify nobody.
const alarms = new sns.Topic(stack, "Alarms");
const handler = new lambda.Function(stack, "Handler", {
  runtime: lambda.Runtime.PYTHON_3_14,
  handler: "index.handler",
  code: lambda.Code.fromInline("def handler(event, context): print(len(event['Records']), 'records')"),
  timeout: Duration.seconds(10),
});

const source = new LeaseholdEventSource(stream, {
  startingPosition: lambda.StartingPosition.TRIM_HORIZON,
  onFailure: new SqsDlq(failed),
  alarmTopic: alarms,
  // Only in a checkout: the package holds both files.
  reader: { templateFile: "../../template.yaml", code: stack.node.getContext("code") },
});
handler.addEventSource(source);

new CfnOutput(stack, "Dashboard", { value: source.reader.output("DashboardUrl") });
new CfnOutput(stack, "ReaderFunction", { value: source.reader.output("FunctionName") });
new CfnOutput(stack, "ReaderStack", { value: Stack.of(source.reader.template).stackName });
