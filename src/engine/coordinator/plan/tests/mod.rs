//! Each rule of sharing that is decided here, by example.

mod denied;
mod scale_out;
mod take_over;

use super::*;
use crate::engine::timing::TAKE_OVER_PERIOD;
use crate::lease::{Behind, Claim, ReleasePlan, Row, ShardFailure};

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
    looked: Timestamp,
    stop_at: Timestamp,
    moved: Timestamp,
    fresh: bool,
    relay: Option<Duration>,
    scale: Option<Scale>,
    elsewhere: Elsewhere,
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
        let stop_at = NOW + secs(60.0);
        let started = NOW;
        let looked = NOW;
        let moved = NOW;
        let fresh = true;
        let relay = None;
        let max_shards = None;
        let catches_up = false;
        let denials = Denials::default();
        World {
            me,
            states,
            started,
            looked,
            stop_at,
            moved,
            fresh,
            relay,
            scale: None,
            elsewhere: Elsewhere::default(),
            max_shards,
            catches_up,
            denials,
        }
    }

    fn decide_at<T>(&self, now: Timestamp, decide: impl FnOnce(&Situation<'_>) -> T) -> T {
        let candidates: Vec<_> =
            self.states.iter().map(|(shard, state)| Candidate { shard, state }).collect();
        decide(&Situation {
            now,
            me: &self.me,
            started: self.started,
            stop_at: Some(self.stop_at),
            total: Some(secs(65.0)),
            stays: false,
            recovers: false,
            relay: self.relay,
            scale: self.scale.clone(),
            elsewhere: self.elsewhere,
            max_shards: self.max_shards,
            looked: self.looked,
            fresh: self.fresh,
            moved: self.moved,
            same_since: self.started,
            catches_up: self.catches_up,
            is_starting: now < self.started + TAKE_OVER_PERIOD,
            succession: Succession::default(),
            denials: &self.denials,
            candidates: &candidates,
        })
    }

    fn plan_at(&self, now: Timestamp) -> Plan {
        self.decide_at(now, plan)
    }

    fn take_at(&self, now: Timestamp) -> String {
        self.plan_at(now).take.concat()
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

fn look(plan: &Plan) -> (f64, String) {
    match &plan.next {
        Step::Scan(at, ScanScope::All) => (at.since(NOW).as_secs_f64(), "all".to_owned()),
        Step::Scan(at, ScanScope::Rows(rows)) => (at.since(NOW).as_secs_f64(), rows.concat()),
        Step::Wait => (0.0, "wait".to_owned()),
        Step::Leave => (0.0, "leave".to_owned()),
    }
}

#[test]
fn alone_a_run_takes_everything_that_is_free_or_expired() {
    let expired = held("gone", -1.0, Some(30.0));
    let world = World::new(vec![None, Some(Row::default()), expired, held(ME, 5.0, None)]);
    assert_eq!(world.take_at(NOW), "0123");
}

/// §taken-when-free
#[test]
fn a_live_lease_is_never_taken_nor_on_a_look_made_before_its_expiry() {
    let world = World::new(vec![held("other", 2.0, Some(40.0))]);
    assert_eq!(world.take_at(NOW), "");
    assert_eq!(world.take_at(NOW + secs(3.0)), "", "it may have been renewed since");
}

#[test]
fn a_run_takes_its_share_at_once_and_the_rest_after_half_a_second() {
    let rows = vec![held("other", 9.0, Some(50.0)), None, None, None];
    let world = World::new(rows);
    assert_eq!(world.take_at(NOW), "12", "⌈4/2⌉");
    assert_eq!(world.take_at(NOW + secs(0.6)), "123", "nobody else came");
}

#[test]
fn an_owner_near_its_end_does_not_count() {
    let world = World::new(vec![held("other", 9.0, Some(14.0)), None, None, None]);
    assert_eq!(world.take_at(NOW), "123");
}

#[test]
fn foreign_rows_are_left_out_of_the_shares() {
    let world = World::new(vec![foreign(9.0), foreign(9.0), None, None]);
    assert_eq!(world.take_at(NOW), "23", "n is 2, k is 1");
}

#[test]
fn a_free_row_with_a_live_claim_is_left_to_its_claimant() {
    let claim = |by: &str, from_now: f64| {
        let until = at(from_now);
        Some(Row { claim: Some(Claim { by: by.into(), until }), ..Row::default() })
    };
    let world = World::new(vec![claim("other", 5.0), claim(ME, 5.0), claim("other", -1.0)]);
    assert_eq!(world.take_at(NOW), "12");
}

/// §scan-before-answer
#[test]
fn an_owner_grants_what_it_has_beyond_its_share_and_what_others_have_given_it_counts() {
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
fn max_shards_caps_and_a_full_run_does_not_look_at_rows() {
    let mut world = World::new(vec![None, None, None]);
    world.max_shards = Some(2);
    let plan = world.plan_at(NOW);
    assert_eq!(plan.take.concat(), "01");
    assert_eq!(look(&plan), (0.0, "wait".to_owned()));
}

/// §scan-schedule
#[test]
fn looks_at_all_rows_come_every_second_for_ten_and_then_every_thirty() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    assert_eq!(look(&world.plan_at(NOW)), (1.0, "all".to_owned()));
    world.started = NOW - secs(10.0);
    world.moved = NOW - secs(10.0);
    assert_eq!(look(&world.plan_at(NOW)), (9.02, "0".to_owned()), "when its lease runs out");
    world.states[0].1.observe(NOW, held("other", 90.0, None), &world.me);
    assert_eq!(look(&world.plan_at(NOW)), (30.0, "all".to_owned()));
}

#[test]
fn an_announced_release_is_looked_for_until_the_row_changes() {
    let mut world = World::new(vec![held("other", 9.0, Some(5.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.moved = NOW - secs(10.0);
    assert_eq!(look(&world.plan_at(NOW)), (4.85, "0".to_owned()));
    let late = world.plan_at(NOW + secs(7.0));
    assert_eq!(look(&late), (7.05, "0".to_owned()), "a last batch may run long");
}

#[test]
fn planning_again_hardly_postpones_the_poll_for_a_release() {
    let mut world = World::new(vec![held("other", 9.0, Some(0.0)), None]);
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.moved = NOW - secs(10.0);
    let polls = [0.0, 0.02, 0.08, 0.12].map(|time| look(&world.plan_at(NOW + secs(time))).0);
    assert_eq!(polls, [0.15, 0.17, 0.2, 0.2]);
}

#[test]
fn with_empty_hands_a_run_waits_for_a_release_it_can_use() {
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
fn a_shard_that_this_run_is_done_with_is_not_taken_again() {
    let mut world = World::new(vec![None]);
    world.states[0].1.defer(Eligibility::DoneForRun);
    let plan = world.plan_at(NOW);
    assert_eq!((plan.take.len(), plan.next), (0, Step::Leave));
}

#[test]
fn a_take_that_failed_is_tried_again_later() {
    let mut world = World::new(vec![None]);
    world.states[0].1.defer(Eligibility::backoff(NOW + secs(2.0)));
    let plan = world.plan_at(NOW);
    assert_eq!((plan.take.len(), look(&plan)), (0, (1.0, "all".to_owned())));
    assert_eq!(world.take_at(NOW + secs(2.0)), "0");
}

/// A free row whose last owner has failed, to be tried again in so many seconds.
fn failed(again_in: f64) -> Option<Row> {
    let value = ShardFailure { why: "no good".to_owned(), again_at: at(again_in) };
    Some(Row { failure: Some(Behind { checkpoint: None, value }), ..Row::default() })
}

#[test]
fn a_shard_that_another_run_has_failed_on_is_left_alone_until_it_is_due() {
    let mut world = World::new(vec![failed(40.0), None]);
    assert_eq!(world.take_at(NOW), "1");
    world.states[1].1.ownership = Ownership::Held;
    world.started = NOW - secs(10.0);
    world.moved = NOW - secs(10.0);
    world.looked = NOW + secs(20.0);
    world.fresh = false;
    assert_eq!(look(&world.plan_at(NOW + secs(20.0))), (40.0, "0".to_owned()));
    assert_eq!(world.take_at(NOW + secs(40.0)), "0");
}

/// A run that holds all it may looks at no row for as long as it lasts.
#[test]
fn a_failure_that_was_seen_long_ago_is_not_told() {
    let mut state = ShardState::default();
    state.observe(NOW, failed(40.0), &ME.into());
    assert!(state.stored_failure(at(54.0)).is_some());
    assert_eq!(state.stored_failure(at(56.0)), None, "somebody has tried it since");
    state.observe(at(56.0), failed(40.0), &ME.into());
    assert!(state.stored_failure(at(56.0)).is_some(), "nobody has");
}

#[test]
fn nobody_but_the_run_that_has_failed_last_stays_for_a_shard_and_in_a_relay_nobody_does() {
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
fn a_run_with_empty_hands_waits_for_no_try_that_it_has_no_time_left_for() {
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

/// Its claim would keep the shard from everybody, itself included.
#[test]
fn nobody_asks_for_a_shard_that_it_would_not_take_yet() {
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
    assert_eq!(world.take_at(NOW), "0");
    world.states[0].1.ownership = Ownership::Held;
    assert_eq!(world.take_at(NOW), "12");
    world.states[0].1.ownership = Ownership::None;
    let me = world.me.clone();
    world.states[0].1.observe(NOW, held("other", 9.0, Some(800.0)), &me);
    assert_eq!(world.take_at(NOW), "");
    assert_eq!(world.take_at(NOW + secs(0.5)), "12", "the other does not want them");
}

/// §one-successor: the run that holds the first stream acquires the other streams too.
#[test]
fn in_a_relay_over_several_streams_one_run_takes_everything() {
    let mut world = World::new(vec![None, None]);
    world.relay = Some(secs(75.0));
    world.elsewhere = Elsewhere { decides: true, ..Elsewhere::default() };
    assert_eq!(world.take_at(NOW), "");
    assert_eq!(world.take_at(NOW + secs(0.5)), "01", "nobody wants them");
    world.elsewhere.works = true;
    assert_eq!(world.take_at(NOW), "01");
    let mut world =
        World { relay: world.relay, ..World::new(vec![held("other", 9.0, Some(800.0))]) };
    assert_eq!(world.plan_at(NOW).next, Step::Leave);
    world.elsewhere.stays = true;
    assert_ne!(world.plan_at(NOW).next, Step::Leave, "it gets them when the other one ends");
}

/// Where a stream is spread over several runs, those that hold all they may do not count.
#[test]
fn in_a_relay_the_next_run_takes_over_at_once_beside_one_that_is_full() {
    let mut world = World::new(vec![None, None, held("other", 9.0, Some(800.0))]);
    world.relay = Some(secs(75.0));
    assert_eq!((world.take_at(NOW), world.plan_at(NOW).is_others), (String::new(), true));
    world.max_shards = Some(1);
    assert_eq!((world.take_at(NOW), world.plan_at(NOW).is_others), ("0".to_owned(), false));
}

#[test]
fn a_shard_that_is_being_given_counts_for_the_most_that_a_run_may_hold() {
    let mut world = World::new(vec![None, None, None]);
    world.max_shards = Some(2);
    world.states[0].1.ownership = Ownership::HandingOver("other".into());
    assert_eq!(world.take_at(NOW), "1");
    world.states[1].1.ownership = Ownership::Held;
    assert_eq!(look(&world.plan_at(NOW)), (0.0, "wait".to_owned()));
}

/// A run in its last call no longer counts, but its shards do, so no run has a shard to spare.
#[test]
fn a_run_that_is_short_looks_at_all_rows_only_where_it_could_claim_then() {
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
        world.moved = NOW - secs(10.0);
        world.fresh = false;
        assert_eq!(look(&world.plan_at(NOW + secs(2.0))), (expected, "all".to_owned()));
    }
}

/// The replies to claims come back before the look that is due behind them: it must not be forgotten, or
/// a run that claims 1, 2, 4, ... shards needs a second for each step.
#[test]
fn all_rows_are_looked_at_again_200_ms_after_a_claim_whatever_comes_back_meanwhile() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)); 8]);
    let plan = world.plan_at(NOW);
    assert_eq!((plan.claim.len(), look(&plan)), (1, (0.2, "all".to_owned())));
    let claimed = |row: Option<Row>| {
        let claim = Some(Claim { by: ME.into(), until: at(10.0) });
        row.map(|row| Row { claim, ..row })
    };
    let me = world.me.clone();
    let asked = plan.claim[0].0.clone();
    world.moved = NOW + secs(0.01);
    for (shard, state) in &mut world.states {
        if *shard == asked {
            state.observe(NOW + secs(0.01), claimed(held("other", 9.0, Some(50.0))), &me);
        }
    }
    world.fresh = false;
    assert_eq!(look(&world.plan_at(NOW + secs(0.03))), (0.21, "all".to_owned()));
    // That look shows nothing new to claim: the next one comes a second later.
    world.looked = NOW + secs(0.21);
    let next = look(&world.plan_at(NOW + secs(0.23)));
    assert_eq!(next, (0.43, asked.to_string()), "the claimed row alone");
}

/// A run that only catches up is gone in seconds: what another run reads is not handed over for that.
#[test]
fn a_run_that_only_catches_up_claims_nothing_and_waits_for_no_share() {
    let mut world = World::new(vec![held("other", 9.0, Some(50.0)); 8]);
    assert_eq!(world.plan_at(NOW).claim.len(), 1);
    world.catches_up = true;
    let plan = world.plan_at(NOW + secs(1.0));
    assert_eq!(plan.claim, []);
}
