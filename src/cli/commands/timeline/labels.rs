//! The words and numbers of the picture.

use super::event::{BlockedInterval, HoldingEnd};
use super::model::{Holding, LoggedRun, Period, RunEnd, Timeline, hand_overs, unread};
use crate::cli::output::text::{count, short_shard};
use crate::filter::is_undecided_error;
use crate::time::Timestamp;

const DAY: i64 = 86_400;
/// Round distances between the ticks of an axis, in seconds.
const STEPS: [i64; 17] =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];
const MAX_TICKS: i64 = 9;

/// Round times within `period`, and their labels.
pub(super) fn ticks(period: Period) -> impl Iterator<Item = (i64, String)> {
    let least = period.millis() / MAX_TICKS / 1000 + 1;
    let step = STEPS.into_iter().find(|step| *step >= least).unwrap_or((least / DAY + 1) * DAY);
    let times = (period.from / 1000 / step..=period.to / 1000 / step).map(move |n| n * step * 1000);
    times.filter(move |at| period.contains(*at)).map(move |at| {
        let DateAndTime { date, time } = date_and_time(at);
        match step {
            ..60 => (at, time),
            _ if at / 1000 % DAY == 0 => (at, date),
            _ => (at, time.chars().take(5).collect()),
        }
    })
}

struct DateAndTime {
    date: String,
    time: String,
}

fn date_and_time(at: i64) -> DateAndTime {
    let text = Timestamp::from_secs(at / 1000).to_string();
    let (date, time) = text.trim_end_matches('Z').split_once('T').unwrap_or_default();
    DateAndTime { date: date.to_owned(), time: time.to_owned() }
}

pub(super) fn period(period: Period) -> String {
    let DateAndTime { date, time: from } = date_and_time(period.from);
    let DateAndTime { date: last_date, time: to } = date_and_time(period.to);
    let to = if date == last_date { to } else { format!("{last_date} {to}") };
    format!("{date} {from} to {to} UTC ({})", duration(period.millis()))
}

pub(super) fn duration(millis: i64) -> String {
    let seconds = millis as f64 / 1000.0;
    match millis / 1000 {
        ..1 => format!("{millis} ms"),
        1..120 => format!("{seconds:.1} s"),
        120..7200 => format!("{:.1} min", seconds / 60.0),
        7200..172_800 => format!("{:.1} h", seconds / 3600.0),
        _ => format!("{:.1} days", seconds / DAY as f64),
    }
}

/// At most `max_chars` characters.
pub(super) fn shortened(text: &str, max_chars: usize) -> String {
    match text.chars().count() > max_chars {
        true => text.chars().take(max_chars - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

/// What a run is called, and the same for less room.
pub(super) fn names(index: usize) -> [String; 2] {
    [format!("run {}", index + 1), (index + 1).to_string()]
}

pub(super) fn run(index: usize, run: &LoggedRun) -> String {
    let end = match &run.end {
        RunEnd::Returned(reason) => format!("ended: {reason}"),
        RunEnd::Died(cause) => format!("died: {cause}"),
        RunEnd::Unknown => "its end is not in the log".to_owned(),
    };
    format!("{}, invocation {}, {}, {end}", names(index)[0], run.id, period(run.period))
}

pub(super) fn holding(shard: &str, held: &Holding) -> String {
    let end = match held.end {
        HoldingEnd::Released => "released",
        HoldingEnd::Finished => "read to its end",
        HoldingEnd::Failed => "failed",
        HoldingEnd::Lost => "lease lost",
        HoldingEnd::Died => "the run died",
        HoldingEnd::Open => "still held where the log ends",
    };
    let records =
        held.records.map(|n| format!(", {}", count(n as usize, "record"))).unwrap_or_default();
    let error = held.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    format!("{shard}, {}, {}{records}, {end}{error}", names(held.run)[0], period(held.period))
}

/// A word or two for a blocked bar.
pub(super) fn blocked_name(blockage: &BlockedInterval) -> String {
    match blockage.cause.as_str() {
        "records" => "blocked",
        "destination" => "destination fails",
        other => other,
    }
    .to_owned()
}

/// Lines that describe a blockage: its cause and start, its error, and its records.
pub(super) fn blockage(blockage: &BlockedInterval) -> Vec<String> {
    let cause = match blockage.cause.as_str() {
        "records" if blockage.root_error.as_deref().is_some_and(is_undecided_error) => {
            "the filter cannot read a record"
        }
        "records" => "the handler fails on these records",
        "throttled" => "the handler is throttled",
        "unreachable" => "the handler is unreachable",
        "destination" => "the on-failure destination fails",
        other => other,
    };
    let DateAndTime { date, time } = date_and_time(blockage.since);
    let waiting = blockage
        .batch_records
        .or(blockage.records)
        .map(|n| format!(" ({})", count(n as usize, "record")));
    let first = format!("blocked since {date} {time} UTC: {cause}{}", waiting.unwrap_or_default());
    let range = blockage.range.iter().flat_map(|[first, last]| match first == last {
        true if blockage.batch_records.is_some() => vec![format!("from {first}, in one lane")],
        true => vec![format!("record {first}")],
        false => vec![format!("from {first}"), format!("to {last}")],
    });
    [first].into_iter().chain(blockage.root_error.clone()).chain(range).collect()
}

/// The picture in one line.
pub(super) fn headline(Timeline { period, runs, lanes, .. }: &Timeline) -> String {
    let runs = runs.iter().filter(|run| run.period.meets(*period));
    let has_died =
        |run: &&LoggedRun| matches!(run.end, RunEnd::Died(_)) && period.contains(run.period.to);
    let all = runs.clone().count();
    let died = runs.filter(has_died).count();
    let mut text = format!("{} on {}.", count(all, "run"), count(lanes.len(), "shard"));
    let gaps = lanes.values().flat_map(|lane| hand_overs(lane));
    let mut gaps: Vec<_> = gaps.filter(|gap| period.contains(gap.to)).map(Period::millis).collect();
    gaps.sort_unstable();
    if let Some(median) = gaps.get(gaps.len() / 2) {
        text += &format!(" {}, median gap {}.", count(gaps.len(), "hand-over"), duration(*median));
    }
    if died > 0 {
        text += &format!(" {} died.", count(died, "run"));
    }
    let is_blocked = |lane: &&Vec<Holding>| {
        lane.iter().flat_map(Holding::blocked_periods).any(|(blocked, _)| blocked.meets(*period))
    };
    if let blocked @ 1.. = lanes.values().filter(is_blocked).count() {
        text += &format!(" {} blocked.", count(blocked, "shard"));
    }
    let gaps = lanes.values().flat_map(|lane| unread(lane, period.to));
    if let Some(longest) = gaps.filter(|gap| gap.meets(*period)).map(Period::millis).max() {
        text += &format!(" Longest time a shard was unread: {}.", duration(longest));
    }
    text
}

/// A shard in six characters: its number, or else the end of its id. The ids of DynamoDB shards all begin alike.
pub(super) fn shard(id: &str) -> String {
    let short = short_shard(id);
    match short.strip_prefix("shardId-") {
        Some(rest) => rest.chars().skip(rest.chars().count().saturating_sub(6)).collect(),
        None => shortened(&short, 6),
    }
}
