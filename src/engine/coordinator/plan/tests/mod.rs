//! Each rule of sharing that is decided here, by example.

mod denied;
mod scale_out;
mod take_over;

use super::*;
use crate::engine::timing::TAKE_OVER_PERIOD;
use crate::lease::{AtCheckpoint, Claim, ReleasePlan, Row, ShardFailure};

const NOW: Timestamp = Timestamp::from_secs(1_000);
const ME: &str = "me";

fn secs(secs: f64) -> Duration {
    Duration::from_secs_f64(secs)
}

/// A time some seconds from `NOW`, which may be negative.
fn at(from_now: f64) -> Timestamp {
    NOW.shifted((from_now * 1000.0) as i64)
}

/// A world of rows, as seen by one run that began at `NOW` and stops 60 s later.
struct World {
    me: OwnerId,
    states: Vec<(Arc<str>, ShardState)>,
    started: Timestamp,
    full_scan_at: Timestamp,
    stop_at: Timestamp,
    claim_activity_at: Timestamp,
    follows_full_scan: bool,
    relay: Option<Duration>,
    scale: Option<Scale>,
    other_streams: OtherStreams,
    max_shards: Option<usize>,
    catches_up: bool,
    denials: Denials,
}

impl World {
    fn new(rows: Vec<Option<Row>>) -> Self {
        let me = OwnerId::from(ME);
        let state = |(index, row): (usize, Option<Row>)| {
            let mut state = ShardState::default();
            state.observe(NOW, row, &me);
            (Arc::from(format!("{index}")), state)
        };
        let states = rows.into_iter().enumerate().map(state).collect();
        World {
            me,
            states,
            started: NOW,
            full_scan_at: NOW,
            stop_at: NOW + secs(60.0),
            claim_activity_at: NOW,
            follows_full_scan: true,
            relay: None,
            scale: None,
            other_streams: OtherStreams::default(),
            max_shards: None,
            catches_up: false,
            denials: Denials::default(),
        }
    }

    fn decide_at<T>(&self, now: Timestamp, decide: impl FnOnce(&Situation<'_>) -> T) -> T {
        let candidates: Vec<_> =
            self.states.iter().map(|(shard, state)| Candidate { shard, state }).collect();
        let sharing = match self.relay {
            None => Sharing::Balanced,
            Some(horizon) => Sharing::Relay(Relay {
                horizon,
                other_streams: self.other_streams,
                scale: self.scale.clone(),
            }),
        };
        decide(&Situation {
            now,
            me: &self.me,
            stop_at: Some(self.stop_at),
            waits_until: Some(self.stop_at),
            total: Some(secs(65.0)),
            max_shards: self.max_shards,
            sharing,
            waiting: Waiting::WhileWorthwhile,
            wants_share: !self.catches_up,
            history: History {
                started_at: self.started,
                full_scan_at: self.full_scan_at,
                follows_full_scan: self.follows_full_scan,
                claim_activity_at: self.claim_activity_at,
                owners_changed_at: self.started,
            },
            may_take_over: now < self.started + TAKE_OVER_PERIOD,
            succession: Succession::default(),
            denials: &self.denials,
            candidates: &candidates,
        })
    }

    fn plan_at(&self, now: Timestamp) -> Plan {
        self.decide_at(now, plan)
    }

    fn acquired_at(&self, now: Timestamp) -> String {
        self.plan_at(now).acquire.concat()
    }
}

fn held(by: &str, expiry: f64, releases_in: Option<f64>) -> Option<Row> {
    let owner = OwnerId::from(by);
    let at = releases_in.map(self::at);
    Some(Row {
        owner: Some(owner.clone()),
        expiry: Some(self::at(expiry)),
        release: Some(ReleasePlan { owner, at }),
        ..Row::default()
    })
}

fn foreign(expiry: f64) -> Option<Row> {
    let row = held("foreign", expiry, None);
    row.map(|row| Row { release: None, ..row })
}

/// The plan's next step: the seconds from `NOW` until the scan, and its rows.
fn next_scan_of(plan: &Plan) -> (f64, String) {
    match &plan.next {
        Step::Scan(at, ScanScope::All) => (at.since(NOW).as_secs_f64(), "all".to_owned()),
        Step::Scan(at, ScanScope::Rows(rows)) => (at.since(NOW).as_secs_f64(), rows.concat()),
        Step::Wait => (0.0, "wait".to_owned()),
        Step::Leave => (0.0, "leave".to_owned()),
    }
}

#[test]
fn a_lone_run_acquires_all_free_and_expired_leases() {
    let expired = held("gone", -1.0, Some(30.0));
    let world = World::new(vec![None, Some(Row::default()), expired, held(ME, 5.0, None)]);
    assert_eq!(world.acquired_at(NOW), "0123");
}

/// §taken-when-free
#[test]
fn a_lease_that_was_live_when_read_is_not_acquired() {
    let world = World::new(vec![held("other", 2.0, Some(40.0))]);
    assert_eq!(world.acquired_at(NOW), "");
    assert_eq!(world.acquired_at(NOW + secs(3.0)), "", "it may have been renewed since");
}

#[test]
fn a_run_takes_its_share_at_once_and_the_rest_after_half_a_second() {
    let rows = vec![held("other", 9.0, Some(50.0)), None, None, None];
    let world = World::new(rows);
    assert_eq!(world.acquired_at(NOW), "12", "⌈4/2⌉");
    assert_eq!(world.acquired_at(NOW + secs(0.6)), "123", "nobody else came");
}

#[test]
fn an_owner_near_its_end_has_no_share() {
    let world = World::new(vec![held("other", 9.0, Some(14.0)), None, None, None]);
    assert_eq!(world.acquired_at(NOW), "123");
}

#[test]
fn foreign_rows_are_left_out_of_the_shares() {
    let world = World::new(vec![foreign(9.0), foreign(9.0), None, None]);
    assert_eq!(world.acquired_at(NOW), "23", "n is 2, k is 1");
}

#[test]
fn a_free_row_with_a_live_claim_is_left_to_its_claimant() {
    let claim = |by: &str, from_now: f64| {
        let until = at(from_now);
        Some(Row { claim: Some(Claim { by: by.into(), until }), ..Row::default() })
    };
    let world = World::new(vec![claim("other", 5.0), claim(ME, 5.0), claim("other", -1.0)]);
    assert_eq!(world.acquired_at(NOW), "12");
}

/// §scan-before-answer
#[test]
fn shards_released_to_an_owner_count_towards_its_surplus() {
    let given = || {
        let claim = Some(Claim { by: ME.into(), until: at(5.0) });
        Some(Row { claim, ..Row::default() })
    };
    let mut world = World::new(vec![None, None, given(), given()]);
    for (_, state) in &mut world.states[..2] {
        state.ownership = Ownership::Held;
    }
    let claimant = OwnerId::from("claimant");
    assert_eq!(
        world.decide_at(NOW, |situation| grants(situation, [&claimant].into_iter()).count),
        2
    );
}

#[test]
fn a_run_at_its_shard_limit_stops_acquiring_and_scanning() {
    let mut world = World::new(vec![None, None, None]);
    world.max_shards = Some(2);
    let plan = world.plan_at(NOW);
    assert_eq!(plan.acquire.concat(), "01");
    assert_eq!(next_scan_of(&plan), (0.0, "wait".to_owned()));
}

/// §scan-schedule
#[test]
fn full_scans_slow_down_after_ten_seconds() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    assert_eq!(next_scan_of(&world.plan_at(NOW)), (1.0, "all".to_owned()));
    world.started = NOW - secs(10.0);
    world.claim_activity_at = NOW - secs(10.0);
    assert_eq!(
        next_scan_of(&world.plan_at(NOW)),
        (9.02, "0".to_owned()),
        "when its lease runs out"
    );
    world.states[0].1.observe(NOW, held("other", 90.0, None), &world.me);
    assert_eq!(next_scan_of(&world.plan_at(NOW)), (30.0, "all".to_owned()));
}

#[test]
fn an_announced_release_is_polled_until_the_row_changes() {
    let mut world = World::new(vec![held("other", 9.0, Some(5.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.claim_activity_at = NOW - secs(10.0);
    assert_eq!(next_scan_of(&world.plan_at(NOW)), (4.85, "0".to_owned()));
    let late = world.plan_at(NOW + secs(7.0));
    assert_eq!(next_scan_of(&late), (7.05, "0".to_owned()), "a last batch may run long");
}

#[test]
fn planning_again_hardly_postpones_the_poll_for_a_release() {
    let mut world = World::new(vec![held("other", 9.0, Some(0.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.claim_activity_at = NOW - secs(10.0);
    let polls =
        [0.0, 0.02, 0.08, 0.12].map(|time| next_scan_of(&world.plan_at(NOW + secs(time))).0);
    assert_eq!(polls, [0.15, 0.17, 0.2, 0.2]);
}

#[test]
fn an_idle_run_waits_only_for_a_release_it_can_use() {
    let waits = |rows, relay: Option<f64>| {
        let mut world = World::new(rows);
        world.relay = relay.map(secs);
        world.plan_at(NOW).next != Step::Leave
    };
    let ending_in = |from_now| vec![held("other", 9.0, Some(from_now))];
    assert!(waits(ending_in(40.0), None));
    assert!(!waits(ending_in(50.0), None), "10 s of use must be left");
    assert!(!waits(ending_in(40.0), Some(30.0)), "announced further ahead than the relay");
    assert!(waits(ending_in(29.0), Some(30.0)));
    assert!(!waits(vec![held("service", 9.0, None)], None), "an owner without an end");
    assert!(!waits(vec![], None));
}

#[test]
fn a_lease_that_announces_nothing_is_waited_for_once() {
    let mut world = World::new(vec![foreign(9.0)]);
    assert_ne!(world.plan_at(NOW).next, Step::Leave);
    let me = world.me.clone();
    world.states[0].1.observe(NOW + secs(9.0), foreign(18.0), &me);
    assert_eq!(world.plan_at(NOW + secs(9.0)).next, Step::Leave, "it was renewed");
}

#[test]
fn a_caught_up_shard_is_not_reacquired() {
    let mut world = World::new(vec![None]);
    world.states[0].1.defer(Eligibility::DoneForRun);
    let plan = world.plan_at(NOW);
    assert_eq!((plan.acquire.len(), plan.next), (0, Step::Leave));
}

#[test]
fn a_failed_acquisition_is_retried_after_its_backoff() {
    let mut world = World::new(vec![None]);
    world.states[0].1.defer(Eligibility::backoff(NOW + secs(2.0)));
    let plan = world.plan_at(NOW);
    assert_eq!((plan.acquire.len(), next_scan_of(&plan)), (0, (1.0, "all".to_owned())));
    assert_eq!(world.acquired_at(NOW + secs(2.0)), "0");
}

/// A free row whose last owner has failed, to be tried again in so many seconds.
fn failed(again_in: f64) -> Option<Row> {
    let value = ShardFailure { why: "no good".to_owned(), again_at: at(again_in) };
    Some(Row { failure: Some(AtCheckpoint { checkpoint: None, value }), ..Row::default() })
}

#[test]
fn another_runs_failed_shard_is_skipped_until_its_retry() {
    let mut world = World::new(vec![failed(40.0), None]);
    assert_eq!(world.acquired_at(NOW), "1");
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.claim_activity_at = NOW - secs(10.0);
    world.full_scan_at = NOW + secs(20.0);
    world.follows_full_scan = false;
    assert_eq!(next_scan_of(&world.plan_at(NOW + secs(20.0))), (40.0, "0".to_owned()));
    assert_eq!(world.acquired_at(NOW + secs(40.0)), "0");
}

/// A run that is at its shard limit does not scan, so its rows can be old.
#[test]
fn a_failure_in_a_stale_row_is_not_reported() {
    let mut state = ShardState::default();
    state.observe(NOW, failed(40.0), &ME.into());
    assert!(state.stored_failure(at(54.0)).is_some());
    assert_eq!(state.stored_failure(at(56.0)), None, "somebody has tried it since");
    state.observe(at(56.0), failed(40.0), &ME.into());
    assert!(state.stored_failure(at(56.0)).is_some(), "nobody has");
}

#[test]
fn only_the_balanced_run_that_failed_last_waits_for_a_retry() {
    let stays = |own: Option<f64>, relay: Option<f64>| {
        let mut world = World::new(vec![failed(40.0)]);
        world.states[0].1.defer(own.map(at).map_or(Eligibility::Ready, Eligibility::backoff));
        world.relay = relay.map(secs);
        world.plan_at(NOW).next != Step::Leave
    };
    assert!(!stays(None, None), "another run's");
    assert!(!stays(Some(10.0), None), "another run has tried it since");
    assert!(stays(Some(40.0), None));
    assert!(!stays(Some(40.0), Some(75.0)), "the next run tries it");
    let mut world = World::new(vec![failed(1.0)]);
    world.relay = Some(secs(75.0));
    assert_ne!(world.plan_at(NOW).next, Step::Leave, "it is due in a moment");
}

/// The run ends 60 s from now.
#[test]
fn an_idle_run_does_not_wait_for_a_retry_near_its_deadline() {
    for is_seen in [true, false] {
        let stays = |again_in: f64| {
            let mut world = World::new(vec![failed(again_in)]);
            let state = &mut world.states[0].1;
            state.defer(Eligibility::backoff(at(again_in)));
            if !is_seen {
                state.forget_row();
            }
            world.plan_at(NOW).next != Step::Leave
        };
        assert!(stays(49.0));
        assert!(!stays(50.0), "10 s of use must be left");
    }
}

/// Its claim would keep the shard from every run, itself included.
#[test]
fn a_shard_in_backoff_is_not_claimed() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)); 8]);
    for (_, state) in &mut world.states {
        state.defer(Eligibility::backoff(NOW + secs(20.0)));
    }
    assert_eq!(world.plan_at(NOW).claim, []);
    assert_eq!(world.plan_at(NOW + secs(20.0)).claim.len(), 1);
}

/// The owner of the shard with the lowest name is the successor, and acquires the other shards.
#[test]
fn in_a_relay_one_run_takes_everything() {
    let mut world = World::new(vec![None, None, None]);
    world.relay = Some(secs(75.0));
    assert_eq!(world.acquired_at(NOW), "0");
    world.states[0].1.ownership = Ownership::Held;
    assert_eq!(world.acquired_at(NOW), "12");
    world.states[0].1.ownership = Ownership::None;
    let me = world.me.clone();
    world.states[0].1.observe(NOW, held("other", 9.0, Some(800.0)), &me);
    assert_eq!(world.acquired_at(NOW), "");
    assert_eq!(world.acquired_at(NOW + secs(0.5)), "12", "the other does not want them");
}

/// §one-successor: the run that holds the first stream acquires the other streams too.
#[test]
fn in_a_relay_over_several_streams_one_run_takes_everything() {
    let mut world = World::new(vec![None, None]);
    world.relay = Some(secs(75.0));
    world.other_streams = OtherStreams { decides_successor: true, ..OtherStreams::default() };
    assert_eq!(world.acquired_at(NOW), "");
    assert_eq!(world.acquired_at(NOW + secs(0.5)), "01", "nobody wants them");
    world.other_streams.has_worker = true;
    assert_eq!(world.acquired_at(NOW), "01");
    let mut world =
        World { relay: world.relay, ..World::new(vec![held("other", 9.0, Some(800.0))]) };
    assert_eq!(world.plan_at(NOW).next, Step::Leave);
    world.other_streams.has_active_stream = true;
    assert_ne!(world.plan_at(NOW).next, Step::Leave, "it gets them when the other one ends");
}

/// Where a stream is spread over several runs, those at their shard limit do not count.
#[test]
fn a_standby_does_not_defer_to_a_full_run() {
    let mut world = World::new(vec![None, None, held("other", 9.0, Some(800.0))]);
    world.relay = Some(secs(75.0));
    assert_eq!(
        (world.acquired_at(NOW), world.plan_at(NOW).other_run_has_room),
        (String::new(), true)
    );
    world.max_shards = Some(1);
    assert_eq!(
        (world.acquired_at(NOW), world.plan_at(NOW).other_run_has_room),
        ("0".to_owned(), false)
    );
}

#[test]
fn a_shard_being_handed_over_counts_towards_the_limit() {
    let mut world = World::new(vec![None, None, None]);
    world.max_shards = Some(2);
    world.states[0].1.ownership = Ownership::HandingOver("other".into());
    assert_eq!(world.acquired_at(NOW), "1");
    world.states[1].1.ownership = Ownership::Held;
    assert_eq!(next_scan_of(&world.plan_at(NOW)), (0.0, "wait".to_owned()));
}

/// A run in its last call no longer counts, but its shards do, so no run has a shard to spare.
#[test]
fn a_run_below_its_share_scans_early_only_if_it_could_claim() {
    let rows =
        |n| [vec![held("ending", 90.0, Some(1.0)); 8], vec![held("other", 90.0, Some(50.0)); n]];
    for (others, expected) in [(3, 30.0), (4, 2.3)] {
        let mut world = World::new([vec![None; 2], rows(others).concat()].concat());
        for (_, state) in &mut world.states[..2] {
            state.ownership = Ownership::Held;
        }
        for (_, state) in &mut world.states[2..10] {
            state.defer(Eligibility::DoneForRun);
        }
        world.started = NOW - secs(10.0);
        world.claim_activity_at = NOW - secs(10.0);
        world.follows_full_scan = false;
        assert_eq!(next_scan_of(&world.plan_at(NOW + secs(2.0))), (expected, "all".to_owned()));
    }
}

/// The replies to claims come back before the scan that follows them. That scan must not be dropped, or
/// a run that claims 1, 2, 4, ... shards needs a second for each step.
#[test]
fn replanning_keeps_the_full_scan_that_follows_a_claim() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)); 8]);
    let plan = world.plan_at(NOW);
    assert_eq!((plan.claim.len(), next_scan_of(&plan)), (1, (0.2, "all".to_owned())));
    let claimed = |row: Option<Row>| {
        let claim = Some(Claim { by: ME.into(), until: at(10.0) });
        row.map(|row| Row { claim, ..row })
    };
    let me = world.me.clone();
    let asked = plan.claim[0].0.clone();
    world.claim_activity_at = NOW + secs(0.01);
    for (shard, state) in &mut world.states {
        if *shard == asked {
            state.observe(NOW + secs(0.01), claimed(held("other", 9.0, Some(50.0))), &me);
        }
    }
    world.follows_full_scan = false;
    assert_eq!(next_scan_of(&world.plan_at(NOW + secs(0.03))), (0.21, "all".to_owned()));
    // That scan shows nothing new to claim: the next one comes a second later.
    world.full_scan_at = NOW + secs(0.21);
    let next = next_scan_of(&world.plan_at(NOW + secs(0.23)));
    assert_eq!(next, (0.43, asked.to_string()), "the claimed row alone");
}

/// A run that only catches up exits within seconds, which is not worth a hand-over.
#[test]
fn a_run_that_only_catches_up_claims_nothing_and_waits_for_no_share() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)); 8]);
    assert_eq!(world.plan_at(NOW).claim.len(), 1);
    world.catches_up = true;
    let plan = world.plan_at(NOW + secs(1.0));
    assert_eq!(plan.claim, []);
}
