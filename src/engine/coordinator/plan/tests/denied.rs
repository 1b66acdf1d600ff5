//! Whom a run asks after a claim was denied, or granted.

use super::*;

/// What becomes of a claim on the first of eight shards of one owner, and four of another, when its row
/// shows this.
fn after_a_claim(shows: impl Fn(Row) -> Row) -> World {
    let rows = |by: &str, n: usize| vec![held(by, 90.0, Some(50.0)); n];
    let mut world = World::new([rows("fullest", 8), rows("next", 4)].concat());
    world.denials.asks("0".into(), "fullest".into());
    let row = shows(held("fullest", 90.0, Some(50.0)).unwrap());
    let me = world.me.clone();
    world.states[0].1.observe(NOW, Some(row), &me);
    judge(&mut world, NOW);
    world
}

fn judge(world: &mut World, now: Timestamp) {
    let World { denials, states, me, .. } = world;
    denials.judge(me, now, |shard| Some(&states.iter().find(|(id, _)| **id == *shard)?.1));
    let others = world.plan_at(now).others;
    world.denials.saw(&others);
}

fn asked(world: &World, now: Timestamp) -> String {
    let mut owners: Vec<_> =
        world.plan_at(now).claim.iter().map(|(_, owner)| owner.to_string()).collect();
    owners.dedup();
    owners.concat()
}

#[test]
fn a_denied_claimant_leaves_that_owner_alone_for_longer_each_time_and_asks_the_next_fullest() {
    let mut world = after_a_claim(|row| row);
    assert_eq!(asked(&world, NOW), "next");
    assert_eq!(asked(&world, NOW + secs(9.9)), "next");
    assert_eq!(asked(&world, NOW + secs(10.0)), "fullest");
    world.denials.asks("0".into(), "fullest".into());
    judge(&mut world, NOW + secs(10.0));
    assert_eq!(asked(&world, NOW + secs(29.0)), "next", "twice as long");
    assert_eq!(asked(&world, NOW + secs(30.0)), "fullest");
    judge(&mut world, NOW + secs(400.0));
    world.denials.asks("0".into(), "fullest".into());
    judge(&mut world, NOW + secs(400.0));
    assert!(world.denials.hold(&"fullest".into(), 8, NOW + secs(409.0)), "forgotten: 10 s again");
    assert!(!world.denials.hold(&"fullest".into(), 8, NOW + secs(410.0)));
}

/// It denied what it was asked for with what it had then.
#[test]
fn an_owner_that_has_got_more_since_it_denied_a_claim_is_asked_again() {
    let mut world = after_a_claim(|row| row);
    let me = world.me.clone();
    assert_eq!(asked(&world, NOW), "next");
    world.states[8].1.observe(NOW, held("fullest", 90.0, Some(50.0)), &me);
    assert_eq!(asked(&world, NOW), "fullest");
}

#[test]
fn an_owner_that_has_not_answered_or_that_gives_the_shard_is_no_denier() {
    let mine = Claim { by: ME.into(), until: at(9.0) };
    let claimed = |row| Row { claim: Some(mine.clone()), ..row };
    assert_eq!(asked(&after_a_claim(claimed), NOW), "fullest");
    let free = |row| Row { owner: None, expiry: None, claim: Some(mine.clone()), ..row };
    assert!(!after_a_claim(free).denials.hold(&"fullest".into(), 8, NOW));
    let anothers = |row| Row { owner: Some("next".into()), ..row };
    assert!(!after_a_claim(anothers).denials.hold(&"fullest".into(), 8, NOW));
    let late = |row| Row { claim: Some(Claim { by: ME.into(), until: at(-1.0) }), ..row };
    assert!(after_a_claim(late).denials.hold(&"fullest".into(), 8, NOW), "its time is over");
}

/// What a service gave away it may ask for again, one day.
#[test]
fn a_shard_that_was_given_away_is_not_claimed_back_for_five_minutes() {
    let mut world = World::new(vec![held("other", 900.0, None); 8]);
    world.stop_at = NOW + secs(3600.0);
    for (_, state) in &mut world.states {
        state.defer(Eligibility::HandedOver {
            until: NOW + crate::engine::timing::CLAIM_BACKOFF.max,
        });
    }
    assert_eq!(world.plan_at(NOW + secs(299.0)).claim, []);
    assert_eq!(world.plan_at(NOW + secs(300.0)).claim.len(), 1);
}
