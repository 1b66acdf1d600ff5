//! Lanes only count a first crash, and search for a culprit from the second (§counted-ahead).

use std::collections::BTreeSet;

use leasehold::lease::Value;

use super::*;

const CALL: Duration = Duration::from_secs(5);

fn with_lanes(subscription: Subscription, lanes: usize) -> Subscription {
    subscription.parallelization_factor(NonZeroUsize::new(lanes).unwrap())
}

/// A shard whose checkpoint is at the record 1, with distinct keys up to the record `last`.
async fn backlog(last: u32) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 1..=last);
    scene.table.import(&scene.shard(0), "1").await;
    scene
}

/// A broker with ten lanes and calls of 5 s, which fail on the record `poison`. It notes each call's start.
fn ten_lanes(scene: &Scene, subscription: Subscription, poison: &'static str) -> Broker {
    let handler = leasehold::with(scene.notes.clone(), move |notes, batch| async move {
        notes.note(&batch);
        sleep(CALL).await;
        if texts(&batch) == [poison] { Err(HandlerError::new("poison")) } else { Ok(()) }
    });
    scene
        .broker()
        .read_ahead(1 << 30)
        .subscribe(with_lanes(subscription, 10).batch_size(1), handler)
}

/// Kills a run during its first calls, and returns their number.
async fn first_calls(scene: &Scene, broker: Broker) -> usize {
    scene.notes.take();
    killed_after(broker, CALL - secs(1)).await;
    scene.notes.take().len()
}

async fn stored_crashes(scene: &Scene) -> Option<Value> {
    let Some(Value::Map(mut lanes)) = scene.table.attribute(&scene.shard(0), "lanes").await else {
        panic!("the row has no positions");
    };
    lanes.remove("crashes")
}

#[seeded::test]
async fn all_lanes_go_on_after_one_crash_and_not_after_two() {
    let limited = subscription(&Letters::default()).maximum_retry_attempts(100);
    let bisecting = limited.clone().bisect_batch_on_error(true);
    for subscription in [limited, bisecting, Subscription::new(name())] {
        // In the second case, a failing record blocks the checkpoint when the run is killed.
        for poison in ["none", "2"] {
            let scene = backlog(1_000).await;
            let broker = || ten_lanes(&scene, subscription.clone(), poison);
            killed_after(broker(), secs(30)).await;
            assert_eq!(first_calls(&scene, broker()).await, 10, "{poison}");
            assert_eq!(first_calls(&scene, broker()).await, 1, "{poison}");
        }
    }
}

#[seeded::test]
async fn crash_is_forgotten_after_a_minute_of_progress() {
    let scene = backlog(1_000).await;
    let broker = || ten_lanes(&scene, Subscription::new(name()), "none");
    for lifetime in [30, 70] {
        killed_after(broker(), secs(lifetime)).await;
    }
    assert_eq!(first_calls(&scene, broker()).await, 10);
}

#[seeded::test]
async fn crash_stays_recent_across_hand_overs_until_the_checkpoint_moves() {
    let scene = backlog(200).await;
    let broker = |poison| ten_lanes(&scene, Subscription::new(name()), poison);
    killed_after(broker("2"), secs(10)).await;
    for _ in 0..2 {
        broker("2").run(Run::lasting(secs(100))).await.unwrap_err();
        assert_eq!(stored_crashes(&scene).await, Some(Value::Number(1)));
    }
    broker("none").run(Run::lasting(secs(20))).await.unwrap();
    assert_eq!(stored_crashes(&scene).await, None);
}

/// The record `fatal` crashes each process, `delay` seconds into its call. Returns the crashes until it is given up,
/// and all records that are.
async fn search(
    (lanes, batch_size): (usize, usize),
    fatal: &'static str,
    delay: u64,
) -> (u32, BTreeSet<String>) {
    let scene = backlog(400).await;
    let letters = Letters::default();
    let subscription = with_lanes(subscription(&letters), lanes)
        .batch_size(batch_size)
        .bisect_batch_on_error(batch_size > 1)
        .maximum_retry_attempts(0);
    let run = || Run::lasting(secs(900)).stop_when_caught_up(true);
    let takes = [secs(delay), Duration::from_millis(100)];
    let crashes =
        crash_until_given_up(&scene, (&letters, &subscription), fatal, takes, run, 40).await;
    (crashes, letters_in_order(&letters).into_iter().map(|(text, _)| text).collect())
}

/// The bounds are those under "Exceptions" in the rules.
#[seeded::test]
async fn culprit_is_given_up_alone_within_the_stated_crashes() {
    for (batch_size, halvings) in [(1, 0), (8, 3)] {
        for fatal in ["2", "47", "333"] {
            for (lanes, delay, added) in [(1, 0, 0), (10, 0, 1), (10, 5, 1), (10, 70, 2)] {
                let (crashes, given_up) = search((lanes, batch_size), fatal, delay).await;
                let case = format!("{lanes} x {batch_size}, record {fatal}, {delay} s: {crashes}");
                println!("{case}");
                assert_eq!(given_up, [fatal.to_owned()].into(), "{case}");
                assert!((3..=8 + 2 * halvings + added).contains(&crashes), "{case}");
            }
        }
    }
}
