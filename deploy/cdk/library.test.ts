// Run by `make cdk`, after the compiler.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";

import { App, Aspects, CfnOutput, CfnParameter, Duration, PhysicalName, RemovalPolicies, Stack, Stage, Tags } from "aws-cdk-lib";
import { Annotations, Match, Template } from "aws-cdk-lib/assertions";
import { AttributeType, type ITable, StreamViewType, Table, TableEncryption, TableV2 } from "aws-cdk-lib/aws-dynamodb";
import { SubnetType, Vpc } from "aws-cdk-lib/aws-ec2";
import { CfnRole, Role } from "aws-cdk-lib/aws-iam";
import { type IStream, type IStreamConsumer, Stream, StreamConsumer } from "aws-cdk-lib/aws-kinesis";
import { Alias, Key } from "aws-cdk-lib/aws-kms";
import * as lambda from "aws-cdk-lib/aws-lambda";
import { type DynamoEventSourceProps, S3OnFailureDestination, SnsDlq, SqsDlq } from "aws-cdk-lib/aws-lambda-event-sources";
import { Bucket } from "aws-cdk-lib/aws-s3";
import { Topic } from "aws-cdk-lib/aws-sns";
import { Secret } from "aws-cdk-lib/aws-secretsmanager";
import { Queue } from "aws-cdk-lib/aws-sqs";

import { Leasehold, LeaseholdDynamoEventSource, LeaseholdEventSource, type LeaseholdEventSourceProps, type LeaseholdProps } from "./index";

const ACCOUNT = "123456789012";
const FOREIGN_STREAM = "arn:aws:kinesis:eu-west-1:111122223333:stream/orders";
const KEY = `arn:aws:kms:us-east-1:${ACCOUNT}:key/1`;
const LATEST = { startingPosition: lambda.StartingPosition.LATEST };
const DISCARDING = { ...LATEST, reader: { onFailure: "discard" } };

const folder = mkdtempSync(join(tmpdir(), "leasehold-cdk-"));
after(() => rmSync(folder, { recursive: true }));
const files = { templateFile: join(__dirname, "../../../template.yaml"), code: join(folder, "function.zip") };
writeFileSync(files.code, "");

function newApp(context?: Record<string, unknown>): App {
  return new App({ outdir: mkdtempSync(join(folder, "out-")), context });
}

function newStack(scope: Stage = newApp()): Stack {
  return new Stack(scope, "Orders", { stackName: "Orders", env: { account: ACCOUNT, region: "us-east-1" } });
}

function newHandler(stack: Stack, timeout?: Duration): lambda.Function {
  const code = lambda.Code.fromInline("def handler(event, context): pass");
  return new lambda.Function(stack, "Handler", { runtime: lambda.Runtime.PYTHON_3_14, handler: "index.handler", code, timeout });
}

function connect(
  stack: Stack,
  props: LeaseholdEventSourceProps,
  handler: lambda.IFunction = newHandler(stack),
  stream: IStream | IStreamConsumer = Stream.fromStreamArn(stack, "Stream", FOREIGN_STREAM),
): LeaseholdEventSource {
  const source = new LeaseholdEventSource(stream, { ...props, reader: { ...files, ...props.reader } });
  handler.addEventSource(source);
  return source;
}

function nestedStacks(stack: Stack): ReturnType<Template["findResources"]> {
  return Template.fromStack(stack).findResources("AWS::CloudFormation::Stack");
}

function parameters(stack: Stack): Record<string, unknown> {
  return Object.values(nestedStacks(stack))[0].Properties.Parameters;
}

function assertParameters(stack: Stack, expected: Record<string, unknown>): void {
  const found = parameters(stack);
  assert.deepEqual(Object.fromEntries(Object.keys(expected).map((name) => [name, found[name]])), stack.resolve(expected));
}

function warnings(stack: Stack, id: string): string[] {
  const found = Annotations.fromStack(stack).findWarning("*", Match.stringLikeRegexp(`ack: leasehold:${id}`));
  return found.map((warning) => String(warning.entry.data));
}

function nestedResources(reader: Leasehold, type: string): Record<string, unknown>[] {
  return Object.values(Template.fromStack(Stack.of(reader.template)).findResources(type)).map((it) => it.Properties);
}

test("the mapping's props become parameters, and another account's stream keeps its ARN", () => {
  const stack = newStack();
  const handler = newHandler(stack, Duration.seconds(30)).addAlias("live");
  const props = {
    startingPosition: lambda.StartingPosition.AT_TIMESTAMP,
    startingPositionTimestamp: 1769846400,
    batchSize: 7,
    maxBatchingWindow: Duration.seconds(2),
    parallelizationFactor: 3,
    maxRecordAge: Duration.hours(1),
    reader: { onFailure: "discard" },
    bisectBatchOnError: false,
    enabled: false,
    filters: [lambda.FilterCriteria.filter({ data: { type: lambda.FilterRule.isEqual("buy") } })],
  };
  connect(stack, props, handler);
  assertParameters(stack, {
    StreamName: "orders",
    StreamArn: FOREIGN_STREAM,
    TargetFunctionName: handler.functionName,
    TargetTimeoutMs: "30000",
    StartAt: "2026-01-31T08:00:00.000Z",
    BatchSize: "7",
    MaximumBatchingWindowInSeconds: "2",
    ParallelizationFactor: "3",
    MaximumRecordAgeInSeconds: "3600",
    BisectBatchOnFunctionError: "false",
    ScheduleState: "DISABLED",
    Filter: JSON.stringify({ Filters: [{ Pattern: '{"data":{"type":["buy"]}}' }] }),
    OnFailure: "discard",
    NotifyOnRecovery: "false",
  });
});

test("a list of failures is read unless the props turn that off, and nothing is discarded unasked", () => {
  for (const [reportBatchItemFailures, expected] of [[undefined, "true"], [true, "true"], [false, "false"]] as const) {
    const stack = newStack();
    const { reader } = connect(stack, { ...LATEST, reportBatchItemFailures, retryAttempts: -1 });
    const byDefault = reader.template.getParameter("ReportBatchItemFailures").default;
    assert.equal(parameters(stack).ReportBatchItemFailures ?? byDefault, expected);
    assert.equal(parameters(stack).OnFailure, undefined);
  }
});

test("each stream needs its ARN, if one has", () => {
  const stack = newStack();
  const [first, second] = [new Stream(stack, "First"), new Stream(stack, "Second")];
  const refunds = FOREIGN_STREAM.replace("orders", "refunds");
  const cases: [streamName: string, streamArn: string, isRefused: boolean][] = [
    ["orders,refunds", FOREIGN_STREAM, true],
    ["orders", refunds, true],
    ["orders,refunds", `${refunds},${FOREIGN_STREAM}`, false],
    [`${first.streamName},orders`, FOREIGN_STREAM, true],
    [`${first.streamName},${second.streamName}`, first.streamArn, true],
    [`${first.streamName},${second.streamName}`, `${first.streamArn},${second.streamArn}`, false],
    [`${first.streamName},orders`, `${first.streamArn},${FOREIGN_STREAM}`, false],
    ["orders,refunds", new CfnParameter(stack, "Arns").valueAsString, false],
  ];
  cases.forEach(([streamName, streamArn, isRefused], index) => {
    const reader = new Leasehold(stack, `Reader${index}`, { ...files, handlerSetting: "count", streamName, streamArn });
    assert.deepEqual(reader.node.validate().map((problem) => problem.includes("streamArn lacks")), isRefused ? [true] : [], `case ${index}`);
  });
});

test("transaction tables give their names and keys, and must be local", () => {
  const stack = newStack();
  const partitionKey = { name: "account", type: AttributeType.STRING };
  const balances = new Table(stack, "Balances", { partitionKey, encryptionKey: Key.fromKeyArn(stack, "Key", KEY) });
  connect(stack, { ...LATEST, transactionTables: [balances, Table.fromTableName(stack, "Ledger", "ledger")] });
  assertParameters(stack, { TransactionTables: `${balances.tableName},ledger`, KmsKeyArn: KEY });

  const other = newStack();
  const foreign = Table.fromTableArn(other, "Foreign", `arn:aws:dynamodb:eu-west-1:${ACCOUNT}:table/balances`);
  assert.throws(() => connect(other, { ...LATEST, transactionTables: [foreign] }), /Foreign must be in the account and region/);
});

test("a consumer gives its ARN, and its stream's ARN and key", () => {
  const stack = newStack();
  const stream = new Stream(stack, "Stream", { encryptionKey: Key.fromKeyArn(stack, "Key", KEY) });
  const consumer = new StreamConsumer(stack, "Consumer", { stream, streamConsumerName: "app" });
  connect(stack, LATEST, newHandler(stack), consumer);
  assertParameters(stack, { ConsumerArn: consumer.streamConsumerArn, StreamArn: stream.streamArn, KmsKeyArn: KEY });

  const [other, arn] = [newStack(), `${FOREIGN_STREAM}/consumer/app:1769846400`];
  connect(other, LATEST, newHandler(other), StreamConsumer.fromStreamConsumerArn(other, "Consumer", arn));
  assertParameters(other, { ConsumerArn: arn, StreamArn: FOREIGN_STREAM, StreamName: "orders" });
});

test("a tumbling window becomes its parameter", () => {
  const stack = newStack();
  connect(stack, { ...LATEST, tumblingWindow: Duration.minutes(1) });
  assertParameters(stack, { TumblingWindowInSeconds: "60" });
});

test("keys and the bucket's owner come from the objects, and the handler gets no grant", () => {
  for (const kind of ["queue", "topic", "bucket"] as const) {
    const stack = newStack();
    const [key, streamKey] = [Key.fromKeyArn(stack, "Key", KEY), new Key(stack, "StreamKey")];
    const queue = new Queue(stack, "Queue", { encryptionMasterKey: key });
    const topic = new Topic(stack, "Topic", { masterKey: key });
    const bucket = new Bucket(stack, "Bucket", { encryptionKey: key });
    const [onFailure, expected] = {
      queue: [new SqsDlq(queue), { OnFailure: queue.queueArn }] as const,
      topic: [new SnsDlq(topic), { OnFailure: topic.topicArn }] as const,
      bucket: [new S3OnFailureDestination(bucket), { OnFailure: bucket.bucketArn, OnFailureBucketOwner: ACCOUNT }] as const,
    }[kind];
    connect(stack, { ...LATEST, onFailure }, newHandler(stack), new Stream(stack, "Stream", { encryptionKey: streamKey }));
    assertParameters(stack, { ...expected, OnFailureKmsKeyArn: KEY, KmsKeyArn: streamKey.keyArn, TargetTimeoutMs: "3000" });
    Template.fromStack(stack).resourceCountIs("AWS::IAM::Policy", 0);
  }
});

test("another account's function is invoked by its ARN", () => {
  const [stack, functionArn] = [newStack(), "arn:aws:lambda:us-east-1:111122223333:function:handle"];
  const handler = lambda.Function.fromFunctionArn(stack, "Handler", functionArn);
  assert.throws(() => connect(stack, LATEST, handler), /handlerTimeout/);
  connect(stack, { ...LATEST, handlerTimeout: Duration.seconds(5) }, handler, new Stream(stack, "Own"));
  assertParameters(stack, { HandlerSetting: `lambda:${functionArn}`, TargetTimeoutMs: "5000" });
});

test("wrong props fail the synthesis by name", () => {
  const cases: [LeaseholdEventSourceProps, RegExp][] = [
    [{}, /startingPosition/],
    [{ startingPosition: lambda.StartingPosition.AT_TIMESTAMP }, /startingPositionTimestamp/],
    [{ ...LATEST, batchSize: 0 }, /batchSize cannot be "0". Expected: a whole number from 1 to 10000/],
    [{ ...LATEST, batchSize: 1.5 }, /batchSize/],
    [{ ...DISCARDING, maxRecordAge: Duration.seconds(59) }, /maximumRecordAgeInSeconds cannot be "59"/],
    [{ ...LATEST, retryAttempts: 0 }, /reader: \{ onFailure: "discard" \}/],
    [{ ...LATEST, maxRecordAge: Duration.hours(1) }, /reader: \{ onFailure: "discard" \}/],
    [{ ...LATEST, reader: { parkFailingKeys: true, onFailure: "discard" } }, /Give a bucket in onFailure/],
    [{ ...LATEST, maxRecordAge: Duration.hours(1), reader: { parkFailingKeys: true, onFailure: "arn:aws:s3:::failed" } }, /Set no age limit/],
    [{ ...LATEST, tumblingWindow: Duration.minutes(16) }, /tumblingWindowInSeconds cannot be "960"/],
    [{ ...LATEST, tumblingWindow: Duration.minutes(1), parallelizationFactor: 2 }, /parallelizationFactor must be 1/],
    [{ ...LATEST, provisionedPollerConfig: { minimumPollers: 1, maximumPollers: 2 } }, /provisionedPollerConfig/],
    [{ ...LATEST, reader: { enhancedFanOut: true } }, /enhancedFanOut cannot register/],
    [{ ...LATEST, handlerTimeout: Duration.seconds(675) }, /three quarters of the reader's 900 s.*reader.timeout/],
    [{ ...LATEST, handlerTimeout: Duration.seconds(90), reader: { timeout: 120 } }, /three quarters/],
    [{ ...LATEST, reader: { parkFailingKeys: true } }, /parkFailingKeys gives records up/],
    [{ ...LATEST, reader: { environment: { LEASEHOLD_TABLE: "other" } } }, /LEASEHOLD_TABLE/],
  ];
  for (const [props, message] of cases) {
    const stack = newStack();
    assert.throws(() => connect(stack, props) && parameters(stack), message);
  }
  const stack = newStack();
  const queue = new Queue(stack, "Queue", { encryptionMasterKey: Alias.fromAliasName(stack, "Key", "alias/mine") });
  assert.throws(() => connect(stack, { ...LATEST, onFailure: new SqsDlq(queue) }), /alias\/mine/);
});

test("a function's timeout gets a warning from half of the reader's", () => {
  const cases = [
    { seconds: 449, expected: 0 },
    { seconds: 450, expected: 1 },
    { seconds: 674, expected: 1 },
    { seconds: 899, timeout: 1800, expected: 0 },
    { seconds: 900, timeout: 1800, expected: 1 },
  ];
  for (const { seconds, timeout, expected } of cases) {
    const stack = newStack();
    connect(stack, { ...LATEST, reader: { timeout } }, newHandler(stack, Duration.seconds(seconds)));
    assertParameters(stack, { TargetTimeoutMs: `${seconds}000` });
    assert.equal(warnings(stack, "handlerTimeout").length, expected, `${seconds} s`);
  }
});

test("the table, the function and the alarms can be used in the parent stack", () => {
  const stack = newStack();
  const source = connect(stack, LATEST);
  assert.equal(Object.keys(source.alarms).length, 12);
  const values = [source.table.tableName, source.function.functionArn, source.alarms.LagTooHighAlarm.alarmArn];
  values.forEach((value, index) => new CfnOutput(stack, `Output${index}`, { value }));
  const used = JSON.stringify(Template.fromStack(stack).toJSON().Outputs).matchAll(/"Outputs\.(\w+)"/g);
  const offered = Template.fromStack(Stack.of(source.reader.template)).toJSON().Outputs;
  assert.deepEqual([...used].map(([, name]) => name in offered), [true, true, true]);
});

test("an own handler gets variables, grants and a VPC", () => {
  const stack = newStack();
  const [bucket, vpc] = [new Bucket(stack, "Bucket"), new Vpc(stack, "Vpc")];
  const environment = { BUCKET: bucket.bucketName };
  const reader = new Leasehold(stack, "Reader", { ...files, streamName: "orders", handlerSetting: "own", targetTimeoutMs: "60000", environment, vpc });
  bucket.grantPut(reader);
  assertParameters(stack, { HandlerSetting: "own", TargetTimeoutMs: "60000", SubnetIds: vpc.selectSubnets().subnetIds.join(",") });
  const nested = Template.fromStack(Stack.of(reader.template)).toJSON();
  assert.deepEqual(parameters(stack)[nested.Resources.Function.Properties.Environment.Variables.BUCKET.Ref], stack.resolve(bucket.bucketName));
  assert.match(JSON.stringify(Template.fromStack(stack).findResources("AWS::IAM::Policy")), /s3:PutObject.*Outputs\.FunctionRoleName/);
});

const COUNTING = { ...files, streamName: "orders", handlerSetting: "count" };

test("a grant reaches a role with a path, and its policy keeps the released id and name", () => {
  for (const [hasUniqueNames, id, name] of [
    [false, "ReaderRolePolicy10F4E949", "ReaderRolePolicy10F4E949"],
    [true, "ReaderRolePolicyOrdersReaderRole3AF145737D5BDBF1", "PolicyOrdersReaderRole3AF14573"],
  ] as const) {
    const stack = newStack(newApp({ "@aws-cdk/aws-iam:importedRoleStackSafeDefaultPolicyName": hasUniqueNames }));
    Aspects.of(stack).add({
      visit(node): void {
        if (node instanceof CfnRole) node.path = "/teams/";
      },
    });
    const reader = new Leasehold(stack, "Reader", COUNTING);
    new Bucket(stack, "Bucket").grantPut(reader);
    new Queue(stack, "Queue").grantSendMessages(reader.function);

    const policies = Template.fromStack(stack).findResources("AWS::IAM::Policy");
    assert.deepEqual(Object.keys(policies), [id]);
    assert.equal(policies[id].Properties.PolicyName, name);
    assert.deepEqual(policies[id].Properties.Roles, [stack.resolve(reader.output("FunctionRoleName"))]);
    assert.deepEqual(stack.resolve(reader.grantPrincipal.policyFragment.principalJson), { AWS: [stack.resolve(reader.output("FunctionRoleArn"))] });
    assert.deepEqual(new Set(nestedResources(reader, "AWS::IAM::Role").map((role) => role.Path)), new Set(["/teams/"]));
  }
});

test("an app that customizes roles still synthesizes", () => {
  const stack = newStack();
  Role.customizeRoles(stack);
  new Bucket(stack, "Bucket").grantPut(new Leasehold(stack, "Reader", COUNTING));
  Template.fromStack(stack).resourceCountIs("AWS::IAM::Policy", 0);
});

test("the reader waits for the routes of its own subnets", () => {
  const stack = newStack();
  const subnetConfiguration = [
    { name: "Public", subnetType: SubnetType.PUBLIC },
    { name: "Other", subnetType: SubnetType.PRIVATE_WITH_EGRESS },
    { name: "Chosen", subnetType: SubnetType.PRIVATE_WITH_EGRESS },
  ];
  const vpc = new Vpc(stack, "Vpc", { maxAzs: 2, subnetConfiguration });
  new Leasehold(stack, "Reader", { ...COUNTING, vpc, vpcSubnets: { subnetGroupName: "Chosen" } });

  const dependencies: string[] = Object.values(nestedStacks(stack))[0].DependsOn ?? [];
  const routed = dependencies.flatMap((id) => id.match(/^\w+(?=DefaultRoute)/) ?? []);
  assert.deepEqual(routed, ["VpcChosenSubnet1", "VpcChosenSubnet2"]);
});

test("an imported VPC, or another stack's, adds no dependency on a resource", () => {
  const attributes = { vpcId: "vpc-0123abcd", availabilityZones: ["us-east-1a"], privateSubnetIds: ["subnet-0123abcd"] };
  for (const vpcOf of [
    (stack: Stack) => Vpc.fromVpcAttributes(stack, "Vpc", attributes),
    (stack: Stack) => new Vpc(new Stack(stack.node.root, "Network", { env: { account: ACCOUNT, region: stack.region } }), "Vpc"),
  ]) {
    const stack = newStack();
    new Leasehold(stack, "Reader", { ...COUNTING, vpc: vpcOf(stack) });
    assert.equal(Object.values(nestedStacks(stack))[0].DependsOn, undefined);
  }
});

test("the mapping's numbers and durations may come from a parameter", () => {
  const stack = newStack();
  const number = new CfnParameter(stack, "Given", { type: "Number" }).valueAsNumber;
  const duration = Duration.seconds(number);
  const numbers = { batchSize: number, parallelizationFactor: number, retryAttempts: number };
  connect(stack, { ...DISCARDING, ...numbers, maxRecordAge: duration, maxBatchingWindow: duration, tumblingWindow: duration });
  assertParameters(stack, {
    BatchSize: number,
    ParallelizationFactor: number,
    MaximumRetryAttempts: number,
    MaximumRecordAgeInSeconds: number,
    MaximumBatchingWindowInSeconds: number,
    TumblingWindowInSeconds: number,
  });
});

test("a stage or an alias replaces the reader, unless the README's override keeps its id", () => {
  const deployed = newStack();
  connect(deployed, LATEST);
  const [deployedId] = Object.keys(nestedStacks(deployed));

  for (const change of ["stage", "alias"]) {
    for (const isOverridden of [false, true]) {
      const stack = newStack(change === "stage" ? new Stage(newApp(), "Production") : newApp());
      const handler = newHandler(stack);
      const source = connect(stack, LATEST, change === "alias" ? handler.addAlias("live") : handler);
      if (isOverridden) Stack.of(source.reader.template).nestedStackResource?.overrideLogicalId(deployedId);

      assert.equal(deployedId in nestedStacks(stack), isOverridden, change);
      assert.ok("LeaseTable" in Template.fromStack(Stack.of(source.reader.template)).toJSON().Resources);
    }
  }
});

test("a removal policy deletes the lease table, unless the README's override retains it", () => {
  for (const isOverridden of [false, true]) {
    const stack = newStack();
    const source = connect(stack, LATEST);
    RemovalPolicies.of(stack.node.root).destroy();
    if (isOverridden) source.reader.template.getResource("LeaseTable").addOverride("DeletionPolicy", "Retain");

    const { LeaseTable } = Template.fromStack(Stack.of(source.reader.template)).toJSON().Resources;
    assert.equal(LeaseTable.DeletionPolicy, isOverridden ? "Retain" : "Delete");
  }
});

test("another account's stream gets a warning that names the role", () => {
  const imported = newStack();
  connect(imported, LATEST);
  const [message, ...others] = warnings(imported, "crossAccount");
  assert.match(message, /stream is in the account 111122223333.* role Orders\/Handler\/Leasehold:\w+\/Role.*FunctionRoleArn/);
  assert.deepEqual(others, []);

  const stack = newStack();
  const producer = new Stack(stack.node.root, "Producer", { env: { account: "111122223333", region: "us-east-1" } });
  connect(stack, LATEST, newHandler(stack), new Stream(producer, "Stream", { streamName: PhysicalName.GENERATE_IF_NEEDED }));
  assert.equal(warnings(stack, "crossAccount:stream").length, 1);
});

test("so do another account's consumer, function and destination", () => {
  const foreign = (service: string, name: string) => `arn:aws:${service}:us-east-1:111122223333:${name}`;
  for (const [resource, props] of [
    ["stream", { streamArn: `arn:aws:kinesis:us-east-1:${ACCOUNT}:stream/own,${FOREIGN_STREAM}` }],
    ["consumer", { consumerArn: `${FOREIGN_STREAM}/consumer/app:1769846400` }],
    ["function", { handlerSetting: `lambda:${foreign("lambda", "function:handle")}`, targetTimeoutMs: "3000" }],
    ["destination", { onFailure: foreign("sqs", "failed") }],
    ["destination", { onFailure: "arn:aws:s3:::failed", onFailureBucketOwner: "111122223333" }],
  ] as const) {
    const stack = newStack();
    new Leasehold(stack, "Reader", { ...files, streamName: "orders", handlerSetting: "count", ...props });
    assert.equal(warnings(stack, `crossAccount:${resource}`).length, 1, resource);
  }
});

test("a stream of this account, or a stream role, gets no warning", () => {
  const [own, assuming] = [newStack(), newStack()];
  connect(own, LATEST, newHandler(own), Stream.fromStreamArn(own, "Stream", FOREIGN_STREAM.replace("111122223333", ACCOUNT)));
  connect(assuming, { ...LATEST, streamRole: Role.fromRoleArn(assuming, "Role", "arn:aws:iam::111122223333:role/reader") });
  assert.deepEqual([warnings(own, ""), warnings(assuming, "")], [[], []]);
});

test("consumers keep their tags with a warning, unless tagConsumers decides", () => {
  for (const [props, isTagged, tags, warned] of [
    [{ enhancedFanOut: true }, true, 1, 1],
    [{ enhancedFanOut: true, tagConsumers: true }, true, 1, 0],
    [{ enhancedFanOut: true, tagConsumers: false }, true, 0, 0],
    [{ enhancedFanOut: true }, false, 0, 0],
    [{}, true, 1, 0],
  ] as const) {
    const stack = newStack();
    const reader = new Leasehold(stack, "Reader", { ...files, streamName: "orders", handlerSetting: "count", ...props });
    if (isTagged) Tags.of(stack.node.root).add("team", "payments");
    const tagsOf = (type: string) => nestedResources(reader, type).map((it) => (it.Tags as unknown[] | undefined)?.length ?? 0);
    assert.deepEqual(tagsOf("AWS::Kinesis::StreamConsumer"), Array(5).fill(tags), JSON.stringify(props));
    assert.deepEqual(tagsOf("AWS::DynamoDB::Table"), [Number(isTagged)]);
    assert.equal(warnings(stack, "consumerTags").length, warned, JSON.stringify(props));
  }
});

test("a file in the function's sandbox is refused as a handler", () => {
  const reader = new Leasehold(newStack(), "Reader", { ...COUNTING, handlerSetting: "jsonl:/tmp/records" });
  assert.match(reader.node.validate().join("\n"), /handlerSetting cannot be "jsonl:.tmp.records"/);
});

test("a handler function is refused without its timeout", () => {
  const stack = newStack();
  const { functionName, functionArn } = newHandler(stack);
  const handlers = [
    { targetFunctionName: "handle" },
    { targetFunctionName: functionName },
    { handlerSetting: "lambda:handle" },
    { handlerSetting: `lambda:${functionArn}` },
  ];
  for (const [index, handler] of handlers.entries()) {
    const props = { ...files, streamName: "orders", ...handler };
    assert.match(new Leasehold(stack, `Without${index}`, props).node.validate().join("\n"), /^Give targetTimeoutMs.*$/);
    assert.deepEqual(new Leasehold(stack, `With${index}`, { ...props, targetTimeoutMs: "3000" }).node.validate(), []);
  }
});

test("a function's latest version is accepted", () => {
  const stack = newStack();
  const handler = lambda.Function.fromFunctionName(stack, "Handler", "handle");
  connect(stack, { ...LATEST, handlerTimeout: Duration.seconds(5) }, handler.latestVersion);
  assertParameters(stack, { TargetFunctionName: handler.latestVersion.functionName });

  // A literal name is checked against the template's pattern at synthesis.
  const literal = newStack();
  new Leasehold(literal, "Reader", { ...files, streamName: "orders", targetFunctionName: "handle:$LATEST", targetTimeoutMs: "3000" });
  assertParameters(literal, { TargetFunctionName: "handle:$LATEST" });
});

test("the export's props become parameters, and environment still overrides their variables", () => {
  const stack = newStack();
  const secret = new Secret(stack, "Headers");
  const otel = { otelHeadersSecret: secret.secretArn, otelSampleRatio: 0.25, otelXRayHeader: true };
  const environment = { OTEL_TRACES_SAMPLER: "always_off", OTEL_EXPORTER_OTLP_HEADERS: secret.secretArn };
  const { reader } = connect(stack, { ...LATEST, reader: { ...otel, environment } });
  assertParameters(stack, { OtelHeadersSecret: secret.secretArn, OtelSampleRatio: "0.25", OtelXRayHeader: "true" });
  const { Variables } = Template.fromStack(Stack.of(reader.template)).toJSON().Resources.Function.Properties.Environment;
  assert.deepEqual([Variables.OTEL_TRACES_SAMPLER, Object.keys(Variables.OTEL_EXPORTER_OTLP_HEADERS)], ["always_off", ["Ref"]]);
});

const BY_ID = { partitionKey: { name: "id", type: AttributeType.STRING } };
const STREAMING = { ...BY_ID, stream: StreamViewType.NEW_IMAGE };

function connectTable(stack: Stack, table: ITable, props: LeaseholdEventSourceProps = LATEST): LeaseholdDynamoEventSource {
  const source = new LeaseholdDynamoEventSource(table, { ...props, reader: { ...files, ...props.reader } });
  newHandler(stack).addEventSource(source);
  return source;
}

test("a table takes the props of DynamoEventSource, and gives its stream and its key", () => {
  const stack = newStack();
  const table = new Table(stack, "Orders", { ...STREAMING, encryption: TableEncryption.CUSTOMER_MANAGED });
  const filters = [lambda.FilterCriteria.filter({ eventName: lambda.FilterRule.isEqual("INSERT") })];
  const props: DynamoEventSourceProps = { ...LATEST, batchSize: 7, filters };
  connectTable(stack, table, props);
  assertParameters(stack, {
    SourceTable: table.tableStreamArn,
    KmsKeyArn: table.encryptionKey?.keyArn,
    BatchSize: "7",
    Filter: JSON.stringify({ Filters: [{ Pattern: '{"eventName":["INSERT"]}' }] }),
  });
  assert.deepEqual(Object.keys(parameters(stack)).filter((name) => name.startsWith("Stream")), []);
  Template.fromStack(stack).resourceCountIs("AWS::IAM::Policy", 0);
});

test("a TableV2 is a source too, and may write to itself behind a filter", () => {
  const stack = newStack();
  const table = new TableV2(stack, "Orders", { ...BY_ID, dynamoStream: StreamViewType.NEW_IMAGE });
  connectTable(stack, table, { ...LATEST, transactionTables: [table], filters: [lambda.FilterCriteria.filter({ eventName: ["INSERT"] })] });
  assertParameters(stack, { SourceTable: table.tableStreamArn, TransactionTables: table.tableName });
});

test("a table of another account gets one warning", () => {
  const stack = newStack();
  const tableArn = "arn:aws:dynamodb:us-east-1:111122223333:table/orders";
  connectTable(stack, Table.fromTableAttributes(stack, "Orders", { tableArn, tableStreamArn: `${tableArn}/stream/2026-01-31T08:00:00.000` }));
  assert.deepEqual(warnings(stack, "crossAccount").map((warning) => warning.includes("dynamodb:DescribeStream")), [true]);
});

test("a table's event source refuses what the function refuses", () => {
  const withoutStream = newStack();
  assert.throws(() => connectTable(withoutStream, new Table(withoutStream, "Orders", BY_ID)), /has no stream/);
  const cases: [(table: Table) => Partial<LeaseholdEventSourceProps>, RegExp][] = [
    [(table) => ({ leaseTable: table }), /cannot be existingLeaseTable/],
    [(table) => ({ transactionTables: [new Table(table.stack, "Totals", BY_ID), table] }), /is in transactionTables/],
    [() => ({ filters: [lambda.FilterCriteria.filter({ data: { type: ["buy"] } })] }), /cannot name data/],
    [() => ({ reader: { enhancedFanOut: true } }), /no enhanced fan-out/],
    [() => ({ reader: { lagAlarm: 43_200_001 } }), /Set lagAlarm/],
  ];
  for (const [props, message] of cases) {
    const stack = newStack();
    const table = new Table(stack, "Orders", STREAMING);
    assert.match(connectTable(stack, table, { ...LATEST, ...props(table) }).reader.node.validate().join(), message);
  }
});

test("the construct names each mistake with a source table once", () => {
  const arn = `arn:aws:dynamodb:us-east-1:${ACCOUNT}:table/orders`;
  const cases: [Partial<LeaseholdProps>, number][] = [
    [{ sourceTable: "orders", transactionTables: "totals", lagAlarm: 43_200_000 }, 0],
    [{ sourceTable: "orders", existingLeaseTable: "orders", transactionTables: "orders" }, 2],
    [{ sourceTable: arn, existingLeaseTable: "orders", transactionTables: "totals,orders" }, 2],
    [{ sourceTable: arn, filter: '{"partitionKey": ["a"]}' }, 1],
    [{}, 1],
  ];
  for (const [props, count] of cases) {
    const handler = { targetFunctionName: "handle", targetTimeoutMs: "3000" };
    const problems = new Leasehold(newStack(), "Reader", { ...files, ...handler, ...props }).node.validate();
    assert.equal(problems.length, count, problems.join("\n"));
  }
});
