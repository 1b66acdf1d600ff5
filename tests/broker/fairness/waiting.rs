//! Runs that find no free shard (§worth-the-wait).

use leasehold::Reason;
use leasehold_testkit::sample;

use super::scene::{Case, Plan, case};
use super::stream::shard_id;

#[test]
fn surplus_runs_on_one_shard_exit_at_once() {
    for seed in sample::cases(10) {
        let case = case(1, &[0.0, 0.1, 0.2], seed);
        let played = case.play();
        let outcome = played.outcome(&case);
        assert_eq!((outcome.moves, &outcome.shares[..]), (0, &[1][..]), "seed {seed}");
        assert_eq!(played.returned.len(), 2, "seed {seed}: {:?}", played.returned);
        for (at, reason) in played.returned.values() {
            assert_eq!(*reason, Reason::NothingToTake, "seed {seed}");
            assert!(*at < 1.5, "seed {seed}: it left at {at} s");
        }
    }
}

/// The first run releases its shard at 110 s, and the second waits for that. The third would have
/// too little time left after the second's release, and exits.
#[test]
fn run_waits_for_an_announced_release_it_can_use() {
    for seed in sample::cases(10) {
        let case = Case { horizon: 150.0, ..case(1, &[0.0, 60.0, 112.0], seed) };
        let played = case.play();
        let hand_overs = played.hand_overs();
        assert_eq!(hand_overs.len(), 1, "seed {seed}: {hand_overs:?}");
        assert!((110.0..111.5).contains(&hand_overs[0].at), "seed {seed}: {hand_overs:?}");
        assert!(played.gaps()[0] <= 0.3, "seed {seed}: {:?}", played.gaps());
        assert_eq!(played.returned.get(&0).map(|(_, reason)| *reason), Some(Reason::Deadline));
        assert!(!played.returned.contains_key(&1), "seed {seed}: the second run is still working");
    }
}

/// Another consumer holds the only shard and keeps renewing it.
#[test]
fn idle_run_waits_one_expiry_for_a_foreign_owner() {
    for relay in [None, Some(75.0)] {
        let case = Case { relay, ..case(1, &[1.5], 1) };
        let played = case.play_while(async |stage| {
            loop {
                stage.table.hold_as_stranger(&shard_id(0)).await;
                stage.at(stage.now() + 3.0).await;
            }
        });
        let (left, reason) = played.returned[&0];
        println!("an idle run waits {:.1} s for a foreign owner", left - 1.5);
        assert_eq!((reason, played.applied.len()), (Reason::NothingToTake, 0));
        assert!(left - 1.5 <= 10.5, "{left}");
    }
}

/// The foreign owner stops renewing.
#[test]
fn expired_foreign_lease_is_acquired() {
    let case = case(1, &[1.5], 1);
    let mut expiry = 0.0;
    let played = case.play_while(async |stage| {
        stage.table.hold_as_stranger(&shard_id(0)).await;
        expiry = stage.now() + 10.0;
    });
    let read = played.read_after(0, 0.0).expect("it is read");
    assert!((expiry..expiry + 0.5).contains(&read), "{read}");
}

/// With fewer shards than runs, the shard moves only when its owner ends.
#[test]
fn single_shard_is_handed_over_only_when_runs_end() {
    let runs = (0..8).map(|n| Plan::new(60.0 * f64::from(n), 115.0)).collect();
    let case = Case { runs, horizon: 480.0, ..case(1, &[], 3) };
    let played = case.play();
    let gaps = played.gaps();
    assert_eq!(played.most_acquisitions(), 1);
    assert!(gaps.iter().all(|gap| *gap <= 0.3), "{gaps:?}");
    let hand_overs = played.hand_overs().len();
    assert!((4..=7).contains(&hand_overs), "{hand_overs}");
}
