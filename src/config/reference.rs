//! The table in `docs/settings.md`. Bounds are the ones that are enforced; names and defaults are checked against
//! what the environment's reader does.

use std::collections::BTreeSet;

use self::Preset::{Is, Required, Unset};
use super::*;
use crate::generated::assert_table;

/// What holds where a setting is left out.
enum Preset {
    Required,
    Unset,
    Is(&'static str),
}

enum Accepts {
    Text(&'static str),
    Number(&'static Limit),
}

struct SettingDoc {
    name: &'static str,
    accepts: Accepts,
    preset: Preset,
    about: &'static str,
}

const fn text(
    name: &'static str,
    values: &'static str,
    preset: Preset,
    about: &'static str,
) -> SettingDoc {
    SettingDoc { name, accepts: Accepts::Text(values), preset, about }
}

const fn number(limit: &'static Limit, preset: Preset, about: &'static str) -> SettingDoc {
    SettingDoc { name: limit.name, accepts: Accepts::Number(limit), preset, about }
}

const SETTINGS: &[SettingDoc] = &[
    text(
        "STREAMS",
        "names or ARNs, separated by commas",
        Required,
        "The streams to read. Two streams of one name (in two regions, say) need two functions, one of \
         them with a namespace of its own.",
    ),
    text(
        "HANDLER",
        "`lambda:NAME-or-ARN`, `jsonl:PATH`, `jsonl:-`, `count`",
        Required,
        "What the ready-made function does with records: invoke a function of yours with the event source \
         mapping's event, append JSON lines to a file or to standard output, or only count them. A \
         program with a handler of its own refuses this setting.",
    ),
    text(
        "TABLE",
        "a name or an ARN",
        Unset,
        "The lease table. Without it, leases and checkpoints live in the process, and only one process \
         can read.",
    ),
    text(
        "NAMESPACE",
        "a name",
        Unset,
        "Keeps the rows and the metrics of two applications on one table apart.",
    ),
    text(
        "START_AT",
        "`latest`, `trim_horizon`, an RFC 3339 time",
        Is("latest"),
        "Where shards without a checkpoint begin. A time more than a minute ahead of the service's clock \
         is refused.",
    ),
    text(
        "UNTIL",
        "an RFC 3339 time",
        Unset,
        "Where the read ends: see [Replay a window](#replay-a-window). The run then ends with the reason \
         `finished`, a minute later where arrival times step back.",
    ),
    text(
        "ON_GAP",
        "`continue`, `fail`",
        Is("continue"),
        "What happens to a shard that nobody read for longer than the stream keeps its records: it goes \
         on at the oldest record that is left, or fails and stays where it is.",
    ),
    number(
        &RELAY,
        Unset,
        "Relay instead of balance: a run waits for a release that is announced at most this far ahead. It \
         must exceed the longest time between two ticks (119 s for a schedule of every minute), or a \
         hand-over leaves a gap.",
    ),
    number(&MAX_SHARDS, Unset, "The most shards of a stream that one run holds."),
    number(&BATCH_SIZE, Is("100"), "The most records in a batch."),
    number(
        &BATCHING_WINDOW,
        Is("0"),
        "How long a batch waits to fill. It goes earlier at 6 MB, when memory is short, and in time for \
         its call to end within the run.",
    ),
    text(
        "FILTER",
        "the event source mapping's `FilterCriteria`, or one pattern",
        Unset,
        "Which records are handled, for example `{\"data\": {\"type\": [\"buy\"]}}`. The others count as \
         done, except KPL aggregates that are not taken apart.",
    ),
    text(
        "DEAGGREGATE",
        "`true`, `false`",
        Unset,
        "Take KPL aggregates apart. Without it they are, except for `lambda:` and `esm`, because the event \
         source mapping does not do it.",
    ),
    number(
        &PARALLELIZATION_FACTOR,
        Is("1"),
        "How many batches of a shard are handled at once. Records of one partition key stay in order.",
    ),
    number(
        &MAXIMUM_RETRY_ATTEMPTS,
        Is("-1"),
        "Give a batch up after its first try and this many more; `-1` means never. A call that never \
         reached the function (no permission, throttled, not found) is not a try: its shard waits, and \
         the run fails.",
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
        "Halve a failing batch until the record is found. This uses up no tries.",
    ),
    text(
        "PARK_FAILING_KEYS",
        "`true`, `false`",
        Is("false"),
        "Once a record is given up, later records of its partition key go to the same destination, in \
         order and unhandled, until `leasehold unpark` releases the key. Other keys go on.",
    ),
    text(
        "ON_FAILURE",
        "the ARN of an SQS queue, an SNS topic or an S3 bucket, or `discard`",
        Unset,
        "Where records go that are given up. The limits on retries and on age require it. Each kind of \
         destination has a crate feature (`sqs`, `sns`, `s3`), on by default.",
    ),
    number(&POLL, Is("1000"), "The wait between reads of a quiet shard."),
    text(
        "READ_SHARE",
        "0.01 to 1",
        Is("1"),
        "The part of a shard's 5 reads and 2 MiB a second that may be used. Less than 1 leaves the rest \
         to other consumers.",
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
        "How long before its deadline a run stops reading (at most a fifth of the run), and the longest \
         it takes to end after SIGTERM or SIGINT.",
    ),
    number(
        &RUN,
        Is("60000"),
        "How long a run lasts when the invocation's deadline is implausible, as under `cargo lambda \
         watch`.",
    ),
    text(
        "STOP_WHEN_CAUGHT_UP",
        "`true`, `false`",
        Is("false"),
        "End the run once everything is read that was there when it began.",
    ),
    number(
        &TARGET_TIMEOUT,
        Unset,
        "The timeout of the function behind `lambda:`. It is not called with less than this left of the \
         run, nor called again within this time after a lost reply. A batch that waits to fill goes in \
         time for that, and shards are given back then. Refused with any other handler.",
    ),
    number(
        &MEMORY,
        Unset,
        "The memory to plan reads with. Without it: the function's memory, or 512 MiB outside Lambda.",
    ),
];

fn read(setting: Option<(&str, &str)>) -> Result<FunctionConfig, ConfigError> {
    let vars = [("STREAMS", "orders"), ("HANDLER", "count")].into_iter().chain(setting);
    FunctionConfig::from_vars(vars.map(|(name, value)| (format!("LEASEHOLD_{name}"), value.into())))
}

#[test]
fn the_page_of_settings_is_up_to_date() {
    let rows = SETTINGS.iter().map(|SettingDoc { name, accepts, preset, about }| {
        let preset = match preset {
            Required => "required".to_owned(),
            Unset => "not set".to_owned(),
            Is(value) => format!("`{value}`"),
        };
        let values = match accepts {
            Accepts::Text(values) => (*values).to_owned(),
            Accepts::Number(limit) => limit.bounds(),
        };
        [format!("`LEASEHOLD_{name}`"), preset, values, (*about).to_owned()]
    });
    assert_table("docs/settings.md", ["variable", "default", "values", "meaning"], rows);
}

#[test]
fn exactly_the_settings_that_are_read_are_documented() {
    let error = read(Some(("X", ""))).unwrap_err();
    let known = error.problems().find_map(|text| text.strip_prefix("the settings are ")).unwrap();
    let known: BTreeSet<_> = known.split(", ").map(str::to_owned).collect();
    let documented = SETTINGS.iter().map(|setting| format!("LEASEHOLD_{}", setting.name));
    assert_eq!(documented.collect::<BTreeSet<_>>(), known);
}

#[test]
fn setting_a_documented_default_changes_nothing() {
    let config = |setting| format!("{:?}", read(setting).unwrap());
    for SettingDoc { name, preset, .. } in SETTINGS {
        if let Is(value) = preset {
            assert_eq!(config(Some((name, value))), config(None), "{name}");
        }
    }
}
