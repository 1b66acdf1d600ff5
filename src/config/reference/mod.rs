//! The table in `docs/settings.md`. Bounds are the ones that are enforced; names and defaults are checked against
//! what the environment's reader does.

mod stack;

use std::collections::BTreeSet;

use self::Preset::{Is, Required, Unset};
use super::*;
use crate::util::generated::assert_table;

/// A setting's default.
pub(super) enum Preset {
    Required,
    Unset,
    Is(&'static str),
}

enum Accepts {
    Text(&'static str),
    Number(&'static Limit),
}

pub(super) struct SettingDoc {
    name: &'static str,
    accepts: Accepts,
    preset: Preset,
    about: &'static str,
}

pub(super) const fn text(
    name: &'static str,
    values: &'static str,
    preset: Preset,
    about: &'static str,
) -> SettingDoc {
    SettingDoc { name, accepts: Accepts::Text(values), preset, about }
}

pub(super) const fn number(
    limit: &'static Limit,
    preset: Preset,
    about: &'static str,
) -> SettingDoc {
    SettingDoc { name: limit.name, accepts: Accepts::Number(limit), preset, about }
}

const SETTINGS: &[SettingDoc] = &[
    text(
        "STREAMS",
        "names or ARNs, separated by commas",
        Required,
        "The streams to read; `dynamodb:TABLE` is the [stream of a table](guides/dynamodb-streams.md). Two streams \
         with the same name (in two regions, say) need two readers, \
         one of them with its own namespace.",
    ),
    text(
        "HANDLER",
        "`lambda:NAME-or-ARN`, a function's ARN, `jsonl:PATH`, `jsonl:-`, `count`",
        Required,
        "What the ready-made reader does with records. A program with its own handler \
         rejects this setting.",
    ),
    text(
        "TABLE",
        "a name or an ARN",
        Unset,
        "The lease table, which is required on Lambda. Without it, checkpoints are kept in one process's memory.",
    ),
    text(
        "NAMESPACE",
        "a name",
        Unset,
        "Separates the rows of applications that share a table. **With a new namespace, a reader \
         [starts afresh](deploy.md#change-the-namespace-or-the-table),** and can skip records.",
    ),
    text(
        "STREAM_ROLE_ARN",
        "the ARN of an IAM role",
        Unset,
        "A role to assume for reading [another account's streams or \
         tables](reference/security.md#another-accounts-stream).",
    ),
    text(
        "STREAM_ROLE_EXTERNAL_ID",
        "2 to 1224 characters",
        Unset,
        "The external id that this role's trust policy requires.",
    ),
    text(
        "START_AT",
        "`latest`, `trim_horizon` (or `earliest`), a [time](#times)",
        Is("latest"),
        "Where shards without a checkpoint start. A time is rounded down to its tumbling window's start, and \
         rejected if more than a minute ahead of the service's clock.",
    ),
    text(
        "UNTIL",
        "a [time](#times)",
        Unset,
        "Where reading ends: see [Replay a period](#replay-a-period). The run then ends with the reason \
         `finished`, a minute later if arrival times are out of order. It must be after `StartAt`. Refused with transactions.",
    ),
    text(
        "ON_GAP",
        "`continue`, `fail`",
        Is("continue"),
        "What happens if a shard's records expired before they were read: it continues at the oldest \
         remaining record, or fails and keeps its position.",
    ),
    number(
        &RELAY,
        Unset,
        "Hand shards over from run to run instead of balancing them: a run waits for a release that is \
         announced at most this far ahead. It must exceed the longest time between two ticks (119 s for a \
         schedule of every minute), or a hand-over leaves a gap. In a stack, `off` gives \
         [balanced runs](guides/capacity.md#choose-a-schedule).",
    ),
    number(
        &MAX_SHARDS,
        Unset,
        "The maximum number of a stream's shards that one run holds. In a stack, 0 means no limit.",
    ),
    number(
        &MAX_RUNS,
        Is("1"),
        "Lets a relay [scale out](guides/capacity.md#scaling-out) to this many working runs. Ignored with \
         `LEASEHOLD_MAX_SHARDS`.",
    ),
    text(
        "STANDBY",
        "`true`, `false`",
        Is("false"),
        "Keep one more run [waiting at all times](guides/capacity.md#a-permanent-standby), for a frozen or lost host.",
    ),
    number(&BATCH_SIZE, Is("100"), "The maximum number of records in a batch."),
    number(
        &BATCHING_WINDOW,
        Is("0"),
        "How long a batch waits for more records. It is delivered earlier at 6 MB, when memory is short, \
         at half of the maximum record age, or so that its call can end within the run.",
    ),
    text(
        "FILTER",
        "a pattern, several as `{\"$or\": [A, B]}`, or a mapping's `FilterCriteria`",
        Unset,
        "[Which records are handled](handlers.md#filter-records). The others count as done.",
    ),
    text(
        "DEAGGREGATE",
        "`true`, `false`",
        Unset,
        "Unpack [KPL aggregates](guides/aggregates.md). By default, that depends on the kind of handler.",
    ),
    number(
        &PARALLELIZATION_FACTOR,
        Is("1"),
        "How many batches of a shard are handled at once, in [lanes](guides/lanes.md).",
    ),
    text(
        "REPORT_BATCH_ITEM_FAILURES",
        "`true`, `false`",
        Is("true"),
        "Read `batchItemFailures` in the [replies](reference/formats.md#the-reply) of `lambda:` and \
         `esm` handlers. If `false`, no reply reports a failure.",
    ),
    number(
        &MAXIMUM_RETRY_ATTEMPTS,
        Is("-1"),
        "Give up a batch after this many retries; `-1` means never. A call that never reached the handler \
         (denied, throttled, not found) does not count as an attempt: its shard waits instead.",
    ),
    number(
        &MAXIMUM_RECORD_AGE,
        Is("-1"),
        "Give up records that are older than this; `-1` means never.",
    ),
    text(
        "BISECT_BATCH_ON_FUNCTION_ERROR",
        "`true`, `false`",
        Is("false"),
        "Split a failing batch in half until the failing record is alone. Splitting uses no retries.",
    ),
    text(
        "PARK_FAILING_KEYS",
        "`true`, `false`",
        Is("false"),
        "After a record is given up, [its key's later records follow it](handlers.md#a-handler-that-overwrites). \
         Refused with `discard` or an age limit.",
    ),
    text(
        "ON_FAILURE",
        "the ARN of an SQS queue, an SNS topic or an S3 bucket; a queue's URL; `s3://BUCKET`; `discard`",
        Unset,
        "Where given-up records go. The limits on retries and on age require it. Each kind of destination \
         has a Cargo feature (`sqs`, `sns`, `s3`), on by default.",
    ),
    text(
        "ON_FAILURE_BUCKET_OWNER",
        "an AWS account id",
        Unset,
        "The account that [must own](reference/security.md#the-on-failure-bucket) the on-failure bucket. \
         Required without a stack.",
    ),
    number(&POLL, Is("1000"), "The interval between reads of an idle shard."),
    text(
        "READ_SHARE",
        "0.01 to 1",
        Is("1"),
        "The share of a shard's quota (5 reads and 2 MiB per second) to use. A value below 1 leaves the \
         rest to other consumers.",
    ),
    text(
        "PACE_READS",
        "`true`, `false`",
        Is("true"),
        "Keep to a shard's read quota from the first call. Turn it off only for stand-ins and benchmarks: a \
         backlog is then read at full speed until a call is throttled.",
    ),
    number(
        &MARGIN,
        Is("5000"),
        "How long before its deadline a run stops reading (at most a fifth of the run). It also limits \
         the time to shut down after SIGTERM or SIGINT.",
    ),
    number(
        &RUN,
        Is("60000"),
        "The length of a run if the invocation's deadline is implausible, as under `cargo lambda watch`.",
    ),
    text(
        "STOP_WHEN_CAUGHT_UP",
        "`true`, `false`",
        Is("false"),
        "End the run once it has read all records that existed when it started.",
    ),
    number(
        &crate::subscription::run::IDLE_EXIT,
        Unset,
        "End the run once its shards are read to their tips and no record has arrived for this long. The first \
         record after a silence then waits for the next tick.",
    ),
    text(
        "ERROR_DETAIL",
        "`full`, `type`",
        Is("full"),
        "With `type`, the reader logs and stores only the type of a handler's error, since its message \
         may quote a payload. Panics and redrives [can still show the message](reference/security.md#where-your-data-goes).",
    ),
    number(
        &TARGET_TIMEOUT,
        Unset,
        "[The timeout of a handler function](handlers.md#the-handlers-timeout), required on Lambda. \
         A Rust handler's call is dropped, and fails, after this long without progress. Rejected \
         with `count` and `jsonl`.",
    ),
    number(
        &MEMORY,
        Unset,
        "The memory size from which reads are budgeted. Defaults to the reader's memory, or to 512 MiB \
         outside Lambda.",
    ),
    text(
        "MONITORING",
        "`full`, `lean`",
        Is("full"),
        "With `lean`, the reader only logs its metrics, and a stack publishes those that its alarms read: see \
         [Lean monitoring](reference/metrics.md#lean-monitoring).",
    ),
];

fn settings() -> impl Iterator<Item = &'static SettingDoc> {
    [SETTINGS, transactions::DOCS, fan_out::DOCS, tumbling::DOCS].into_iter().flatten()
}

fn read(setting: Option<(&str, &str)>) -> Result<FunctionConfig, ConfigError> {
    let vars = [("STREAMS", "orders"), ("HANDLER", "count")].into_iter().chain(setting);
    FunctionConfig::from_vars(vars.map(|(name, value)| (format!("LEASEHOLD_{name}"), value.into())))
}

impl SettingDoc {
    /// The variable, its default, its values and its meaning.
    fn cells(&self) -> [String; 4] {
        let preset = match self.preset {
            Required => "required".to_owned(),
            Unset => "not set".to_owned(),
            Is(value) => format!("`{value}`"),
        };
        let values = match self.accepts {
            Accepts::Text(values) => values.to_owned(),
            Accepts::Number(limit) => limit.bounds(),
        };
        [format!("`LEASEHOLD_{}`", self.name), preset, values, self.about.to_owned()]
    }

    /// `BatchSize` sets `BATCH_SIZE`.
    fn is_set_by(&self, parameter: &stack::Parameter) -> bool {
        self.name.replace('_', "").eq_ignore_ascii_case(&parameter.name)
    }
}

fn row_of_parameter(parameter: &stack::Parameter) -> [String; 6] {
    let setting = settings().find(|setting| setting.is_set_by(parameter));
    let [variable, preset, values, about] = match setting {
        Some(setting) => setting.cells(),
        None => ["", "", "", parameter.meaning()].map(str::to_owned),
    };
    let default = match parameter.default.as_str() {
        "" => "not set".to_owned(),
        value => format!("`{value}`"),
    };
    [format!("`{}`", parameter.name), default, variable, preset, values, about]
}

fn row_of_variable(setting: &SettingDoc) -> [String; 6] {
    let [variable, preset, values, about] = setting.cells();
    [String::new(), String::new(), variable, preset, values, about]
}

#[test]
fn the_page_of_settings_is_up_to_date() {
    let parameters = stack::parameters();
    let without_parameter = settings()
        .filter(|setting| !parameters.iter().any(|parameter| setting.is_set_by(parameter)));
    let rows =
        parameters.iter().map(row_of_parameter).chain(without_parameter.map(row_of_variable));
    let head = ["parameter", "its default", "variable", "its default", "its values", "meaning"];
    assert_table("docs/settings.md", head, rows);
}

#[test]
fn exactly_the_settings_that_are_read_are_documented() {
    let error = read(Some(("X", ""))).unwrap_err();
    let known = error.problems().find_map(|text| text.strip_prefix("the settings are ")).unwrap();
    let known: BTreeSet<_> = known.split(", ").map(str::to_owned).collect();
    let documented = settings().map(|setting| format!("LEASEHOLD_{}", setting.name));
    let documented: BTreeSet<_> = documented.collect();
    assert!(
        documented == known,
        "edit SETTINGS in {}, or a feature's DOCS, and run `make reference`: add {:?}, and remove {:?}",
        file!(),
        known.difference(&documented).collect::<Vec<_>>(),
        documented.difference(&known).collect::<Vec<_>>(),
    );
}

#[test]
fn setting_a_documented_default_changes_nothing() {
    let config = |setting| format!("{:?}", read(setting).unwrap());
    for SettingDoc { name, preset, .. } in settings() {
        if let Is(value) = preset {
            assert_eq!(config(Some((name, value))), config(None), "{name}");
        }
    }
}

/// No other test sets these two through their variables.
#[test]
fn standby_and_pace_reads_have_an_effect() {
    let config = |setting| format!("{:?}", read(setting).unwrap());
    for setting in [("STANDBY", "true"), ("PACE_READS", "false")] {
        assert_ne!(config(Some(setting)), config(None), "{setting:?}");
    }
}
