//! What one entry of a log says about runs and shards (§log-shows-readers).

use std::ops::Range;

use aws_smithy_types::date_time::{DateTime, Format};
use serde_json::Value;

use crate::lease::blocked::root_error_in;
use crate::util::truncate::{ONE_ERROR, ONE_NAME, cut};

/// Times that a log may have, in epoch milliseconds: the years 2000 to 2999.
const PLAUSIBLE: Range<i64> = 946_684_800_000..32_503_680_000_000;
/// Durations that a log may have, in milliseconds: ten years. With both bounds no sum overflows.
const LONGEST: f64 = 3650.0 * 24.0 * 3600.0 * 1000.0;

/// Ordered by time, and at the same time in the order in which things happen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogEvent {
    /// Epoch milliseconds, as all times here.
    pub(super) at: i64,
    pub(super) kind: EventKind,
    /// The invocation; empty for a metric.
    pub(super) run: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EventKind {
    Began,
    /// `expired_ms`: how long ago the lease of the previous owner had expired, if it had.
    Taken {
        lane: LaneKey,
        expired_ms: Option<i64>,
        lag_ms: Option<i64>,
    },
    Blocked(LaneKey, Box<BlockedInterval>),
    Unblocked(LaneKey),
    Ended(ShardResult),
    /// The run has found its stream paused.
    Paused {
        stream: String,
    },
    /// Any other line of the run.
    Alive,
    /// The run's summary, with the shards that it read.
    Over {
        reason: String,
        shards: Vec<ShardResult>,
    },
    /// Lambda reports an invocation that did not succeed.
    Aborted {
        cause: String,
    },
    /// The metric of the shard that is furthest behind.
    Lag {
        stream: String,
        lag_ms: i64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneKey {
    pub(super) stream: String,
    pub(super) shard: String,
}

/// Why a held shard makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BlockedInterval {
    /// When it began, possibly in an earlier run.
    pub(super) since: i64,
    /// `records`, `throttled`, `unreachable`, `destination`, or a value from a later release.
    pub(super) cause: String,
    pub(super) root_error: Option<String>,
    /// The sequence numbers of the first and the last record that wait.
    pub(super) range: Option<[String; 2]>,
    pub(super) records: Option<u64>,
    /// Set if the range is only the first of so many records of one lane.
    pub(super) batch_records: Option<u64>,
}

impl BlockedInterval {
    /// Whether the handler fails on the records, as opposed to not receiving them.
    pub(super) fn is_records(&self) -> bool {
        self.cause == "records"
    }

    /// Its approximate memory in bytes.
    pub(super) fn size(&self) -> usize {
        let texts = self.range.iter().flatten().chain(&self.root_error).chain([&self.cause]);
        size_of::<Self>() + texts.map(String::len).sum::<usize>()
    }
}

/// The outcome of a run's work on a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShardResult {
    pub(super) lane: LaneKey,
    pub(super) end: HoldingEnd,
    pub(super) records: u64,
    pub(super) lag_ms: Option<i64>,
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HoldingEnd {
    Released,
    Finished,
    Failed,
    /// The lease ran out or passed to another run.
    Lost,
    Died,
    /// The log ends first.
    Open,
}

/// The events of a line of ours, a summary, a metric or a record of Lambda's; `None` for anything else.
pub(super) fn events(entry: &Value) -> Option<Vec<LogEvent>> {
    let one = || line(entry).or_else(|| metric(entry)).map(|event| vec![event]);
    logged_summary(entry).or_else(one).or_else(|| summary(entry, None)).or_else(|| platform(entry))
}

/// A field of a line: flat as the function writes it, or where `tracing-subscriber`'s own JSON has it.
fn field<'a>(entry: &'a Value, name: &str) -> &'a Value {
    let spans = entry["spans"].as_array().into_iter().flatten().rev();
    let mut places = [entry, &entry["fields"]].into_iter().chain(spans);
    places.find_map(|place| place.get(name)).unwrap_or(&Value::Null)
}

fn line(entry: &Value) -> Option<LogEvent> {
    // A handler's lines have an invocation and a shard too, and may say anything.
    let is_ours = entry["target"].as_str()?.starts_with("leasehold::");
    // A saved line without `event` is recognised by its message.
    let name = field(entry, "event").as_str().or_else(|| field(entry, "message").as_str());
    let kind = match name.filter(|_| is_ours) {
        Some("lease_acquired" | "taken") => {
            let expired_ms = millis(field(entry, "expired_ms")).unwrap_or(0);
            EventKind::Taken {
                lane: lane(entry)?,
                expired_ms: (field(entry, "after_expiry") == true).then_some(expired_ms),
                lag_ms: millis(field(entry, "lag_ms")),
            }
        }
        Some("lease_ended" | "ended") => EventKind::Ended(result(entry, "lag_ms")?),
        Some("shard_blocked") => EventKind::Blocked(lane(entry)?, Box::new(blockage(entry)?)),
        Some("shard_unblocked") => EventKind::Unblocked(lane(entry)?),
        Some("stream_paused") => EventKind::Paused { stream: text(field(entry, "stream"))? },
        _ => EventKind::Alive,
    };
    Some(LogEvent { at: time(&entry["timestamp"])?, kind, run: text(field(entry, "invocation"))? })
}

fn blockage(entry: &Value) -> Option<BlockedInterval> {
    let sequence = |name| text(field(entry, name));
    let in_message = || field(entry, "error").as_str().map(root_error_in);
    let root_error = field(entry, "root_error").as_str().or_else(in_message);
    Some(BlockedInterval {
        since: time(field(entry, "since")).or_else(|| time(&entry["timestamp"]))?,
        cause: text(field(entry, "cause"))?,
        root_error: root_error.map(|error| cut(error, ONE_ERROR)),
        range: sequence("first").zip(sequence("last")).map(Into::into),
        records: field(entry, "records").as_u64(),
        batch_records: field(entry, "batch_records")
            .as_u64()
            .filter(|batch_records| *batch_records > 1),
    })
}

fn logged_summary(entry: &Value) -> Option<Vec<LogEvent>> {
    match field(entry, "summary") {
        Value::Null => None,
        Value::String(json) => {
            summary(&serde_json::from_str(json).ok()?, time(&entry["timestamp"]))
        }
        object => summary(object, time(&entry["timestamp"])),
    }
}

fn summary(entry: &Value, logged_at: Option<i64>) -> Option<Vec<LogEvent>> {
    let run = text(&entry["invocation"])?;
    let duration = millis(&entry["duration_ms"])?;
    let at = time(&entry["started_at"]).map(|at| at + duration).or(logged_at)?;
    let read = entry["shards"].as_array()?.iter().filter(|shard| !shard["from"].is_null());
    let shards = read.filter_map(|shard| result(shard, "behind_ms")).collect();
    let kind = EventKind::Over { reason: text(&entry["reason"])?, shards };
    Some(with_start(LogEvent { at, kind, run }, Some(duration)))
}

fn metric(entry: &Value) -> Option<LogEvent> {
    let stream = text(&entry["Stream"])?;
    let lag_ms = millis(&entry["LagMilliseconds"])?;
    // With `LEASEHOLD_MONITORING=lean` the line has no `_aws`.
    let at = time(&entry["_aws"]["Timestamp"]).or_else(|| time(&entry["Timestamp"]))?;
    Some(LogEvent { at, kind: EventKind::Lag { stream, lag_ms }, run: String::new() })
}

/// Lambda's own records in the JSON log format.
fn platform(entry: &Value) -> Option<Vec<LogEvent>> {
    let record = &entry["record"];
    let at = time(&entry["time"])?;
    let run = text(&record["requestId"])?;
    match entry["type"].as_str()? {
        "platform.start" => Some(vec![LogEvent { at, kind: EventKind::Began, run }]),
        "platform.report" | "platform.runtimeDone" if record["status"] != "success" => {
            let cause = text(&record["errorType"]).or_else(|| text(&record["status"]))?;
            let end = LogEvent { at, kind: EventKind::Aborted { cause }, run };
            Some(with_start(end, millis(&record["metrics"]["durationMs"])))
        }
        _ => None,
    }
}

/// Lambda's `REPORT` line in the text log format. It has a status only if the invocation did not succeed.
pub(super) fn text_report(line: &str, at: i64) -> Option<Vec<LogEvent>> {
    let after = |label| {
        let word = line.split_once(label)?.1.split_whitespace().next()?;
        Some(cut(word.trim_end_matches('"'), ONE_NAME))
    };
    let run = after("REPORT RequestId:")?;
    let cause = after("Error Type:").or_else(|| after("Status:"))?;
    let duration = after("Duration:").and_then(|ms| millis(&ms.parse().ok()?));
    Some(with_start(LogEvent { at, kind: EventKind::Aborted { cause }, run }, duration))
}

fn with_start(end: LogEvent, duration: Option<i64>) -> Vec<LogEvent> {
    let start =
        |ms: i64| LogEvent { at: end.at - ms, kind: EventKind::Began, run: end.run.clone() };
    duration.map(start).into_iter().chain([end]).collect()
}

fn result(entry: &Value, lag: &str) -> Option<ShardResult> {
    let end = match field(entry, "outcome").as_str()?.to_ascii_lowercase().as_str() {
        "finished" => HoldingEnd::Finished,
        "failed" => HoldingEnd::Failed,
        "lost" => HoldingEnd::Lost,
        _ => HoldingEnd::Released,
    };
    Some(ShardResult {
        lane: lane(entry)?,
        end,
        records: field(entry, "records").as_u64()?,
        lag_ms: millis(field(entry, lag)),
        error: text(field(entry, "error")),
    })
}

fn lane(entry: &Value) -> Option<LaneKey> {
    Some(LaneKey { stream: text(field(entry, "stream"))?, shard: text(field(entry, "shard"))? })
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(|text| cut(text, ONE_NAME))
}

fn millis(value: &Value) -> Option<i64> {
    value.as_f64().filter(|ms| (0.0..LONGEST).contains(ms)).map(|ms| ms as i64)
}

/// A time as a number of epoch milliseconds, or as [`written_time`] takes it.
pub(super) fn time(value: &Value) -> Option<i64> {
    value.as_i64().filter(|at| PLAUSIBLE.contains(at)).or_else(|| written_time(value.as_str()?))
}

/// Epoch milliseconds, any time with a zone that options accept, or the form of Logs Insights: `2026-01-31 08:00:00.000`, in UTC.
pub(super) fn written_time(text: &str) -> Option<i64> {
    let rfc =
        |text: &str| DateTime::from_str(text, Format::DateTimeWithOffset).ok()?.to_millis().ok();
    let without_zone = || rfc(&(text.replacen(' ', "T", 1) + "Z"));
    text.parse()
        .ok()
        .or_else(|| rfc(text))
        .or_else(without_zone)
        .or_else(|| text.parse().ok().map(crate::time::Timestamp::as_millis))
        .filter(|at| PLAUSIBLE.contains(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_a_space_and_a_zone() {
        let expected = written_time("2026-12-26T18:20:54Z");
        assert!(expected.is_some());
        for text in ["2026-12-26 18:20:54Z", "2026-12-26 19:20:54+01:00", "2026-12-26 18:20:54.000"]
        {
            assert_eq!(written_time(text), expected, "{text}");
        }
    }
}
