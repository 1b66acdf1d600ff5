//! What may be suggested to which reader, for made-up figures (§lag-is-diagnosed).

use std::time::Duration;

use serde_json::json;

use super::secs;
use crate::cli::commands::status::lag::bottleneck::Bottleneck;
use crate::cli::commands::status::lag::trend::Trend;
use crate::cli::commands::status::lag::{LagDiagnosis, LaggingShard};
use crate::cli::commands::status::reader::{DeployedSettings, Reader};
use crate::cli::commands::status::tests::held;
use crate::cli::operator::status::ShardStatus;
use crate::lease::pace::Pace;
use crate::time::Timestamp;

const NOW: Timestamp = Timestamp::from_secs(86_400);
const LAG: Duration = Duration::from_secs(600);

/// The figures of a handler that has half of the speed that it needs.
fn slow_handler() -> Pace {
    Pace {
        period_s: 120,
        speed_percent: [50, 50],
        handler_percent: 100,
        call_ms: 1_000,
        call_records: 100,
        largest_success: 100,
        top_key_percent: 5,
        cpu_percent: 10,
        memory_mb: 128,
        lanes: 1,
        batch_size: 100,
        ..Pace::default()
    }
}

fn reader() -> Reader {
    let handler_timeout = Some(secs(60));
    Reader { handler_timeout, allows_lanes: true, allows_fan_out: true, ..Reader::default() }
}

fn diagnose_shard(shard: &ShardStatus, lag: Duration, reader: &Reader) -> (LagDiagnosis, String) {
    let (diagnosis, lines) = LaggingShard { shard, lag }.diagnose(reader, secs(5), NOW);
    (diagnosis, lines.join("\n"))
}

fn diagnose(pace: Pace, reader: &Reader) -> (LagDiagnosis, String) {
    diagnose_shard(&ShardStatus { pace: Some(pace), ..held(0) }, LAG, reader)
}

fn parameters(pace: Pace, reader: &Reader) -> Vec<String> {
    diagnose(pace, reader).0.parameters
}

#[test]
fn each_command_follows_its_condition() {
    let (diagnosis, text) = diagnose(slow_handler(), &reader());
    let expected = "\
Shard 0 is falling further behind, by 30s a minute (measured over 2m00s)
In 1d23h, records expire unread
If the producer has only sent a burst, the lag will fall by itself once the reader has passed it
Bottleneck: the handler, which is busy 100% of the time (1000 ms for 100 records)
If order matters only within each key, and the handler's database has room, add lanes with \
`leasehold --function STACK set --wait ParallelizationFactor=4`
Or, if the handler needs about as long for a large batch as for a small one, as with one bulk write, enlarge the \
batches with \
`leasehold --function STACK set --wait BatchSize=400`
Or make the handler faster, or add shards, which helps only newer records
Without a stack, change LEASEHOLD_PARALLELIZATION_FACTOR or LEASEHOLD_BATCH_SIZE instead";
    assert_eq!(text, expected);

    let parameters = ["ParallelizationFactor=4", "BatchSize=400"];
    let expected =
        json!({ "trend": "falling_behind", "bottleneck": "handler", "parameters": parameters });
    assert_eq!(serde_json::to_value(diagnosis).unwrap(), expected);
}

#[test]
fn lanes_are_only_for_one_lane_with_known_keys() {
    let lanes = |pace, reader: &Reader| {
        parameters(pace, reader).into_iter().find(|it| it.starts_with("ParallelizationFactor"))
    };
    for count in 2..=10 {
        assert_eq!(lanes(Pace { lanes: count, ..slow_handler() }, &reader()), None);
    }
    assert_eq!(lanes(Pace { top_key_percent: 0, ..slow_handler() }, &reader()), None);
    assert_eq!(lanes(Pace { top_key_percent: 75, ..slow_handler() }, &reader()), None);
    assert_eq!(lanes(slow_handler(), &Reader { allows_lanes: false, ..reader() }), None);

    let few_keys = Pace { top_key_percent: 33, ..slow_handler() };
    assert_eq!(lanes(few_keys, &reader()).unwrap(), "ParallelizationFactor=10");
    let (_, text) = diagnose(slow_handler(), &Reader { has_other_streams: true, ..reader() });
    assert!(text.contains("no stream of this reader has KPL aggregates"), "{text}");
}

#[test]
fn larger_batch_needs_full_batches_and_half_of_the_timeout() {
    let size = |pace, timeout: Option<u64>| {
        let reader = Reader { handler_timeout: timeout.map(secs), ..Reader::default() };
        parameters(pace, &reader).concat()
    };
    assert_eq!(size(slow_handler(), Some(8)), "BatchSize=400");
    assert_eq!(size(slow_handler(), Some(7)), "BatchSize=300");
    assert_eq!(size(slow_handler(), Some(3)), "");
    assert_eq!(size(slow_handler(), None), "");
    assert_eq!(size(Pace { call_records: 80, ..slow_handler() }, Some(60)), "");
    assert_eq!(
        size(Pace { call_records: 99, largest_success: 99, ..slow_handler() }, Some(60)),
        ""
    );
}

#[test]
fn batch_size_below_the_default_is_never_raised() {
    for batch_size in [1, 10, 99] {
        let of_handler = Pace {
            batch_size,
            call_records: batch_size,
            largest_success: batch_size,
            ..slow_handler()
        };
        let of_hot_key = Pace { top_key_percent: 90, ..of_handler };
        let of_commits = Pace { commit_percent: 90, handler_percent: 10, ..of_handler };
        for pace in [of_handler, of_hot_key, of_commits] {
            let (diagnosis, text) = diagnose(pace, &reader());
            assert!(diagnosis.bottleneck.is_some() && !text.contains("BatchSize"), "{text}");
        }
    }
}

#[test]
fn unmeasured_shard_may_be_reading_empty_pages() {
    let (_, text) = diagnose_shard(&held(0), LAG, &reader());
    assert!(text.contains("empty pages") && text.contains("If LAG falls, wait"), "{text}");
}

#[test]
fn memory_at_most_doubles_however_slow_the_shard_is() {
    let of = |memory_mb| {
        let pace = Pace { speed_percent: [1, 1], cpu_percent: 100, memory_mb, ..slow_handler() };
        diagnose(pace, &reader())
    };
    for (memory_mb, suggested) in [(128, 256), (1_000, 2_000), (8_192, 10_240)] {
        let (diagnosis, text) = of(memory_mb);
        assert_eq!(diagnosis.parameters, [format!("MemorySize={suggested}")]);
        assert_eq!(
            text.contains("If several shards or lanes are busy"),
            suggested > 1_769,
            "{text}"
        );
    }
    let (diagnosis, text) = of(10_240);
    assert!(diagnosis.parameters.is_empty() && text.contains("Add runs: see "), "{text}");
}

#[test]
fn remedy_is_withheld_until_a_new_deployment_reads() {
    let deployed = Some(DeployedSettings { lanes: 4, batch_size: 100 });
    let (diagnosis, text) = diagnose(slow_handler(), &Reader { deployed, ..reader() });
    assert!(diagnosis.parameters.is_empty() && text.contains("Change nothing"), "{text}");
}

#[test]
fn remedy_is_only_for_a_shard_that_needs_over_half_an_hour() {
    // The lag is ten minutes.
    for (speed_percent, has_remedy) in
        [([134, 134], false), ([133, 133], true), ([110, 9_000], true)]
    {
        let (diagnosis, text) = diagnose(Pace { speed_percent, ..slow_handler() }, &reader());
        assert_eq!(diagnosis.trend, Some(Trend::CatchingUp));
        assert_eq!(diagnosis.parameters.is_empty(), !has_remedy, "{text}");
    }
}

#[test]
fn halves_that_disagree_claim_no_trend() {
    for speed_percent in [[50, 150], [150, 50], [96, 96], [105, 105]] {
        let (diagnosis, text) = diagnose(Pace { speed_percent, ..slow_handler() }, &reader());
        assert_eq!(diagnosis.trend, Some(Trend::Unclear));
        assert!(!text.contains("expire") && !text.contains("and needs about"), "{text}");
    }
}

#[test]
fn loss_is_predicted_for_the_earlier_of_the_age_limit_and_the_retention() {
    let text = |pace, age: u64| {
        let retention = Some(secs(7 * 86_400));
        diagnose(pace, &Reader { age_limit: Some(secs(age)), retention, ..reader() }).1
    };
    assert!(text(slow_handler(), 900).contains("In 10m00s, records reach the age limit"));
    assert!(text(slow_handler(), 7 * 86_400).contains("In 13d23h, records expire unread"));

    let at_limit = text(Pace { speed_percent: [100, 100], ..slow_handler() }, 600);
    assert!(at_limit.contains("near or past 10m00s, at which records reach the age limit"));
}

#[test]
fn streak_of_throttled_reads_does_not_outweigh_a_busy_handler() {
    for (seconds, pace, expected) in [
        (59, None, None),
        (60, None, Some(Bottleneck::ThrottledReads)),
        (600, Some(slow_handler()), Some(Bottleneck::Handler)),
    ] {
        let shard = ShardStatus { throttled_since: Some(NOW - secs(seconds)), pace, ..held(0) };
        assert_eq!(diagnose_shard(&shard, LAG, &reader()).0.bottleneck, expected);
    }
}

#[test]
fn short_window_is_not_blamed_for_a_longer_lag() {
    let reader = Reader { batching_window: secs(2), ..reader() };
    let (diagnosis, text) = diagnose_shard(&held(0), secs(25), &reader);
    assert_eq!(diagnosis.bottleneck, None);
    assert!(text.starts_with("Shard 0 is measured only from a lag of 32s"), "{text}");
}

/// Anybody who may write to the lease table can change the figures.
#[test]
fn absurd_figures_cause_no_panic() {
    use crate::lease::Value;
    use crate::lease::value::Stored;

    for figure in 0..19 {
        for (value, others) in [(0, 50), (u64::MAX, 50), (50, 0), (50, u64::MAX)] {
            let figures = (0..19).map(|index| if index == figure { value } else { others });
            let text = Vec::from_iter(figures.map(|it| it.to_string())).join(" ");
            let (diagnosis, _) = diagnose(Pace::load(&Value::Text(text)).unwrap(), &reader());
            assert!(diagnosis.trend.is_some());
        }
    }
}
