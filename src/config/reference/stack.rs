//! The stack's parameters in the table of settings. Their names, order and defaults come from `template.yaml`.

/// The parameters that have no variable of the same name, whose meaning they would share.
const MEANINGS: &[(&str, &str)] = &[
    ("StreamName", "One to five Kinesis streams, separated by commas. Sets `LEASEHOLD_STREAMS`."),
    ("SourceTable", "One [DynamoDB table](guides/dynamodb-streams.md), in place of `StreamName`."),
    (
        "TargetFunctionName",
        "The handler function, in this account and region, with an optional alias or version. Sets \
         `LEASEHOLD_HANDLER`.",
    ),
    (
        "HandlerSetting",
        "Instead of `TargetFunctionName`: `count`, `jsonl:-`, [`own`](guides/rust-handlers.md#deploy-your-own-program), or \
         `lambda:ARN` for a function or an alias in any account or region.",
    ),
    ("AlarmTopicArn", "The SNS topic for [alarms](alarms.md)."),
    ("OnFailureKmsKeyArn", "The destination's customer managed key."),
    (
        "StreamArn",
        "The ARNs of all the streams, if one is in another account or region. `StreamName` then only selects the \
         dashboard's metrics.",
    ),
    ("KmsKeyArn", "The customer managed keys of the streams and tables."),
    (
        "ExistingLeaseTable",
        "[A lease table to use](deploy.md#keep-or-share-the-table) in place of a new one. Sets `LEASEHOLD_TABLE`. \
         If another stack reads the same stream with this table, give each its own `Namespace`.",
    ),
    ("DeletionProtection", "Protects the stack's lease table."),
    (
        "EnhancedFanOut",
        "Registers a consumer for [enhanced fan-out](guides/capacity.md#enhanced-fan-out).",
    ),
    ("ConsumerArn", "An existing consumer for each stream. Sets `LEASEHOLD_CONSUMER`."),
    ("Schedule", "When runs start."),
    (
        "ScheduleState",
        "`DISABLED` starts no more runs. Unlike `pause`, it does not stop a run under way.",
    ),
    ("Timeout", "Seconds per run, up to Lambda's limit of 1,800."),
    (
        "RunsPerTick",
        "How many runs each tick starts, up to 4, for [large streams](deploy.md#large-streams).",
    ),
    ("CrashRecovery", "Starts a run at once [after a crash](guides/capacity.md#after-a-crash)."),
    (
        "MemorySize",
        "The reader's memory in MB, which also [decides its CPU share](guides/capacity.md).",
    ),
    (
        "ReservedConcurrency",
        "The [executions to reserve](guides/capacity.md#concurrency). 0 reserves none.",
    ),
    (
        "NotifyOnRecovery",
        "Whether the topic gets a notice when an alarm clears, which suits a pager but not mail.",
    ),
    (
        "LogLevel",
        "How much is [logged](reference/metrics.md#the-log). Metrics are written at every level.",
    ),
    ("LogRetention", "The days for which the log is kept."),
    ("Tracing", "`Active` turns on Lambda's X-Ray tracing."),
    (
        "OtelEndpoint",
        "The collector's URL. Setting it turns [the export](guides/opentelemetry.md) on.",
    ),
    (
        "OtelHeadersSecret",
        "A secret in Secrets Manager that holds the export's HTTP headers, such as an API key.",
    ),
    ("OtelSampleRatio", "The fraction of traces that is exported."),
    ("OtelMetricsTemporality", "`delta` for a backend that needs it, such as Datadog."),
    ("OtelXRayHeader", "Whether a handler function also gets the trace as an X-Ray header."),
    (
        "LayerArn",
        "The arm64 Lambda layer of a collector. A policy that the collector needs goes into `ManagedPolicyArns`.",
    ),
    (
        "LagAlarm",
        "The lag, in milliseconds, that raises an alarm. Keep it above the time between runs.",
    ),
    (
        "NoRunAlarm",
        "The seconds without a successful run that raise an alarm: 300, 900, 1800, 3600, 7200, 21600, 86400 or \
         93600. Keep them above the time between runs.",
    ),
    (
        "TrustedPrincipalArn",
        "Who may assume the reader's role, to [check it](reference/tool.md#check).",
    ),
    ("PermissionsBoundaryArn", "A boundary for the reader's and the schedule's roles."),
    ("ManagedPolicyArns", "Further policies for the reader's role."),
    ("SubnetIds", "The subnets of a reader [in a VPC](guides/networks.md#in-a-vpc)."),
    ("SecurityGroupIds", "The security groups of a reader in a VPC."),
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
