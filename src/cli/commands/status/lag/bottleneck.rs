//! What holds a shard back. Pure.
//!
//! A wrong diagnosis costs more than none, so each cause needs a figure that shows it.

use serde::Serialize;

use crate::cli::output::text::count;
use crate::engine::capacity::is_cpu_limited;
use crate::lease::pace::Pace;

/// From this share on, in percent, a key is hot: more lanes could add only a third to the speed.
const HOT_KEY: u64 = 75;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Bottleneck {
    Cpu,
    ThrottledHandler,
    FailingCalls,
    ThrottledReads,
    ReadQuota,
    Commits,
    HotKey,
    Handler,
    EarlierCall,
    BatchingWindow,
}

/// The bottleneck that the figures show, and its description with the figure.
pub(super) fn find(pace: &Pace) -> Option<(Bottleneck, String)> {
    // Reading overlaps with calls, so a lane that is behind waits for records only if reading is the slower of the two.
    let waits_for_reads = pace.waiting_percent >= 20;
    let records = count(pace.call_records as usize, "record");
    let call = format!("{} ms for {records}", pace.call_ms);

    Some(match *pace {
        // This comes first, because a lack of CPU lengthens every other wait.
        Pace { cpu_percent, .. } if is_cpu_limited(cpu_percent) => {
            (Bottleneck::Cpu, format!("the reader's CPU, which is {cpu_percent}% busy"))
        }
        Pace { rejected_percent: share @ 33.., .. } => (
            Bottleneck::ThrottledHandler,
            format!(
                "calls that are throttled or report an outage, which cost {share}% of the time"
            ),
        ),
        Pace { failing_percent: share @ 33.., .. } => (
            Bottleneck::FailingCalls,
            format!("calls that fail and are repeated, which cost {share}% of the time"),
        ),
        Pace { throttled_percent: share @ 20.., .. } if waits_for_reads => (
            Bottleneck::ThrottledReads,
            format!("the stream, which throttles {share}% of the reads"),
        ),
        Pace { paced_percent: share @ 50.., .. } if waits_for_reads => (
            Bottleneck::ReadQuota,
            format!("the shard's read quota, for which reads wait {share}% of the time"),
        ),
        _ if waits_for_reads => return None,
        Pace { commit_percent: share @ 40.., handler_percent, .. } if share > handler_percent => (
            Bottleneck::Commits,
            format!(
                "the commits of transactions, which take {share}% of the time, for {records} each"
            ),
        ),
        Pace { handler_percent: 40.., top_key_percent: share @ HOT_KEY.., lanes, .. } => {
            let whose = if lanes > 1 { "the slowest lane's" } else { "the" };
            let text = format!(
                "one hot key, which has about {share}% of {whose} records (the handler takes {call})"
            );
            (Bottleneck::HotKey, text)
        }
        Pace { handler_percent: share @ 40.., .. } => (
            Bottleneck::Handler,
            format!("the handler, which is busy {share}% of the time ({call})"),
        ),
        _ => return None,
    })
}

/// Says where the time goes, if no bottleneck stands out.
pub(super) fn describe_none(pace: &Pace) -> String {
    let Pace { handler_percent, waiting_percent, .. } = pace;
    let failures = pace.failing_percent.saturating_add(pace.rejected_percent);
    format!(
        "No bottleneck stands out: {handler_percent}% of the time goes to the handler, {failures}% to failures, and \
         {waiting_percent}% to waiting for reads"
    )
}
