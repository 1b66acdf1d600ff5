//! The decisions of a relay that scales out.

use super::*;
use crate::lease::load::OwnerLoad;

/// A shard's row, and the owner, CPU use and strain in its `owner_load`.
type Loaded = (Option<Row>, &'static str, u64, bool);

fn working(owner: &'static str, shards: usize, cpu_percent: u64, is_strained: bool) -> Vec<Loaded> {
    vec![(held(owner, 9.0, Some(500.0)), owner, cpu_percent, is_strained); shards]
}

fn released(owner: &'static str, shards: usize, cpu_percent: u64) -> Vec<Loaded> {
    vec![(Some(Row::default()), owner, cpu_percent, false); shards]
}

/// A relay of at most three runs, in which this one holds the first `mine` shards.
fn relay(mine: usize, shards: &[Vec<Loaded>]) -> World {
    let shards = [working(ME, mine, 0, false), shards.concat()].concat();
    let mut world = World::new(shards.iter().map(|shard| shard.0.clone()).collect());
    for ((_, state), (_, owner, cpu_percent, is_strained)) in world.states.iter_mut().zip(shards) {
        state.held_at = Some(NOW);
        let needed_percent = is_strained.then_some(200);
        state.load = Some(OwnerLoad { owner: owner.into(), cpu_percent, needed_percent });
    }
    world.states[..mine].iter_mut().for_each(|(_, state)| state.ownership = Ownership::Held);
    world.scale = Some(Scale { max_runs: 3, ..Scale::default() });
    World { relay: Some(secs(130.0)), stop_at: at(895.0), ..world }
}

fn scale(world: &mut World) -> &mut Scale {
    world.scale.as_mut().unwrap()
}

fn claimed_from(world: &World) -> String {
    let mut owners: Vec<_> =
        world.plan_at(NOW).claim.iter().map(|(_, owner)| owner.to_string()).collect();
    owners.sort();
    owners.concat()
}

/// §strain-recruits
#[test]
fn a_new_run_claims_an_equal_share_from_the_strained_runs_only() {
    assert_eq!(claimed_from(&relay(0, &[working("a", 8, 100, true)])), "aaaa");
    let both = [working("a", 4, 100, true), working("b", 5, 100, true)];
    assert_eq!(claimed_from(&relay(0, &both)), "abb");
    let skewed = [working("a", 2, 100, true), working("b", 7, 30, false)];
    assert_eq!(claimed_from(&relay(0, &skewed)), "a");
    assert_eq!(claimed_from(&relay(1, &both)), "", "it has work already");
}

/// §strain-recruits
#[test]
fn a_new_run_leaves_if_it_cannot_help_or_the_limit_is_reached() {
    let strained = |owner| working(owner, 3, 100, true);
    let relieved = [strained("a"), working("a", 1, 100, false)];
    for shards in [
        &[working("a", 8, 100, false)][..],
        &[working("a", 1, 100, true)],
        &relieved,
        &["a", "b", "c"].map(strained),
    ] {
        assert_eq!(relay(0, shards).plan_at(NOW).next, Step::Leave, "{shards:?}");
    }
    let mut world = relay(0, &[strained("a")]);
    scale(&mut world).runs_on_other_streams = ["b", "c"].map(OwnerId::from).into();
    assert_eq!(claimed_from(&world), "", "runs on other streams count");
}

#[test]
fn owners_give_the_last_place_to_the_same_newcomer() {
    let mut shards = working("b", 3, 100, true);
    shards[0].0.as_mut().unwrap().claim = Some(Claim { by: "x".into(), until: at(5.0) });
    let claimant = OwnerId::from("y");
    let grants =
        relay(3, &[shards]).decide_at(NOW, |situation| grants(situation, [&claimant].into_iter()));
    assert_eq!(grants, Grants { count: 2, recipients: Some(["b", "x"].map(OwnerId::from).into()) });
}

/// §one-run-again
#[test]
fn a_working_run_takes_what_another_releases_if_both_loads_fit() {
    let mut world = relay(1, &[released("a", 2, 40)]);
    scale(&mut world).cpu_percent = 55;
    assert_eq!(world.acquired_at(NOW), "12");
    scale(&mut world).cpu_percent = 56;
    assert_eq!([world.acquired_at(at(2.4)), world.acquired_at(at(2.5))], ["", "12"]);
    scale(&mut world).is_strained = true;
    assert_eq!(
        [world.acquired_at(at(129.0)), world.acquired_at(at(130.0))],
        ["", "12"],
        "none starves"
    );
}

#[test]
fn at_the_limit_working_runs_take_released_shards_and_standbys_do_not() {
    let others = [working("a", 1, 100, true), working("b", 1, 100, true), released("z", 1, 100)];
    let mut worker = relay(1, &others);
    scale(&mut worker).is_strained = true;
    assert_eq!(worker.acquired_at(NOW), "3");
    let standby = relay(0, &[working("c", 1, 100, true), others.concat()]);
    assert_eq!(standby.acquired_at(at(2.4)), "");
}

/// §one-successor
#[test]
fn a_standby_inherits_one_owners_shards() {
    let shards = [released("a", 2, 70), released("b", 2, 70)];
    assert_eq!(relay(0, &shards).acquired_at(NOW), "0");

    let mut winner = relay(1, &[released("a", 1, 70), released("b", 2, 70)]);
    scale(&mut winner).predecessors = ["a".into()].into();
    scale(&mut winner).cpu_percent = 70;
    assert_eq!(winner.acquired_at(NOW), "1");

    let won = vec![(held("winner", 9.0, Some(500.0)), "a", 70, false)];
    assert_eq!(relay(0, &[won, released("a", 1, 70), released("b", 2, 70)]).acquired_at(NOW), "2");
}

#[test]
fn a_standby_lets_a_working_run_with_room_go_first() {
    let world = relay(0, &[working("a", 1, 20, false), released("b", 2, 20)]);
    assert_eq!([world.acquired_at(at(0.9)), world.acquired_at(at(1.0))], ["", "1"]);
}

/// With an idle exit, a run that left the second group for later would be gone by then, at every tick.
#[test]
fn initially_free_shards_are_acquired_regardless_of_load() {
    let mut world = relay(1, &[released("a", 1, 100), released("b", 1, 100)]);
    world.states.iter_mut().for_each(|(_, state)| state.held_at = None);
    assert_eq!(world.acquired_at(NOW), "12");
}

#[test]
fn full_runs_do_not_keep_a_standby_from_taking_over() {
    let full = ["a", "b", "c"].map(|owner| working(owner, 2, 100, false)).concat();
    let heir = vec![(held("heir", 9.0, Some(500.0)), "z", 100, false); 2];
    let world = World { max_shards: Some(2), ..relay(0, &[full, heir, released("z", 1, 100)]) };
    assert_eq!(world.acquired_at(NOW), "8");
}

#[test]
fn a_standby_lets_an_owner_retry_its_own_shard() {
    let world = relay(0, &[working("a", 1, 60, false), released("a", 1, 60)]);
    assert_eq!(world.acquired_at(NOW), "");
}
