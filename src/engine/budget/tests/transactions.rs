//! Transactions whose replies wait for memory (§transactions-keep-moving). The simulation's never fill the budget.

use std::ops::Range;
use std::time::Duration;

use leasehold_testkit::{sample, seed};

use super::warnings::Warnings;
use super::workload::{Puts, STOP, SharedItem, Workload};
use super::{KIB, MIB};

const SECOND: Duration = Duration::from_secs(1);

/// The longest that a shard may go without a commit: a backoff of 2 s, and the turns of all other shards.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// The budget has room for three to five of the large replies' writes.
fn draw(case: u64) -> Workload {
    let mut random = fastrand::Rng::with_seed(seed::of_case(case));
    let large = random.usize(7..=9);
    let small = random.usize(6..=8);
    let mut puts = Vec::from_iter((0..large).map(|_| Puts::Text(random.usize(65 * KIB..80 * KIB))));
    puts.extend((0..small).map(|_| Puts::Text(random.usize(40 * KIB..63 * KIB))));
    random.shuffle(&mut puts);

    // In rotation, so that a small sample has every combination.
    let shared = [None, Some(SharedItem::Total), Some(SharedItem::Version)][case as usize % 3];
    let is_whole_table = case.is_multiple_of(2);
    let start = random.u32(2_000..4_000) * SECOND / 1_000;
    let length = random.u32(if case % 6 < 3 { 20..25 } else { 1..20 }) * SECOND;
    // Commits that do not wait for each other are slower, which keeps the test quick.
    let commit_ms = random.u64(if shared.is_some() { 50..100 } else { 600..1_200 });
    Workload {
        budget: random.usize(1_800 * KIB..2_400 * KIB),
        throttled: if is_whole_table { puts.len() } else { 1 },
        puts,
        records: 150,
        shared,
        call: Duration::from_millis(random.u64(5..50)),
        commit: Duration::from_millis(commit_ms),
        outage: start..start + length,
        hanging_retries: 0,
    }
}

/// The longest part of a `period` that has none of the `commits`.
fn longest_wait(commits: &[Duration], period: Range<Duration>) -> Duration {
    let within = commits.iter().copied().filter(|at| period.contains(at));
    let times = Vec::from_iter([period.start].into_iter().chain(within).chain([period.end]));
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
}

#[seeded::test]
async fn every_shard_commits_unless_it_is_throttled() {
    for case in sample::cases(60) {
        let workload = draw(case);
        let history = workload.run().await;
        let context = format!("case {case}: {workload:?}");
        assert!(history.has_reply_waited, "the budget was never full in {context}");
        for (shard, commits) in history.commits.iter().enumerate() {
            let is_throttled = shard < workload.throttled;
            let from = if is_throttled { workload.outage.end } else { Duration::ZERO };
            let wait = longest_wait(commits, from..STOP);
            assert!(wait < LONGEST_WAIT, "shard {shard} waited for {wait:?} in {context}");
        }
        assert!(history.most_lost_races <= 1, "a retry lost its turn in {context}");
    }
}

/// So many shards of ordinary batches are `throttled` for 25 s at 128 MB, beside two healthy ones.
fn ordinary(throttled: usize) -> Workload {
    Workload {
        budget: 57 * MIB,
        puts: vec![Puts::Ordinary; throttled + 2],
        records: 2,
        shared: None,
        call: SECOND / 10,
        commit: SECOND / 10,
        outage: Duration::ZERO..25 * SECOND,
        throttled,
        hanging_retries: 0,
    }
}

/// docs/internals/resources.md gives this number.
#[seeded::test]
async fn only_twenty_blocked_commits_stop_other_shards() {
    for (blocked, stops_others) in [(12, false), (19, false), (20, true)] {
        let warnings = Warnings::listen();
        let workload = ordinary(blocked);
        let history = workload.run().await;
        assert!(history.commits.iter().all(|commits| commits.len() == 2), "{history:?}");
        for healthy in &history.commits[blocked..] {
            assert_eq!(healthy[1] > 2 * SECOND, stops_others, "{blocked}: {healthy:?}");
        }
        assert_eq!(warnings.text().contains("blocked commits"), stops_others, "{blocked}");
    }
}

#[seeded::test]
async fn retries_that_hang_release_their_memory() {
    let workload = Workload {
        budget: 2 * MIB,
        puts: vec![Puts::Text(70 * KIB); 9],
        records: 3,
        shared: Some(SharedItem::Version),
        hanging_retries: 6,
        ..ordinary(0)
    };
    let history = workload.run().await;
    let is_done = |commits: &&Vec<Duration>| commits.get(2).is_some_and(|at| *at < LONGEST_WAIT);
    assert_eq!(history.commits.iter().filter(is_done).count(), 3, "{history:?}");
}

#[seeded::test]
async fn queued_replies_do_not_delay_the_end_of_a_run() {
    let warnings = Warnings::listen();
    let puts = vec![Puts::Text(70 * KIB); 24];
    let workload = Workload { budget: MIB, puts, records: 20, commit: SECOND, ..ordinary(0) };
    let history = workload.run().await;
    assert!(history.has_reply_waited && history.length <= STOP + 2 * SECOND, "{history:?}");
    assert!(!warnings.text().contains("records_will_repeat"), "{}", warnings.text());
}
