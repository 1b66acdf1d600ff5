// Warnings at synthesis, for stacks that deploy today and would fail later.

import { Annotations, AspectPriority, Aspects, Stack, TagManager, Token, TokenComparison } from "aws-cdk-lib";
import type { CfnResource } from "aws-cdk-lib";
import type { Construct } from "constructs";

import type { LeaseholdParameters } from "./parameters";

const TO_ALLOW = {
  stream: "kinesis:DescribeStreamSummary, ListShards, GetShardIterator and GetRecords, or give a stream role to assume",
  table:
    "dynamodb:DescribeStream, GetShardIterator and GetRecords on the stream (and DescribeTable, unless the stream's ARN " +
    "is given), or give a stream role to assume",
  consumer: "kinesis:DescribeStreamConsumer and SubscribeToShard",
  function: "lambda:InvokeFunction",
  destination: "sqs:SendMessage, sns:Publish or s3:PutObject",
};

type Resource = keyof typeof TO_ALLOW;

/** Warns if a resource is known to be in another account. The reader's grants alone do not reach it there. */
export function warnIfForeign(reader: Construct, resource: Resource, account: string): void {
  if (Token.compareStrings(account, Stack.of(reader).account) !== TokenComparison.DIFFERENT) return;
  Annotations.of(reader).addWarningV2(
    `leasehold:crossAccount:${resource}`,
    `The ${resource} is in the account ${account}, and leasehold creates no resource policy. Calls are denied until ` +
      `that account allows the role ${reader.node.path}/Role, whose ARN is the nested stack's output FunctionRoleArn ` +
      `(in code, output("FunctionRoleArn")). Allow it ${TO_ALLOW[resource]}.`,
  );
}

/** Warns of each resource whose ARN names another account. */
export function warnOfForeignArns(reader: Construct, settings: LeaseholdParameters): void {
  const arns: Record<Resource, string | undefined> = {
    stream: settings.streamRoleArn ? undefined : settings.streamArn,
    table: settings.streamRoleArn ? undefined : settings.sourceTable,
    consumer: settings.streamRoleArn ? undefined : settings.consumerArn,
    function: settings.handlerSetting,
    destination: settings.onFailure,
  };
  for (const resource of Object.keys(arns) as Resource[]) {
    for (const [, account] of (arns[resource] ?? "").matchAll(/:(\d{12}):/g)) warnIfForeign(reader, resource, account);
  }
  if (settings.onFailureBucketOwner) warnIfForeign(reader, "destination", settings.onFailureBucketOwner);
}

/** Warns if a consumer ends up with tags. The aspect runs after those that add tags. */
export function warnIfTagged(reader: Construct, consumer: CfnResource): void {
  const visit = (): void => {
    if (!TagManager.of(consumer)?.hasTags()) return;
    Annotations.of(reader).addWarningV2(
      "leasehold:consumerTags",
      "The consumers for enhanced fan-out have tags. CloudFormation changes a consumer's tags by replacing it, which " +
        "should fail because its name is fixed. In a new stack, set tagConsumers to false. In a deployed one, set it " +
        "to true and keep the tags as they are: removing them is such a change too.",
    );
  };
  Aspects.of(consumer).add({ visit }, { priority: AspectPriority.READONLY });
}
