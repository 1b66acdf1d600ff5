//! A call that outlasts several renewals, or the time that a release can wait.

use leasehold::Discard;
use leasehold::handler::mark_done;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::*;

const RECORD: Duration = Duration::from_millis(50);

fn catching_up() -> Run {
    Run::lasting(secs(900)).stop_when_caught_up(true)
}

#[seeded::test]
async fn a_kill_repeats_only_the_records_since_the_last_renewal() {
    let scene = backlog(Keys::Distinct, 2_000);
    let started = Started::default();
    let broker = scene.broker().subscribe(subscription(1, 1_000), started.each(RECORD));
    timeout(millis(32_900), broker.run(catching_up())).await.unwrap_err();
    sleep(secs(11)).await;
    broker.run(catching_up()).await.unwrap();
    assert!((1..=61).contains(&started.repeats()), "{}", started.repeats());
    assert_eq!(started.len() - started.repeats(), 2_000);
}

async fn marking(batch: Batch) {
    for done in 1..=batch.len() {
        sleep(RECORD).await;
        mark_done(&batch, done);
    }
}

/// Both a renewal and the call's end pass the marked records to the watermark.
#[seeded::test]
async fn marks_of_any_handler_are_stored_and_never_stall_the_checkpoint() {
    for lanes in [1, 4] {
        let scene = backlog(Keys::Bursts(3), 4_000);
        let broker = scene.broker().subscribe(subscription(lanes, 1_000), marking);
        let meanwhile = async {
            sleep(secs(20)).await;
            checkpoint(&scene).await
        };
        let (summary, stored) = tokio::join!(broker.run(catching_up()), meanwhile);
        assert!((250 * lanes..=400 * lanes).contains(&stored), "{stored} in {lanes} lanes");
        assert_eq!((summary.unwrap().records, checkpoint(&scene).await), (4_000, 4_000));
    }
}

/// The stop is no failure, attempt or shortage of time, each of which the row would show.
async fn assert_clean_release(scene: &Scene, started: &Started) {
    assert_eq!(started.repeats(), 0);
    assert_eq!(scene.table.row(&scene.shard(0)).await.progress().attempts, None);
}

#[seeded::test]
async fn each_stops_between_records_at_a_deadline() {
    for (lanes, record) in [(1, RECORD), (10, RECORD), (1, secs(7)), (10, secs(7))] {
        let warnings = Warnings::listen();
        let scene = backlog(Keys::Hot, 20_000);
        let started = Started::default();
        let broker = scene.broker().subscribe(subscription(lanes, 1_000), started.each(record));
        for length in [70, 72, 74] {
            let before = started.len();
            let summary = broker.run(Run::lasting(secs(length))).await.unwrap();
            assert!(summary.shards.iter().all(|shard| shard.error.is_none()), "{summary:?}");
            assert_clean_release(&scene, &started).await;
            assert!(record * (started.len() - before) as u32 >= secs(length - 12));
        }
        warnings.assert_none();
    }
}

/// No batch of 1,000 has been timed by then, and a call that is declined so early would fail the run.
#[seeded::test]
async fn each_stops_between_records_at_a_pause_in_the_first_minute() {
    for lanes in [1, 10] {
        let scene = backlog(Keys::Distinct, 20_000);
        let started = Started::default();
        let broker = scene.broker().subscribe(subscription(lanes, 1_000), started.each(RECORD));
        for _ in 0..2 {
            assert!(pause_run(&scene, &broker, secs(10)).await <= secs(5));
            assert_clean_release(&scene, &started).await;
        }
    }
}

/// Its records would wait for another batching window at the next owner.
#[seeded::test]
async fn each_gets_three_seconds_for_a_flushed_batch() {
    for (records, handled) in [(40, 40), (500, 61)] {
        let scene = backlog(Keys::Distinct, records);
        let started = Started::default();
        let subscription = subscription(1, 1_000).batching_window(secs(300));
        let broker = scene.broker().subscribe(subscription, started.each(RECORD));
        pause_run(&scene, &broker, secs(10)).await;
        assert_eq!((started.len(), checkpoint(&scene).await), (handled, handled));
        assert_clean_release(&scene, &started).await;
    }
}

#[seeded::test]
async fn one_long_record_does_not_end_the_work_early() {
    let scene = backlog(Keys::Distinct, 100);
    let handler = each(|record: Record| {
        sleep(if record.sequence.to_string() == "2" { secs(700) } else { RECORD })
    });
    let broker = scene.broker().subscribe(subscription(1, 1_000), handler);
    assert_eq!(broker.run(catching_up()).await.unwrap().records, 100);
}

/// This wrapper drops the result, so an early return would count as done records that were never started.
#[seeded::test]
async fn a_handler_that_wraps_each_loses_no_record_at_a_release() {
    let scene = backlog(Keys::Distinct, 2_000);
    let started = Started::default();
    let inner = Arc::new(started.each(RECORD));
    let wrapper = move |batch: Batch| {
        let inner = inner.clone();
        async move { inner.handle(batch).await.map(drop) }
    };
    let broker = scene.broker().subscribe(subscription(1, 1_000), wrapper);
    pause_run(&scene, &broker, secs(10)).await;
    broker.run(Run::lasting(secs(30))).await.unwrap();
    broker.run(catching_up()).await.unwrap();
    assert_eq!(started.len() - started.repeats(), 2_000);
}

/// A second call of 50 s does not fit, but most of its steps do.
#[seeded::test]
async fn lanes_start_a_long_call_that_marks_its_progress() {
    let scene = backlog(Keys::Distinct, 10_000);
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(4, 1_000), marking);
    broker.run(Run::lasting(secs(90))).await.unwrap();
    assert!(checkpoint(&scene).await > 6_400, "{}", checkpoint(&scene).await);
}

/// §counted-ahead
#[seeded::test]
async fn a_record_that_crashes_the_process_is_given_up_alone() {
    for lanes in [1, 4] {
        let scene = backlog(Keys::Distinct, 1_000);
        let handled = Started::default();
        let crash = Arc::new(Notify::new());
        for _ in 0..20 {
            let (handled, crashing) = (handled.clone(), crash.clone());
            let handler = each(move |record: Record| {
                if record.sequence.to_string() == "650" {
                    crashing.notify_one();
                } else {
                    handled.add(&record);
                }
                sleep(RECORD)
            });
            let subscription =
                subscription(lanes, 1_000).maximum_retry_attempts(2).on_failure(Discard);
            let broker = scene.broker().subscribe(subscription, handler);
            tokio::select! {
                biased;
                () = crash.notified() => {}
                summary = broker.run(catching_up()) => drop(summary.unwrap()),
            }
            sleep(secs(11)).await;
        }
        assert_eq!(checkpoint(&scene).await, 1_000);
        assert_eq!(handled.len() - handled.repeats(), 999);
    }
}
