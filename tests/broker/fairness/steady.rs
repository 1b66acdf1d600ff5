//! Schedules over hours: how often shards are handed over, and how long they go unread.

use leasehold_testkit::sample::sized;
use leasehold_testkit::seed;

use super::analysis::part;
use super::scene::{Case, Plan, case};
use super::shipped::relay;

const HOUR: f64 = 3_600.0;

/// A run every `every` seconds, up to a second late, each lasting `lasting` seconds.
pub fn schedule(every: f64, lasting: f64, hours: f64, shards: usize) -> Case {
    let mut rng = fastrand::Rng::with_seed(seed::of_case(17));
    let ticks = (hours * HOUR / every) as u32;
    let runs =
        (0..ticks).map(|tick| Plan::new(f64::from(tick) * every + rng.f64(), lasting)).collect();
    Case { runs, horizon: hours * HOUR, ..case(shards, &[], 17) }
}

/// Checks that there is at most one hand-over per shard and run, and that 99 % take at most 300 ms.
fn check_balanced(name: &str, case: &Case) {
    let played = case.play();
    let (gaps, hand_overs) = (played.gaps(), played.hand_overs().len());
    let per_run = hand_overs as f64 / (case.shards * (case.runs.len() - 1)) as f64;
    let owner_changes = played.owner_changes();
    let back = played.outcome(case).reacquired;
    println!(
        "{name}, {} shards, {:.0} h: {hand_overs} hand-overs ({per_run:.2} per shard and run; a run \
         takes a shard {} time(s) at most), {} claims, unread p50 {:.2}, p99 {:.2}, max {:.2} s",
        case.shards,
        case.horizon / HOUR,
        played.most_acquisitions(),
        played.claims().len(),
        part(&gaps, 0.5),
        part(&gaps, 0.99),
        part(&gaps, 1.0)
    );
    assert!(gaps.len() > 20, "{owner_changes:?}");
    assert_eq!((played.most_acquisitions(), back), (1, 0), "{name}");
    assert!(per_run <= 1.0, "{name}: {per_run}");
    assert!(part(&gaps, 0.99) <= 0.3, "{name}: {gaps:?}");
    // No lease was acquired without a release.
    let taken_by_force =
        owner_changes.iter().filter(|p| p.from.is_some() && p.to.is_some()).count();
    assert_eq!(taken_by_force, 0, "{name}");
}

#[test]
fn runs_of_75_s_each_minute_hand_over_within_300_ms() {
    check_balanced("every minute, 75 s", &schedule(60.0, 75.0, sized(0.15, 2.0), 4));
}

#[test]
fn runs_of_115_s_each_minute_hand_over_within_300_ms() {
    check_balanced("every minute, 115 s", &schedule(60.0, 115.0, sized(0.15, 2.0), 4));
}

#[test]
fn runs_of_10_minutes_every_5_hand_over_within_300_ms() {
    check_balanced("every 5 minutes, 10 minutes", &schedule(300.0, 600.0, sized(0.6, 3.0), 4));
}

#[test]
fn relay_hands_over_once_per_run_within_300_ms() {
    let quarters = sized(2, 12);
    let case = relay(quarters as f64 / 4.0, 4);
    let played = case.play();
    let (gaps, hand_overs) = (played.gaps(), played.hand_overs());
    let since = |shard| {
        let mut at = 0.0;
        let of_shard = hand_overs.iter().filter(move |owner_change| owner_change.shard == shard);
        of_shard
            .map(move |owner_change| owner_change.at - std::mem::replace(&mut at, owner_change.at))
    };
    let shortest = (0..case.shards).flat_map(since).fold(f64::INFINITY, f64::min);
    println!(
        "relay, {} shards, {:.0} h: {} hand-overs, {shortest:.0} s apart at least; gap p50 {:.2}, \
         max {:.2} s",
        case.shards,
        case.horizon / HOUR,
        hand_overs.len(),
        part(&gaps, 0.5),
        part(&gaps, 1.0)
    );
    assert_eq!((played.claims().len(), played.most_acquisitions()), (0, 1));
    // A run spends part of its 15 minutes standing by.
    // Two standbys can split the shards (§one-successor). One then passes its part to the other, shortly before that
    // one ends too.
    let won_by = |owner: &Option<_>| hand_overs.iter().filter(|change| change.to == *owner).count();
    for shard in 0..case.shards {
        let owners: Vec<_> = hand_overs
            .iter()
            .filter(|change| change.shard == shard)
            .map(|change| &change.to)
            .collect();
        for (index, held_for) in since(shard).enumerate() {
            let follows_split = index >= 2 && won_by(owners[index - 2]) < case.shards;
            assert!(
                held_for >= 900.0 - case.relay.unwrap() || follows_split,
                "{shard}: {held_for}"
            );
        }
        assert!(owners.len() <= quarters + 4, "splits are rare: {owners:?}");
    }
    assert!(hand_overs.len() >= case.shards * (quarters - 1), "{}", hand_overs.len());
    assert!(part(&gaps, 1.0) <= 0.3, "{gaps:?}");
}

/// The lease expires within 10 s, and the next tick comes up to a minute after that.
#[test]
fn relay_resumes_a_killed_runs_shards_within_70_s() {
    let windows = sized(2, 20);
    let case = relay(0.3 * f64::from(windows), 2);
    let mut kills = Vec::new();
    let mut rng = fastrand::Rng::with_seed(seed::of_case(23));
    let played = case.play_while(async |stage| {
        for window in 0..windows {
            stage.at(1_000.0 * f64::from(window) + 100.0 + 800.0 * rng.f64()).await;
            if let Some(holder) = stage.holder(0) {
                // After a split between two standbys, another run has some shards (§one-successor).
                let is_held = |shard: &usize| stage.holder(*shard) == stage.holder(0);
                let held: Vec<_> = (0..case.shards).filter(is_held).collect();
                stage.kill(holder);
                kills.push((stage.now(), held));
            }
        }
    });
    let mut gaps: Vec<f64> = kills
        .iter()
        .flat_map(|(at, held)| held.iter().map(move |shard| (*shard, *at)))
        .map(|(shard, at)| played.read_after(shard, at).expect("it is read again") - at)
        .collect();
    gaps.sort_by(f64::total_cmp);
    println!(
        "relay, {} kills: read again after p50 {:.0}, max {:.1} s",
        kills.len(),
        part(&gaps, 0.5),
        part(&gaps, 1.0)
    );
    assert!(10 * kills.len() >= 9 * windows as usize && part(&gaps, 0.0) > 6.9, "{gaps:?}");
    assert!(part(&gaps, 1.0) <= 70.0, "{gaps:?}");
}
