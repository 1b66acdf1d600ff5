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
        "The streams to read. Write `dynamodb:TABLE` for the [stream of a table](guides/dynamodb-streams.md). One \
         reader cannot read two streams that have the same name, such as in two regions. Use two readers, and give \
         one of them its own namespace.",
    ),
    text(
        "HANDLER",
        "`lambda:NAME-or-ARN`, a function's ARN, `jsonl:PATH`, `jsonl:-`, `count`",
        Required,
        "Chooses what the ready-made reader does with records. If your program has its own handler, it rejects this \
         setting.",
    ),
    text(
        "TABLE",
        "a name or an ARN",
        Unset,
        "The DynamoDB table that stores the leases and checkpoints. On Lambda you must set it. Elsewhere, a reader \
         without a table keeps its checkpoints only in its own memory.",
    ),
    text(
        "NAMESPACE",
        "a name",
        Unset,
        "Keeps this reader's rows apart from those of other applications that share the lease table. The checkpoints \
         stay with the old namespace, so [a change needs a `reset` first](deploy.md#change-the-namespace-or-the-table).",
    ),
    text(
        "STREAM_ROLE_ARN",
        "the ARN of an IAM role",
        Unset,
        "An IAM role that the reader assumes in order to read [another account's streams or \
         tables](reference/security.md#another-accounts-stream).",
    ),
    text(
        "STREAM_ROLE_EXTERNAL_ID",
        "2 to 1224 characters",
        Unset,
        "The external id, if the trust policy of the role in `StreamRoleArn` requires one.",
    ),
    text(
        "START_AT",
        "`latest`, `trim_horizon` (or `earliest`), a [time](#times)",
        Is("latest"),
        "Where the reader starts in a shard that has no checkpoint. `latest` does not move a shard that a run has \
         already started. With tumbling windows, a time is rounded down to the start of its window. A time is rejected \
         if it is more than a minute ahead of the service's clock.",
    ),
    text(
        "UNTIL",
        "a [time](#times)",
        Unset,
        "A time at which the reader stops, so that you can [replay a period](#replay-a-period). The run then ends \
         with the reason `finished`. If arrival times are out of order, it ends a minute later. The time must be \
         after `StartAt`. You cannot combine this with transactions.",
    ),
    text(
        "ON_GAP",
        "`continue`, `fail`",
        Is("continue"),
        "Decides what happens if a shard's records have expired before the reader read them. With `continue`, the \
         reader goes on at the oldest remaining record. With `fail`, the shard fails, and keeps its position.",
    ),
    number(
        &RELAY,
        Unset,
        "Makes each run hand its shards over to the next run, instead of sharing them. A new run waits if another run \
         will release its shards within this time. Keep the value above the longest time between two ticks, which is \
         119 s for a schedule of every minute. Otherwise there is a time after a hand-over in which no run reads. In \
         a stack, `off` gives [balanced runs](guides/capacity.md#choose-a-schedule).",
    ),
    number(
        &MAX_SHARDS,
        Unset,
        "The maximum number of a stream's shards that one run holds. In a stack, 0 means no limit.",
    ),
    number(
        &MAX_RUNS,
        Is("1"),
        "The maximum number of working runs to which the reader [scales out](guides/capacity.md#scaling-out) under \
         load. This needs `RelayMs`, and is ignored if you set `MaxShards`.",
    ),
    text(
        "STANDBY",
        "`true`, `false`",
        Is("false"),
        "Keeps one more run [waiting at all times](guides/capacity.md#a-permanent-standby), so that it can take over \
         if the working run's host freezes or is lost.",
    ),
    number(&BATCH_SIZE, Is("100"), "The maximum number of records in a batch."),
    number(
        &BATCHING_WINDOW,
        Is("0"),
        "How long a batch waits for more records. The reader delivers the batch earlier if it reaches 6 MB, if memory \
         is short, or if a record reaches half of `MaximumRecordAgeInSeconds`. It also does so if the call could \
         otherwise not end within the run.",
    ),
    text(
        "FILTER",
        "a pattern, several as `{\"$or\": [A, B]}`, or a mapping's `FilterCriteria`",
        Unset,
        "Passes only [the matching records](handlers.md#filter-records) to the handler. The other records count as \
         done.",
    ),
    text(
        "DEAGGREGATE",
        "`true`, `false`",
        Unset,
        "Whether the reader unpacks [KPL aggregates](guides/aggregates.md). The default depends on the kind of \
         handler.",
    ),
    number(
        &PARALLELIZATION_FACTOR,
        Is("1"),
        "How many batches of one shard the handler gets at the same time. The reader divides the shard into this many \
         [lanes](guides/lanes.md).",
    ),
    text(
        "REPORT_BATCH_ITEM_FAILURES",
        "`true`, `false`",
        Is("true"),
        "Whether the reader looks for `batchItemFailures` in the [replies](reference/formats.md#the-reply) of \
         `lambda:` and `esm` handlers. If this is `false`, a reply cannot report a failure.",
    ),
    number(
        &MAXIMUM_RETRY_ATTEMPTS,
        Is("-1"),
        "The number of retries after which the reader gives a failing batch up. With `-1`, it never does. A call does \
         not count as an attempt if it never reached the handler, for example because it was denied or throttled, or \
         the function was not found. The shard waits instead.",
    ),
    number(
        &MAXIMUM_RECORD_AGE,
        Is("-1"),
        "The age above which the reader gives records up. With `-1`, it never does.",
    ),
    text(
        "BISECT_BATCH_ON_FUNCTION_ERROR",
        "`true`, `false`",
        Is("false"),
        "Splits a failing batch in half, again and again, until the failing record is alone. Splitting does not use \
         up any retries.",
    ),
    text(
        "PARK_FAILING_KEYS",
        "`true`, `false`",
        Is("false"),
        "Keeps [each partition key's records in order](handlers.md#a-handler-that-overwrites). Once a record has gone \
         to the dead-letter queue, later records with the same key go there too. You cannot combine this with \
         `OnFailure=discard` or `MaximumRecordAgeInSeconds`.",
    ),
    text(
        "ON_FAILURE",
        "the ARN of an SQS queue, an SNS topic or an S3 bucket; a queue's URL; `s3://BUCKET`; `discard`",
        Unset,
        "The destination that receives the records which the reader gives up. It works as a dead-letter queue. You \
         must set it if you set a retry limit or an age limit. Each kind of destination needs a Cargo feature (`sqs`, \
         `sns` or `s3`), and all three are on by default.",
    ),
    text(
        "ON_FAILURE_BUCKET_OWNER",
        "an AWS account id",
        Unset,
        "The account that [must own](reference/security.md#the-on-failure-bucket) the bucket in `OnFailure`. If you \
         use a bucket without a stack, you must set this.",
    ),
    number(&POLL, Is("1000"), "How long the reader waits between two reads of an idle shard."),
    text(
        "READ_SHARE",
        "0.01 to 1",
        Is("1"),
        "The share of each shard's read quota that this reader may use. The quota is 5 reads and 2 MiB per second. A \
         value below 1 leaves the rest to other consumers.",
    ),
    text(
        "PACE_READS",
        "`true`, `false`",
        Is("true"),
        "Keeps the reader within each shard's read quota from its first call on. Turn this off only for stand-ins and \
         benchmarks. The reader then reads a backlog at full speed until a call is throttled.",
    ),
    number(
        &MARGIN,
        Is("5000"),
        "How long before its deadline a run stops reading. The margin is never more than a fifth of the run. This \
         also limits how long the reader takes to shut down after SIGTERM or SIGINT.",
    ),
    number(
        &RUN,
        Is("60000"),
        "How long a run lasts if the invocation has no plausible deadline, as under `cargo lambda watch`.",
    ),
    text(
        "STOP_WHEN_CAUGHT_UP",
        "`true`, `false`",
        Is("false"),
        "Ends a run once it has read all the records that existed when it started.",
    ),
    number(
        &crate::subscription::run::IDLE_EXIT,
        Unset,
        "Ends a run once it has caught up on all its shards, and no record has arrived for this long. The next record \
         then waits until the next tick starts a run.",
    ),
    text(
        "ERROR_DETAIL",
        "`full`, `type`",
        Is("full"),
        "A handler's error message may quote a record. With `type`, the reader logs and stores only the error's type. \
         Panics and redrives [can still show the message](reference/security.md#where-your-data-goes).",
    ),
    number(
        &TARGET_TIMEOUT,
        Unset,
        "For a handler function, give [that function's timeout](handlers.md#the-handlers-timeout). A reader on Lambda \
         requires it. For a Rust handler, the reader cancels a call that has made no progress for this long, and the \
         call fails. You cannot set this with the handlers `count` and `jsonl`.",
    ),
    number(
        &MEMORY,
        Unset,
        "The amount of memory from which the reader works out how far it may read ahead. On Lambda, the default is \
         the reader's memory size. Elsewhere it is 512 MiB.",
    ),
    text(
        "MONITORING",
        "`full`, `lean`",
        Is("full"),
        "With [`lean`](reference/metrics.md#lean-monitoring), the reader only logs its metrics, and the stack \
         publishes only the metrics that its alarms need.",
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
