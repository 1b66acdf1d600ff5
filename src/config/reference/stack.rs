//! The stack's parameters in the table of settings. Their names, order and defaults come from `template.yaml`.

/// The parameters that have no variable of the same name, whose meaning they would share.
const MEANINGS: &[(&str, &str)] = &[
    (
        "StreamName",
        "The names of one to five Kinesis streams, separated by commas. This sets `LEASEHOLD_STREAMS`.",
    ),
    (
        "SourceTable",
        "The name of one [DynamoDB table](guides/dynamodb-streams.md) whose changes the reader reads. \
                     Give this in place of `StreamName`.",
    ),
    (
        "TargetFunctionName",
        "The name of your handler function, which must be in this account and region. You can add an alias or a \
         version. This sets `LEASEHOLD_HANDLER`.",
    ),
    (
        "HandlerSetting",
        "Another handler, in place of `TargetFunctionName`. Give `lambda:ARN` for a function or an alias in any \
         account or region, or [`own`](guides/rust-handlers.md#deploy-your-own-program) for a Rust handler that is \
         compiled into the reader. The built-in handlers are `count` and `jsonl:-`.",
    ),
    ("AlarmTopicArn", "The SNS topic that the [alarms](alarms.md) notify."),
    (
        "OnFailureKmsKeyArn",
        "The ARN of the customer managed KMS key, if one encrypts the destination in `OnFailure`.",
    ),
    (
        "StreamArn",
        "If any stream is in another account or region, give the ARNs of all the streams here. `StreamName` then only \
         selects the metrics that the dashboard shows.",
    ),
    (
        "KmsKeyArn",
        "The ARNs of the customer managed KMS keys that encrypt your streams and tables, separated by \
                   commas.",
    ),
    (
        "ExistingLeaseTable",
        "The name of [an existing lease table](deploy.md#keep-or-share-the-table), which the stack uses instead of \
         creating one. This sets `LEASEHOLD_TABLE`. If another stack reads the same stream with this table, give each \
         its own `Namespace`.",
    ),
    ("DeletionProtection", "Protects the stack's lease table from being deleted."),
    (
        "EnhancedFanOut",
        "Makes the stack register a consumer, through which the reader uses [enhanced \
         fan-out](guides/capacity.md#enhanced-fan-out).",
    ),
    (
        "ConsumerArn",
        "For enhanced fan-out with consumers that you have registered yourself, give one consumer's ARN \
                     for each stream. This sets `LEASEHOLD_CONSUMER`.",
    ),
    ("Schedule", "The schedule that starts the runs. Each of its invocations is a *tick*."),
    (
        "ScheduleState",
        "With `DISABLED`, the schedule starts no more runs. Unlike `pause`, that does not stop a run that has already \
         started.",
    ),
    ("Timeout", "How many seconds a run can last. Lambda's limit is 1,800."),
    (
        "RunsPerTick",
        "How many runs each tick starts, up to 4. Raise this for [large streams](deploy.md#large-streams).",
    ),
    (
        "CrashRecovery",
        "Starts a new run at once [after a crash](guides/capacity.md#after-a-crash), without waiting \
                       for the next tick.",
    ),
    (
        "MemorySize",
        "The reader's memory in MB. This also [decides how much CPU it gets](guides/capacity.md).",
    ),
    (
        "ReservedConcurrency",
        "The number of [concurrent executions](guides/capacity.md#concurrency) that Lambda reserves for the reader. \
         With 0, it reserves none.",
    ),
    (
        "NotifyOnRecovery",
        "Whether the alarms' topic is also notified when an alarm clears. That is useful for a pager, but not for \
         mail.",
    ),
    (
        "LogLevel",
        "How much the reader [logs](reference/metrics.md#the-log). It writes its metrics at every level.",
    ),
    ("LogRetention", "How many days the reader's log is kept."),
    ("Tracing", "`Active` turns on Lambda's X-Ray tracing."),
    (
        "OtelEndpoint",
        "The URL of an OpenTelemetry collector. Setting it turns [the export](guides/opentelemetry.md) on.",
    ),
    (
        "OtelHeadersSecret",
        "A secret in Secrets Manager that holds the export's HTTP headers, such as an API key.",
    ),
    ("OtelSampleRatio", "The fraction of traces that the reader exports."),
    (
        "OtelMetricsTemporality",
        "Set this to `delta` if your backend needs delta metrics, as Datadog does.",
    ),
    ("OtelXRayHeader", "Whether a handler function also gets the trace as an X-Ray header."),
    (
        "LayerArn",
        "The ARN of an arm64 Lambda layer that contains a collector. If the collector needs a policy, add that policy \
         to `ManagedPolicyArns`.",
    ),
    (
        "LagAlarm",
        "An alarm fires if the reader's lag reaches this many milliseconds. Keep the value above the time between two \
         runs.",
    ),
    (
        "NoRunAlarm",
        "An alarm fires if no run has succeeded for this many seconds. Choose 300, 900, 1800, 3600, 7200, 21600, \
         86400 or 93600, and keep the value above the time between two runs.",
    ),
    (
        "TrustedPrincipalArn",
        "An IAM principal that may assume the reader's role, in order to [check the role's \
         permissions](reference/tool.md#check).",
    ),
    (
        "PermissionsBoundaryArn",
        "A permissions boundary for the reader's role and the schedule's role.",
    ),
    ("ManagedPolicyArns", "The ARNs of managed policies to attach to the reader's role."),
    (
        "SubnetIds",
        "To run the reader [in a VPC](guides/networks.md#in-a-vpc), give its subnets here.",
    ),
    ("SecurityGroupIds", "The reader's security groups, if it runs in a VPC."),
];

pub(super) struct Parameter {
    pub(super) name: String,
    pub(super) default: String,
}

impl Parameter {
    pub(super) fn meaning(&self) -> &'static str {
        let found = MEANINGS.iter().find(|(name, _)| *name == self.name);
        found.unwrap_or_else(|| panic!("add the parameter {} to MEANINGS", self.name)).1
    }
}

/// Goes by the indentation, which saves a YAML parser. `tests/deploy` compares the page with the parsed template.
pub(super) fn parameters() -> Vec<Parameter> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/template.yaml");
    let template = std::fs::read_to_string(path).unwrap();
    let (_, rest) = template.split_once("\nParameters:\n").unwrap();

    let mut parameters = Vec::new();
    let mut name = "";
    for line in rest.lines().take_while(|line| !line.starts_with(char::is_alphabetic)) {
        if let Some(value) = line.strip_prefix("    Default: ") {
            let default = value.trim_matches('"').to_owned();
            parameters.push(Parameter { name: name.to_owned(), default });
        } else if !line.starts_with("   ") && line.ends_with(':') {
            name = line.trim_matches([' ', ':']);
        }
    }
    parameters
}
