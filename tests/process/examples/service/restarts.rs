//! When the service's loop starts another run, and when it exits. Time is virtual.

#[path = "../../../../examples/service/runs.rs"]
mod runs;

use leasehold::{CancellationToken, Error, Summary};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::processes::secs;

/// A run's length in seconds, and its result.
type ScriptedRun = (u64, Result<Summary, Error>);

const NEVER: u64 = 3_600;

fn summary(reason: &str, records: u64) -> Summary {
    let summary = json!({
        "invocation": "run", "owner": "run/1", "reason": reason, "records": records, "shards": [],
        "duration_ms": 0, "bytes": 0, "filtered": 0, "filter_unreadable": 0, "failed_records": 0, "given_up": 0,
        "retries": 0, "handler_ms": 0, "lease_writes": 0, "lease_reads": 0, "throttled": 0, "gaps": 0,
        "malformed_replies": 0, "outside_hash_range": 0, "taken": 0, "lost": 0, "left": 0, "omitted": 0,
    });
    serde_json::from_value(summary).unwrap()
}

fn failure_of(summary: Summary) -> Result<Summary, Error> {
    Err(Error::Failed { failures: Vec::new(), summary: Box::new(summary) })
}

fn failed(records: u64) -> Result<Summary, Error> {
    failure_of(summary("failed", records))
}

fn finished() -> ScriptedRun {
    (0, Ok(summary("finished", 0)))
}

/// Plays exactly these runs, with a signal after `signal_at` seconds. Returns the loop's result, with the second at
/// which it ended.
async fn play(script: impl IntoIterator<Item = ScriptedRun>, signal_at: u64) -> Result<u64, u64> {
    let began = Instant::now();
    let stop = CancellationToken::new();
    let on_signal = stop.clone();
    tokio::spawn(async move {
        sleep(secs(signal_at)).await;
        on_signal.cancel();
    });
    let mut script = script.into_iter();
    let next_run = || {
        let (length, result) = script.next().expect("no further run starts");
        async move {
            sleep(secs(length)).await;
            result
        }
    };
    let result = runs::repeat(next_run, &stop).await;
    assert_eq!(script.count(), 0, "runs did not start");
    let ended = began.elapsed().as_secs();
    result.map(|()| ended).map_err(|_| ended)
}

#[seeded::test]
async fn after_one_record_every_failure_is_followed_by_a_run_in_10_s() {
    assert_eq!(play([(0, failed(1)), (0, failed(0)), finished()], NEVER).await, Ok(20));
    let paused = (0, Ok(summary("paused", 1)));
    assert_eq!(play([paused, (0, failed(0)), finished()], NEVER).await, Ok(15));
}

#[seeded::test]
async fn without_a_record_only_the_first_minutes_failure_ends_the_service() {
    assert_eq!(play([(59, failed(0))], NEVER).await, Err(59));
    assert_eq!(play([(60, failed(0)), (0, failed(0)), finished()], NEVER).await, Ok(80));
}

#[seeded::test]
async fn a_stuck_handler_ends_the_service() {
    let mut stuck = summary("paused", 1);
    stuck.stuck = true;
    for result in [failure_of(stuck.clone()), Ok(stuck)] {
        assert_eq!(play([(100, result)], NEVER).await, Err(100));
    }
}

#[seeded::test]
async fn an_error_without_a_run_is_not_retried() {
    let refused = (0, Err(Error::NothingToRead(Vec::new())));
    assert_eq!(play([(0, failed(1)), refused], NEVER).await, Err(10));
}

#[seeded::test]
async fn a_signal_ends_the_wait_and_a_failed_shutdown_is_reported() {
    assert_eq!(play([(0, failed(1))], 3).await, Ok(3));
    assert_eq!(play([(5, failed(1))], 3).await, Err(5));
}
