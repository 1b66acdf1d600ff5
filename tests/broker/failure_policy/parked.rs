//! Parked keys, whose records go to the destination until an operator releases them (§parked-keys).

use super::*;

/// The edit with which an operator releases a row's parked keys.
pub(super) fn released(row: &Row) -> Change {
    let counter = Edit::Set(row.counter.unwrap() + 1);
    Change { counter, parked: Edit::Remove, ..Change::default() }
}

#[seeded::test]
async fn parked_key_goes_to_the_destination_while_others_continue() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    for n in 0..30 {
        scene.stream.put(&shard, &format!("key-{}", n % 3), n.to_string().into_bytes()).unwrap();
    }
    let broker = |poison| {
        let subscription = subscription(&letters)
            .bisect_batch_on_error(true)
            .maximum_retry_attempts(1)
            .park_failing_keys(true);
        scene.broker().subscribe(subscription, failing_on(&scene.notes, poison))
    };
    broker(&["13"]).run(scene.once()).await.unwrap();
    let mut expected = vec![("13".to_owned(), GivenUp::RetryAttemptsExhausted)];
    expected.extend((16..30).step_by(3).map(|n| (n.to_string(), GivenUp::KeyParked)));
    assert_eq!(letters_in_order(&letters), expected);
    let handled: Vec<_> =
        (0..30).filter(|n| n % 3 != 1 || *n < 13).map(|n| n.to_string()).collect();
    assert_eq!(scene.notes.take(), handled);
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("30"));

    // The key stays parked in later runs and in child shards, until an operator releases it.
    let [child, _] = scene.stream.split(&shard);
    scene.stream.put(&child, "key-1", "31").unwrap();
    scene.stream.put(&child, "key-2", "32").unwrap();
    broker(&[]).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["32"]);
    assert_eq!(letters_in_order(&letters).last().unwrap(), &("31".to_owned(), GivenUp::KeyParked));
    let row = scene.table.row(&child).await;
    assert_eq!(row.parked, Some(["key-1".to_owned()].into()));
    scene.table.edit(&child, released(&row)).await;
    scene.stream.put(&child, "key-1", "33").unwrap();
    broker(&[]).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["33"]);
}

/// A child inherits its parent's parked keys only once, even if it has no checkpoint yet.
#[seeded::test]
async fn key_released_in_a_quiet_child_stays_released() {
    let scene = Scene::new(1);
    let (parent, letters) = (scene.shard(0), Letters::default());
    scene.stream.put(&parent, "key", "13").unwrap();
    let [child, _] = scene.stream.split(&parent);
    let broker = || {
        let subscription = subscription(&letters).maximum_retry_attempts(0).park_failing_keys(true);
        scene.broker().subscribe(subscription, failing_on(&scene.notes, &["13"]))
    };
    broker().run(scene.once()).await.unwrap();
    let row = scene.table.row(&child).await;
    assert_eq!(
        (row.parked.clone(), row.checkpoint.clone()),
        (Some(["key".to_owned()].into()), None)
    );
    scene.table.edit(&child, released(&row)).await;
    broker().run(scene.once()).await.unwrap();
    scene.stream.put(&child, "key", "14").unwrap();
    broker().run(scene.once()).await.unwrap();
    assert_eq!((scene.notes.take(), letters.texts().len()), (vec!["14".to_owned()], 1));
}

#[seeded::test]
async fn key_released_during_a_lease_is_handled_again() {
    for fate in [WriteFault::Pass, WriteFault::Throttle] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        let letters = Letters::default();
        scene.stream.put(&shard, "key", "13").unwrap();
        let subscription = subscription(&letters).maximum_retry_attempts(0).park_failing_keys(true);
        let broker = scene.broker().subscribe(subscription, failing_on(&scene.notes, &["13"]));
        let running = tokio::spawn(async move { broker.run(Run::lasting(secs(60))).await });
        sleep(secs(5)).await;
        scene.stream.put(&shard, "key", "14").unwrap();
        sleep(secs(5)).await;
        assert_eq!(letters_in_order(&letters).len(), 2);
        let row = scene.table.row(&shard).await;
        scene.table.edit_held_row(&shard, released(&row)).await;
        // The owner's next write is rejected because the row has changed. The write after it gets
        // `fate`.
        let writes = AtomicUsize::new(0);
        scene.table.fail(move |_, _| match writes.fetch_add(1, Ordering::SeqCst) {
            1 => fate,
            _ => WriteFault::Pass,
        });
        sleep(secs(5)).await;
        scene.stream.put(&shard, "key", "15").unwrap();
        sleep(secs(5)).await;
        assert_eq!(scene.notes.take(), ["15"]);
        running.await.unwrap().unwrap();
        assert_eq!(scene.table.row(&shard).await.parked, None);
    }
}

#[seeded::test]
async fn parked_key_without_a_destination_blocks_the_shard() {
    let scene = Scene::new(2);
    let (bad, good) = (scene.shard(0), scene.shard(1));
    scene.put(&bad, ["a", "b"]);
    scene.put(&good, 1..=3);
    let parked = Edit::Set(["b".to_owned()].into());
    scene.table.edit(&bad, Change { parked, ..Change::default() }).await;
    let broker = scene.noting(HORIZON);
    let error = broker.run(Run::lasting(secs(30))).await.unwrap_err().to_string();
    assert!(
        error.contains("`leasehold parked --release`") && error.contains("LEASEHOLD_ON_FAILURE"),
        "{error}"
    );
    assert_eq!(scene.notes.of(&bad), ["a"]);
    assert_eq!(scene.notes.of(&good).len(), 3);
    assert_eq!(scene.table.checkpoint(&bad).await.as_deref(), Some("1"));
}

/// A shard on which `13` fails, followed by healthy records of its key `a` and of the key `b`.
fn with_a_bad_record() -> Scene {
    let scene = Scene::new(1);
    for (key, text) in [("a", "13"), ("b", "14"), ("a", "15"), ("b", "16")] {
        scene.stream.put(&scene.shard(0), key, text).unwrap();
    }
    scene
}

#[seeded::test]
async fn parking_is_refused_with_an_age_limit_or_discard() {
    type Mistake = fn(Subscription) -> Subscription;
    let mistakes: [(Mistake, &str); 2] = [
        (|it| it.maximum_record_age(secs(60)), "set no age limit"),
        (|it| it.on_failure(Discard), "name a bucket"),
    ];
    for (mistake, remedy) in mistakes {
        let scene = with_a_bad_record();
        let letters = Letters::default();
        let parking =
            subscription(&letters).batch_size(1).maximum_retry_attempts(0).park_failing_keys(true);
        let broker = |it| scene.broker().subscribe(it, failing_on(&scene.notes, &["13"]));
        let error = broker(mistake(parking.clone())).run(scene.once()).await.unwrap_err();
        assert!(matches!(error, Error::Config(_)) && error.to_string().contains(remedy), "{error}");

        broker(parking).run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.take(), ["14", "16"]);
        let kept = [("13", GivenUp::RetryAttemptsExhausted), ("15", GivenUp::KeyParked)];
        assert_eq!(letters_in_order(&letters), kept.map(|(text, why)| (text.to_owned(), why)));
    }
}

/// The key `a` is parked from an earlier deployment, and its record is past the age limit.
#[seeded::test]
async fn no_limit_discards_the_records_of_a_parked_key() {
    for lanes in [1, 10] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.put(&shard, "a", "old").unwrap();
        let parked = Edit::Set(["a".to_owned()].into());
        scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
        sleep(secs(120)).await;
        scene.stream.put(&shard, "a", "new").unwrap();
        let letters = Letters::default();
        let keeping =
            subscription(&letters).parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let discarding = keeping
            .clone()
            .on_failure(Discard)
            .maximum_retry_attempts(0)
            .maximum_record_age(secs(60));

        let broker = scene.broker().subscribe(discarding, scene.notes.handler());
        let error = broker.run(Run::lasting(secs(200))).await.unwrap_err().to_string();
        assert!(error.contains("name a bucket") && error.contains("parked --release"), "{error}");

        scene.broker().subscribe(keeping, scene.notes.handler()).run(scene.once()).await.unwrap();
        let kept = ["old", "new"].map(|text| (text.to_owned(), GivenUp::KeyParked));
        assert_eq!(letters_in_order(&letters), kept);
        assert!(scene.notes.take().is_empty());
    }
}

/// A service's run has no deadline, so it must notice the release itself.
#[seeded::test]
async fn release_unblocks_a_discarding_run() {
    let scene = with_a_bad_record();
    let shard = scene.shard(0);
    let parked = Edit::Set(["a".to_owned()].into());
    scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
    let discarding = Subscription::new(name()).start_at(HORIZON).on_failure(Discard);
    let broker = scene.broker().subscribe(discarding, scene.notes.handler());
    let release = async {
        sleep(secs(5)).await;
        assert!(scene.notes.take().is_empty());
        scene.table.edit_held_row(&shard, released(&scene.table.row(&shard).await)).await;
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(120))), release);
    assert_eq!(summary.unwrap().given_up, 0);
    let mut handled = scene.notes.take();
    handled.sort();
    assert_eq!(handled, ["13", "14", "15", "16"]);
}

/// The key is parked before its record is written. The next run knows the reason only if the row has the attempts.
#[seeded::test]
async fn delayed_destination_write_keeps_the_keys_order() {
    for lanes in [1, 2] {
        for (is_too_large, reason) in
            [(true, GivenUp::KeyParked), (false, GivenUp::RetryAttemptsExhausted)]
        {
            let scene = Scene::new(1);
            let shard = scene.shard(0);
            let letters = Letters::default();
            for (key, text) in [("a", "bad"), ("a", "later"), ("b", "good")] {
                scene.stream.put(&shard, key, text).unwrap();
            }
            let broker = || {
                let subscription = subscription(&letters)
                    .batch_size(1)
                    .parallelization_factor(NonZeroUsize::new(lanes).unwrap())
                    .maximum_retry_attempts(1)
                    .park_failing_keys(true);
                let notes = scene.notes.clone();
                let handler = move |batch: Batch| {
                    let bad = texts(&batch) == ["bad"];
                    if !bad {
                        notes.note(&batch);
                    }
                    std::future::ready(match (bad, is_too_large) {
                        (false, _) => Ok(()),
                        (true, true) => Err(HandlerError::too_large("too large")),
                        (true, false) => Err(HandlerError::new("poison")),
                    })
                };
                scene.broker().subscribe(subscription, handler)
            };
            letters.fail(Some(DestinationErrorKind::Unavailable));
            broker().run(Run::lasting(secs(20))).await.unwrap_err();
            assert_eq!(scene.table.row(&shard).await.parked, Some(["a".to_owned()].into()));
            letters.fail(None);
            broker().run(scene.once()).await.unwrap();
            let mut received = letters_in_order(&letters);
            received.dedup();
            let expected = [("bad".to_owned(), reason), ("later".to_owned(), GivenUp::KeyParked)];
            assert_eq!(received, expected, "{lanes} lanes");
            assert_eq!(letters.texts()[0].1, if is_too_large { 0 } else { 2 }, "its attempts");
            let mut good = scene.notes.sorted();
            good.dedup();
            assert_eq!(good, ["good"]);
            assert_eq!(scene.table.row(&shard).await.parked, Some(["a".to_owned()].into()));
        }
    }
}

/// With lanes, the row's attempts name only the failed batch's first record. The others may have reached the destination
/// too, so they must not be handled.
#[seeded::test]
async fn rest_of_a_failed_lane_batch_stays_parked() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    for key in ["a", "b", "c", "d", "e", "f", "g", "h", "i"] {
        scene.stream.put(&shard, key, key).unwrap();
    }
    let broker = |poison| {
        let subscription = subscription(&letters)
            .parallelization_factor(NonZeroUsize::new(2).unwrap())
            .maximum_retry_attempts(0)
            .park_failing_keys(true);
        let broker = scene.broker().read_ahead(1 << 30);
        broker.subscribe(subscription, failing_on(&scene.notes, poison))
    };
    letters.fail(Some(DestinationErrorKind::Unavailable));
    broker(&["a"]).run(Run::lasting(secs(10))).await.unwrap_err();
    letters.fail(None);
    broker(&[]).run(scene.once()).await.unwrap();
    let received = letters_in_order(&letters);
    assert_eq!(received[0], ("a".to_owned(), GivenUp::RetryAttemptsExhausted));
    assert!(received.len() > 1 && received[1..].iter().all(|it| it.1 == GivenUp::KeyParked));
    let keys = received.into_iter().map(|(key, _)| key).collect();
    let parked = scene.table.row(&shard).await.parked.unwrap();
    assert_eq!(parked, keys);
    assert!(scene.notes.all().iter().all(|key| !parked.contains(key)));
}

/// Parked and unparked records have different keys, so their relative order does not matter.
#[seeded::test]
async fn interleaved_parked_key_does_not_fragment_batches() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    for n in 0..1_000 {
        let key = if n % 2 == 0 { "good" } else { "bad" };
        scene.stream.put(&shard, key, n.to_string().into_bytes()).unwrap();
    }
    let parked = Edit::Set(["bad".to_owned()].into());
    scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let (notes, counted) = (scene.notes.clone(), calls.clone());
    let handler = move |batch: Batch| {
        counted.fetch_add(1, Ordering::SeqCst);
        notes.note(&batch);
        std::future::ready(())
    };
    let broker = scene.broker().subscribe(subscription(&letters).batch_size(100), handler);
    broker.run(scene.once()).await.unwrap();
    let numbers = |from: usize| (from..1_000).step_by(2).map(|n| n.to_string());
    assert_eq!(scene.notes.take(), numbers(0).collect::<Vec<_>>());
    let expected: Vec<_> = numbers(1).map(|text| (text, GivenUp::KeyParked)).collect();
    assert_eq!(letters_in_order(&letters), expected);
    assert_eq!((calls.load(Ordering::SeqCst), letters.texts().len()), (10, 10));
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1000"));
}

/// §done-stays-done: the parked and the unparked records belong to the same batch in progress.
#[seeded::test]
async fn stopping_run_finishes_a_partly_parked_batch() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    for n in 0..10 {
        let key = if n % 2 == 0 { "good" } else { "bad" };
        scene.stream.put(&shard, key, n.to_string().into_bytes()).unwrap();
    }
    let parked = Edit::Set(["bad".to_owned()].into());
    scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
    let handler = scene.notes.handler_after(secs(2));
    // A large budget lets the first page hold all records.
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(&letters), handler);
    let stop = tokio_util::sync::CancellationToken::new();
    let stopping = async {
        sleep(secs(1)).await;
        stop.cancel();
    };
    let run = broker.run(Run::lasting(secs(60)).stopped_by(stop.clone()));
    let (summary, ()) = tokio::join!(run, stopping);
    assert_eq!((summary.unwrap().records, letters_in_order(&letters).len()), (5, 5));
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("10"), "nothing is repeated");
}

#[seeded::test]
async fn parked_key_limit_error_names_the_remedy() {
    for (already, records, remedy) in [
        (99, 2, "already; see `leasehold inspect`"),
        (0, 101, "already; lower LEASEHOLD_BATCH_SIZE"),
    ] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        for n in 0..records {
            scene.stream.put(&shard, &format!("key-{n}"), "poison").unwrap();
        }
        let parked = Edit::Set((0..already).map(|n| format!("parked-{n}")).collect());
        scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
        let subscription = subscription(&Letters::default())
            .batch_size(1_000)
            .maximum_retry_attempts(0)
            .park_failing_keys(true);
        let broker = scene.broker().read_ahead(1 << 30);
        let broker = broker.subscribe(subscription, failing_on(&scene.notes, &["poison"]));
        let error = broker.run(Run::lasting(secs(10))).await.unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}

#[seeded::test]
async fn parked_key_limit_error_names_no_command_without_a_table() {
    let scene = Scene::new(1);
    for n in 0..101 {
        scene.stream.put(&scene.shard(0), &format!("key-{n}"), "poison").unwrap();
    }
    let subscription = subscription(&Letters::default())
        .batch_size(1_000)
        .maximum_retry_attempts(0)
        .park_failing_keys(true);
    let leases = leasehold::MemoryLeaseStore::with_clock(scene.clock.clone());
    let broker =
        Broker::new(scene.stream.clone(), leases).clock(scene.clock.clone()).read_ahead(1 << 30);
    let broker = broker.subscribe(subscription, failing_on(&scene.notes, &["poison"]));
    let error = broker.run(Run::lasting(secs(10))).await.unwrap_err().to_string();
    assert!(error.contains("LEASEHOLD_BATCH_SIZE") && !error.contains("`leasehold"), "{error}");
}
