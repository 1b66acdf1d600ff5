//! Keys that wait at the destination (§parked-keys).

use super::*;

/// What an operator does to release the parked keys of a row.
fn released(row: &Row) -> Change {
    let counter = Edit::Set(row.counter.unwrap() + 1);
    Change { counter, parked: Edit::Remove, ..Change::default() }
}

#[tokio::test(start_paused = true)]
async fn a_parked_key_waits_at_the_destination_in_order_and_the_other_keys_go_on() {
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

    // Another run goes on so, and so does a child of the shard, until an operator releases the key.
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

/// A child that has no checkpoint yet has taken its parent's keys over once.
#[tokio::test(start_paused = true)]
async fn a_key_that_is_released_in_a_quiet_child_stays_released() {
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

#[tokio::test(start_paused = true)]
async fn a_key_that_is_released_under_its_owner_is_handled_again() {
    for fate in [Fate::Pass, Fate::Throttle] {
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
        scene.table.meddle(&shard, released(&row)).await;
        // The owner's next write is refused, as the row is another by now. The one behind it meets this.
        let writes = AtomicUsize::new(0);
        scene.table.fail(move |_, _| match writes.fetch_add(1, Ordering::SeqCst) {
            1 => fate,
            _ => Fate::Pass,
        });
        sleep(secs(5)).await;
        scene.stream.put(&shard, "key", "15").unwrap();
        sleep(secs(5)).await;
        assert_eq!(scene.notes.take(), ["15"]);
        running.await.unwrap().unwrap();
        assert_eq!(scene.table.row(&shard).await.parked, None);
    }
}

#[tokio::test(start_paused = true)]
async fn parked_keys_without_a_destination_block_their_shard_and_say_so() {
    let scene = Scene::new(2);
    let (bad, good) = (scene.shard(0), scene.shard(1));
    scene.put(&bad, ["a", "b"]);
    scene.put(&good, 1..=3);
    let parked = Edit::Set(["b".to_owned()].into());
    scene.table.edit(&bad, Change { parked, ..Change::default() }).await;
    let broker = scene.noting(HORIZON);
    let error = broker.run(Run::lasting(secs(30))).await.unwrap_err().to_string();
    assert!(
        error.contains("`leasehold parked`") && error.contains("LEASEHOLD_ON_FAILURE"),
        "{error}"
    );
    assert_eq!(scene.notes.of(&bad), ["a"]);
    assert_eq!(scene.notes.of(&good).len(), 3);
    assert_eq!(scene.table.checkpoint(&bad).await.as_deref(), Some("1"));
}

/// Its key is parked with it, and not before: the next run would take it for one that came later.
#[tokio::test(start_paused = true)]
async fn what_could_not_be_written_at_first_is_given_up_for_its_own_reason_by_the_next_run() {
    for lanes in [1, 2] {
        for (is_too_large, reason) in
            [(true, GivenUp::RecordTooLarge), (false, GivenUp::RetryAttemptsExhausted)]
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
            assert_eq!(scene.table.row(&shard).await.parked, None, "nothing waits for it there");
            letters.fail(None);
            broker().run(scene.once()).await.unwrap();
            let mut received = letters_in_order(&letters);
            received.dedup();
            let expected = [("bad".to_owned(), reason), ("later".to_owned(), GivenUp::KeyParked)];
            assert_eq!(received, expected, "{lanes} lanes");
            assert!(letters.texts()[0].1 > 0, "it was tried");
            let mut good = scene.notes.sorted();
            good.dedup();
            assert_eq!(good, ["good"]);
            assert_eq!(scene.table.row(&shard).await.parked, Some(["a".to_owned()].into()));
        }
    }
}

/// Other runs are told of the first record of the batch alone: the rest of it is not late for that.
#[tokio::test(start_paused = true)]
async fn in_lanes_what_was_to_be_given_up_beside_the_first_record_is_not_taken_for_parked() {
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
    let expected = [("a".to_owned(), GivenUp::RetryAttemptsExhausted)];
    assert_eq!(letters_in_order(&letters), expected);
}

/// What is parked and what is not have no order to keep between them.
#[tokio::test(start_paused = true)]
async fn a_parked_key_in_every_other_record_does_not_cut_a_batch_up() {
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

/// §done-stays-done: what is parked and what is not are both of a batch that was at hand.
#[tokio::test(start_paused = true)]
async fn a_run_that_stops_does_all_of_its_last_batch_whatever_is_parked_of_it() {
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
    // With room enough the first page is whole.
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

#[tokio::test(start_paused = true)]
async fn where_no_more_keys_can_be_parked_it_is_told_what_helps() {
    for (already, records, remedy) in [
        (99, 2, "already; redrive and release some"),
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
