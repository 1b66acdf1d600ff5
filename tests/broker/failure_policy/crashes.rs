//! Records that crash the process that handles them (§counted-ahead).

use leasehold::lease::{AtCheckpoint, Attempts};

use super::*;

#[seeded::test]
async fn crashing_record_is_counted_and_given_up() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=20);
    let reached = Arc::new(Mutex::new(0));
    let dead = Arc::new(tokio::sync::Notify::new());
    let mut processes = 0;
    while scene.table.checkpoint(&shard).await.as_deref() != Some("20") {
        let (notes, reached, dying) = (scene.notes.clone(), reached.clone(), dead.clone());
        let handler = move |batch: Batch| {
            let (notes, reached, dying) = (notes.clone(), reached.clone(), dying.clone());
            async move {
                if texts(&batch).contains(&"13".to_owned()) {
                    *reached.lock().unwrap() += 1;
                    dying.notify_one();
                    std::future::pending::<()>().await;
                }
                notes.note(&batch);
            }
        };
        let subscription =
            subscription(&letters).bisect_batch_on_error(true).maximum_retry_attempts(2);
        let broker = scene.broker().subscribe(subscription, handler);
        tokio::select! {
            biased;
            ended = broker.run(scene.once()) => drop(ended),
            () = dead.notified() => {}
        }
        drop(broker);
        sleep(secs(11)).await;
        processes += 1;
        assert!(processes < 20, "{:?}", scene.table.row(&shard).await);
    }
    assert_eq!(letters.texts()[0].0, ["13"], "only that record");
    let expected: Vec<_> = (1..=20).filter(|n| *n != 13).map(|n| n.to_string()).collect();
    let mut handled = scene.notes.of(&shard);
    handled.dedup();
    assert_eq!(handled, expected);
    // Five bisections of 20, each of which may reach the record once uncounted, and three attempts.
    assert!(*reached.lock().unwrap() <= 13, "{reached:?}");
}

/// Starts runs until something is given up. Each hangs on the record `fatal` and is killed after
/// 2.5 s, before its first renewal could store any progress.
async fn kill_until_given_up(
    scene: &Scene,
    letters: &Letters,
    subscription: &Subscription,
    fatal: &'static str,
) {
    let mut crashes = 0;
    while letters.put.lock().unwrap().is_empty() {
        let handler = move |batch: Batch| async move {
            if texts(&batch).contains(&fatal.to_owned()) {
                std::future::pending::<()>().await;
            }
        };
        let broker = scene.broker().subscribe(subscription.clone(), handler);
        killed_after(broker, Duration::from_millis(2_500)).await;
        crashes += 1;
        assert!(crashes < 40, "{:?}", scene.table.row(&scene.shard(0)).await);
    }
}

/// The record is thousands of records after the checkpoint, and each crash narrows the search.
#[seeded::test]
async fn crashing_record_is_found_far_after_the_checkpoint() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), 1..=3_000);
    let subscription = subscription(&letters).batch_size(10).maximum_retry_attempts(0);
    let bisecting = subscription.bisect_batch_on_error(true);
    kill_until_given_up(&scene, &letters, &bisecting, "2345").await;
    assert_eq!(letters.texts()[0].0, ["2345"], "only that record");
}

#[seeded::test]
async fn without_retries_only_the_crashing_batch_is_given_up() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), 1..=3_000);
    let subscription = subscription(&letters).batch_size(10).maximum_retry_attempts(0);
    kill_until_given_up(&scene, &letters, &subscription, "2345").await;
    let given_up = letters_in_order(&letters);
    assert!(
        given_up.len() <= 10 && given_up.iter().any(|(text, _)| text == "2345"),
        "{given_up:?}"
    );
}

#[seeded::test]
async fn with_lanes_only_the_crashing_record_is_given_up() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), 1..=40);
    let subscription = subscription(&letters)
        .batch_size(1)
        .parallelization_factor(NonZeroUsize::new(4).unwrap())
        .maximum_retry_attempts(2);
    let given = (&letters, &subscription);
    crash_until_given_up(&scene, given, "13", [secs(0); 2], || scene.once(), 10).await;
    assert_eq!(letters.texts(), [(vec!["13".to_owned()], 3, GivenUp::RetryAttemptsExhausted)]);
}

/// The acquisition's reply is lost, so the run then finds itself as the row's owner.
#[seeded::test]
async fn takeover_with_a_lost_reply_still_counts_the_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, ["deadly"]);
    scene.table.hold_as_stranger(&shard).await;
    // The other owner's lease expires.
    sleep(secs(11)).await;
    let takes = AtomicUsize::new(0);
    scene.table.fail(move |_, change| {
        let is_acquisition = matches!(change.owner, Edit::Set(_));
        let is_first = is_acquisition && takes.fetch_add(1, Ordering::SeqCst) == 0;
        if is_first { WriteFault::LoseReply(Duration::from_millis(50)) } else { WriteFault::Pass }
    });
    let handler = |_: Batch| std::future::pending::<()>();
    let broker =
        scene.broker().subscribe(subscription(&letters).maximum_retry_attempts(2), handler);
    killed_after(broker, secs(5)).await;
    let attempts = scene.table.row(&shard).await.progress().attempts;
    assert_eq!(
        attempts.map(|attempts| attempts.unended),
        Some(1),
        "the call is recorded before it starts"
    );
}

/// One shard's record crashes the process while the other shards' healthy batches are in progress.
/// They all start together, so none would ever finish. In the last case the record is not in the
/// first batch.
#[seeded::test]
async fn crash_does_not_give_up_other_shards_batches() {
    for (retries, fatal, half) in [(0, "3-0", 50), (2, "3-0", 50), (0, "3-12", 1_000)] {
        let half = Duration::from_millis(half);
        let scene = Scene::new(8);
        let letters = Letters::default();
        for shard in 0..8 {
            scene.put(&scene.shard(shard), (0..20).map(|n| format!("{shard}-{n}")));
        }
        let subscription = subscription(&letters).batch_size(5).maximum_retry_attempts(retries);
        let given = (&letters, &subscription);
        crash_until_given_up(&scene, given, fatal, [half; 2], || scene.once(), 10).await;
        let given_up = letters_in_order(&letters);
        assert!(given_up.iter().all(|(text, _)| text.starts_with("3-")), "{given_up:?}");
    }
}

/// The bad record crashes the process at once, while healthy batches take minutes.
#[seeded::test]
async fn slow_batches_are_not_blamed_for_a_concurrent_crash() {
    let scene = Scene::new(8);
    let letters = Letters::default();
    for shard in 0..8 {
        scene.put(&scene.shard(shard), (0..3).map(|n| format!("{shard}-{n}")));
    }
    let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(0);
    let (given, takes) = ((&letters, &subscription), [secs(0), secs(250)]);
    let run = || Run::lasting(secs(900));
    crash_until_given_up(&scene, given, "3-0", takes, run, 10).await;
    let exhausted = (vec!["3-0".to_owned()], 2, GivenUp::RetryAttemptsExhausted);
    assert_eq!(letters.texts(), [exhausted]);
}

/// The other shards stop waiting for the slow suspect, and one of them crashes the process.
#[seeded::test]
async fn suspect_call_is_uncounted_once_other_shards_start() {
    let scene = Scene::new(2);
    let (slow, other) = (scene.shard(0), scene.shard(1));
    scene.put(&slow, ["slow"]);
    let value = Attempts { unended: 1, size: Some(1), ..Attempts::default() };
    let attempts = Edit::Set(AtCheckpoint { checkpoint: None, value });
    // The shard started at its beginning.
    let since = Edit::Set(leasehold::time::Timestamp::default());
    scene.table.edit(&slow, Change { attempts, since, ..Change::default() }).await;
    let dead = Arc::new(tokio::sync::Notify::new());
    let dying = dead.clone();
    let handler = move |batch: Batch| {
        if texts(&batch) == ["deadly"] {
            dying.notify_one();
        }
        std::future::pending::<()>()
    };
    let subscription = subscription(&Letters::default()).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, handler);
    let began = tokio::time::Instant::now();
    let later = async {
        sleep(secs(1)).await;
        scene.put(&other, ["deadly"]);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = later => unreachable!("it never completes"),
        ended = broker.run(Run::lasting(secs(900))) => panic!("{ended:?}"),
        () = dead.notified() => assert!(began.elapsed() > secs(300), "the slow one goes first"),
    }
    let expected = Attempts { unended: 0, ..value };
    assert_eq!(scene.table.row(&slow).await.progress().attempts, Some(expected));
}

/// The lease table fails repeatedly during a call that follows a take-over. The run survives, so it
/// knows that the call did not crash it.
#[seeded::test]
async fn reacquiring_a_lost_lease_does_not_count_a_crash() {
    let scene = Scene::new(1);
    let (shard, letters) = (scene.shard(0), Letters::default());
    scene.put(&shard, ["slow"]);
    scene.table.hold_as_stranger(&shard).await;
    sleep(secs(11)).await;
    let handler = scene.notes.handler_after(secs(30));
    let broker =
        scene.broker().subscribe(subscription(&letters).maximum_retry_attempts(0), handler);
    let outages = async {
        for _ in 0..4 {
            sleep(secs(20)).await;
            scene.table.is_down(true);
            sleep(secs(9)).await;
            scene.table.is_down(false);
        }
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(300))), outages);
    assert!(summary(result).lost >= 3);
    assert_eq!((scene.notes.all(), letters.texts()), (vec!["slow".to_owned()], vec![]));
}

/// One crash is not enough evidence to run the shards one at a time.
#[seeded::test]
async fn shards_run_concurrently_after_a_single_crash() {
    let scene = Scene::new(8);
    let letters = Letters::default();
    for shard in 0..8 {
        scene.put(&scene.shard(shard), ["a", "b"]);
        scene.table.hold_as_stranger(&scene.shard(shard)).await;
    }
    sleep(secs(11)).await;
    let handler = scene.notes.handler_after(secs(20));
    let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, handler);
    broker.run(Run::lasting(secs(75))).await.unwrap();
    assert_eq!((scene.notes.all().len(), letters.texts()), (16, vec![]));
}

/// §blocks-by-default: the record crashes the process before any renewal, and nothing is ever given
/// up.
#[seeded::test]
async fn crashing_record_blocks_only_its_own_shard() {
    for (lanes, bisects, crashes) in [(1, false, 10), (4, false, 10), (1, true, 14)] {
        let scene = Scene::new(4);
        for shard in 0..4 {
            scene.put(&scene.shard(shard), (0..2_000).map(|n| format!("{shard}-{n}")));
        }
        let lanes = NonZeroUsize::new(lanes).unwrap();
        let subscription = Subscription::new(name())
            .start_at(HORIZON)
            .batch_size(10)
            .bisect_batch_on_error(bisects)
            .parallelization_factor(lanes);
        for _ in 0..crashes {
            let dead = Arc::new(tokio::sync::Notify::new());
            let dying = dead.clone();
            let handler = move |batch: Batch| {
                let dying = dying.clone();
                async move {
                    sleep(Duration::from_millis(200)).await;
                    if texts(&batch).contains(&"3-0".to_owned()) {
                        dying.notify_one();
                        std::future::pending::<()>().await;
                    }
                }
            };
            let broker = scene.broker().subscribe(subscription.clone(), handler);
            tokio::select! {
                biased;
                ended = broker.run(Run::lasting(secs(900)).seed(1)) => panic!("{ended:?}"),
                () = dead.notified() => {}
            }
            drop(broker);
            sleep(secs(11)).await;
        }
        for shard in 0..3 {
            let checkpoint = scene.table.checkpoint(&scene.shard(shard)).await;
            let last = (2_000 * (shard + 1)).to_string();
            assert_eq!(checkpoint, Some(last), "{lanes} lanes, shard {shard}");
        }
        assert_eq!(scene.table.checkpoint(&scene.shard(3)).await, None);
    }
}
