//! A call that hangs in a relay of short runs, none of which has it for long enough to count an attempt
//! (§hanging-calls).

use std::future::pending;

use leasehold::{CancellationToken, Handled};

use super::*;

/// How the first owner after the record's arrival ends.
#[derive(Clone, Copy, PartialEq)]
enum FirstEnd {
    Deadline,
    Signal,
    /// Its call is not started.
    Declined,
}

/// Plays three runs that hold the shard for about 130, 50 and 50 s. The record arrives late in the first. Returns their
/// errors, and the attempts in the row.
async fn relay(lanes: usize, first_end: FirstEnd) -> ([Option<String>; 3], u32) {
    let scene = Scene::new(1);
    let letters = Letters::default();
    let subscription = subscription(&letters)
        .maximum_retry_attempts(0)
        .parallelization_factor(NonZeroUsize::new(lanes).unwrap());
    let handler = move |batch: Batch| async move {
        if first_end == FirstEnd::Declined && batch.invocation() == "second" {
            return Handled::NotStarted;
        }
        if texts(&batch).contains(&"9".to_owned()) { pending().await } else { Handled::All }
    };
    let broker = scene.broker().subscribe(subscription, handler);
    let signal = CancellationToken::new();
    let run = async |name, start, lasting, stop: CancellationToken| {
        sleep(secs(start)).await;
        let run = Run::lasting(secs(lasting)).usually(secs(130)).relay(secs(130));
        broker.run(run.named(name).stopped_by(stop)).await.err().map(|error| error.to_string())
    };
    let outside = async {
        sleep(secs(100)).await;
        for text in 0..10 {
            scene.stream.put(&scene.shard(0), "key", text.to_string()).unwrap();
        }
        sleep(secs(65)).await;
        if first_end == FirstEnd::Signal {
            signal.cancel();
        }
    };
    let (first, second, third, ()) = tokio::join!(
        run("first", 0, 130, CancellationToken::new()),
        run("second", 50, 130, signal.clone()),
        run("third", 160, 60, CancellationToken::new()),
        outside
    );
    assert_eq!(letters.texts(), []);
    let attempts = scene.table.row(&scene.shard(0)).await.progress().attempts;
    ([first, second, third], attempts.unwrap_or_default().all())
}

#[seeded::test]
async fn the_second_run_that_cuts_a_call_off_fails_without_an_attempt() {
    for lanes in [1, 10] {
        let ([first, second, third], attempts) = relay(lanes, FirstEnd::Deadline).await;
        assert_eq!((first, second, attempts), (None, None, 0), "{lanes} lanes");
        assert!(third.unwrap().contains("did not finish 10 records from 1 to 10"), "{lanes} lanes");
    }
}

#[seeded::test]
async fn a_signal_and_an_unstarted_call_do_not_count() {
    for first_end in [FirstEnd::Signal, FirstEnd::Declined] {
        assert_eq!(relay(1, first_end).await, ([None, None, None], 0));
    }
}

#[seeded::test]
async fn a_slow_call_that_two_runs_start_just_before_their_deadlines_fails_neither() {
    let scene = Scene::new(1);
    let subscription = subscription(&Letters::default());
    let broker = scene.broker().subscribe(subscription, scene.notes.handler_after(secs(25)));
    let run = async |start, lasting| {
        sleep(secs(start)).await;
        let run = Run::lasting(secs(lasting)).usually(secs(130)).relay(secs(130));
        broker.run(run).await.unwrap().records
    };
    let late_record = async {
        sleep(secs(120)).await;
        scene.put(&scene.shard(0), ["late"]);
    };
    let records = tokio::join!(run(0, 130), run(20, 130), run(135, 35), run(160, 130), late_record);
    assert_eq!(records, (0, 0, 0, 1, ()));
}
