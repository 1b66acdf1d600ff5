//! Lanes only count a first crash, and search for a culprit from the second (§counted-ahead).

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

/// Where the record that crashes each process lies.
#[derive(Clone, Copy, Debug)]
enum Culprit {
    Next,
    Later,
    /// Every second record has one key, whose lane holds the checkpoint back for minutes.
    InFasterLane,
}

/// Returns the crashes until the `culprit`, and only it, is given up. Its call crashes after `delay` seconds.
async fn search(lanes: usize, batch_size: usize, culprit: Culprit, delay: u64) -> u32 {
    let scene = Scene::new(1);
    for n in 1..=240 {
        let is_hot = matches!(culprit, Culprit::InFasterLane) && n % 2 == 0;
        let key = if is_hot { "hot".to_owned() } else { n.to_string() };
        scene.stream.put(&scene.shard(0), &key, n.to_string()).unwrap();
    }
    scene.table.import(&scene.shard(0), "1").await;
    let (fatal, call) = match culprit {
        Culprit::Next => ("2", Duration::from_millis(100)),
        Culprit::Later => ("47", Duration::from_millis(100)),
        Culprit::InFasterLane => ("233", secs(2) * batch_size as u32),
    };

    let letters = Letters::default();
    let subscription = with_lanes(subscription(&letters), lanes)
        .batch_size(batch_size)
        .bisect_batch_on_error(batch_size > 1)
        .maximum_retry_attempts(0);
    let run = || Run::lasting(secs(900)).stop_when_caught_up(true);
    let given = (&letters, &subscription);
    let crashes = crash_until_given_up(&scene, given, fatal, [secs(delay), call], run, 40).await;
    assert_eq!(letters_in_order(&letters), [(fatal.to_owned(), GivenUp::RetryAttemptsExhausted)]);
    crashes
}

/// The bounds are those under "Exceptions" in the rules.
#[seeded::test]
async fn culprit_is_given_up_alone_within_the_stated_crashes() {
    for (batch_size, halvings) in [(1, 0), (8, 3)] {
        for (lanes, culprit, delay, bounds) in [
            (1, Culprit::Next, 0, 3..=8),
            (1, Culprit::Later, 0, 3..=8),
            (10, Culprit::Next, 0, 4..=9),
            (10, Culprit::Next, 70, 4..=9),
            (10, Culprit::Later, 0, 4..=9),
            (10, Culprit::Later, 70, 4..=10),
            (10, Culprit::InFasterLane, 0, 4..=10),
        ] {
            let crashes = search(lanes, batch_size, culprit, delay).await;
            let case = format!("{lanes} x {batch_size}, {culprit:?}, {delay} s: {crashes} crashes");
            println!("{case}");
            assert!(crashes >= *bounds.start() && crashes <= bounds.end() + 2 * halvings, "{case}");
        }
    }
}
