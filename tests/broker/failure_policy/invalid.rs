//! Records that the handler declares invalid (§invalid-records).

use std::future::ready;

use futures_util::FutureExt;
use leasehold::destination::AnyDestination;
use leasehold::handler::mark_done;
use leasehold::{Aggregate, Handler, Record, each_with};
use serde_json::Value;
use tokio::time::Instant;

use super::*;
use crate::scripted_function::scripted_function;

const CALL_TIME: Duration = Duration::from_millis(1);

/// The payloads up to `count`, of which those that `is_bad` picks begin with "bad".
fn payloads(count: usize, is_bad: impl Fn(usize) -> bool) -> Vec<String> {
    (0..count).map(|n| if is_bad(n) { format!("bad {n}") } else { n.to_string() }).collect()
}

fn scene_with(payloads: &[String]) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), payloads);
    scene
}

fn accept_if_valid(notes: &Notes, payloads: &[String]) -> Result<(), HandlerError> {
    if payloads.iter().any(|text| text.starts_with("bad")) {
        return Err(HandlerError::invalid("not an order"));
    }
    payloads.iter().for_each(|text| notes.add("", text.as_bytes()));
    Ok(())
}

fn per_batch(notes: &Notes) -> impl Handler + use<> {
    let notes = notes.clone();
    move |batch: Batch| {
        let result = accept_if_valid(&notes, &texts(&batch));
        async move {
            sleep(CALL_TIME).await;
            result
        }
    }
}

fn per_record(notes: &Notes) -> impl Handler + use<> {
    each_with(notes.clone(), |notes: Notes, _: Batch, record: Record| async move {
        sleep(CALL_TIME).await;
        accept_if_valid(&notes, &texts(&[record]))
    })
}

fn function(notes: &Notes) -> impl Handler + use<> {
    let notes = notes.clone();
    scripted_function(move |records| {
        // A record's key is also its payload.
        let key = |record: &Value| record["kinesis"]["partitionKey"].as_str().unwrap().to_owned();
        match accept_if_valid(&notes, &Vec::from_iter(records.iter().map(key))) {
            Ok(()) => Ok(Value::Null),
            Err(_) => Err(r#"{"errorType":"LeaseholdInvalid","errorMessage":"not an order"}"#),
        }
    })
}

fn each_alone(payloads: &[String]) -> Vec<(Vec<String>, u32, GivenUp)> {
    payloads.iter().map(|text| (vec![text.clone()], 1, GivenUp::RecordInvalid)).collect()
}

/// The values of docs/production.md.
fn advised(subscription: Subscription) -> Subscription {
    subscription.maximum_retry_attempts(10).bisect_batch_on_error(true)
}

async fn assert_three_among_300_cost_under_a_second<H: Handler>(handler: fn(&Notes) -> H) {
    let settings: [fn(Subscription) -> Subscription; 3] =
        [advised, |defaults| defaults, |it| it.maximum_retry_attempts(0)];
    for configure in settings {
        let all = payloads(300, |n| [0, 137, 299].contains(&n));
        let scene = scene_with(&all);
        let letters = Letters::default();
        let broker =
            scene.broker().subscribe(configure(subscription(&letters)), handler(&scene.notes));
        let began = Instant::now();
        let summary = broker.run(scene.once()).await.unwrap();
        let took = began.elapsed();

        println!("{}: {took:?}", std::any::type_name::<H>());
        assert!(took < secs(1), "{took:?}");
        let (bad, good): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.starts_with("bad"));
        assert_eq!((scene.notes.all(), letters.texts()), (good, each_alone(&bad)));
        assert_eq!((summary.records, summary.failed_records, summary.given_up), (297, 3, 3));
        let error = letters.put.lock().unwrap()[0].error.clone().unwrap();
        assert!(error.ends_with("not an order"), "{error}");
    }
}

#[seeded::test]
async fn three_among_300_cost_each_with_under_a_second() {
    assert_three_among_300_cost_under_a_second(per_record).await;
}

#[seeded::test]
async fn three_among_300_cost_a_batch_handler_under_a_second() {
    assert_three_among_300_cost_under_a_second(per_batch).await;
}

#[seeded::test]
async fn three_among_300_cost_a_function_under_a_second() {
    assert_three_among_300_cost_under_a_second(function).await;
}

#[seeded::test]
async fn a_bad_deployment_blocks_the_shard_after_ten_records_in_a_row() {
    for (lanes, batch_size) in [(1, 100), (1, 1), (3, 100), (10, 100)] {
        let scene = scene_with(&payloads(300, |_| true));
        let letters = Letters::default();
        let warnings = Warnings::listen();
        let subscription = subscription(&letters)
            .batch_size(batch_size)
            .parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let broker = scene.broker().subscribe(subscription, per_batch(&scene.notes));
        let error = broker.run(Run::lasting(secs(900))).await.unwrap_err();

        assert!(error.to_string().contains("10 records in a row were invalid"), "{error}");
        let given_up = letters_in_order(&letters).len();
        assert!((10..=10 * lanes).contains(&given_up), "{given_up} in {lanes} lanes");
        assert!(warnings.text().contains("shard_blocked"));
    }
}

/// The parked key's record is the oldest, and its lane handles it last.
#[seeded::test]
async fn a_streak_beside_a_parked_key_is_reported() {
    let scene = scene_with(&["bad".to_owned()]);
    let letters = Letters::default();
    let subscription = subscription(&letters).park_failing_keys(true);
    let broker = scene.broker().subscribe(subscription, per_batch(&scene.notes));
    broker.run(scene.once()).await.unwrap();

    scene.put(&scene.shard(0), ["good", "bad"]);
    scene.put(&scene.shard(0), payloads(20, |_| true));
    let error = broker.run(scene.once()).await.unwrap_err();
    assert!(error.to_string().contains("10 records in a row were invalid"), "{error}");
}

fn with_ten_lanes(letters: &Letters) -> Subscription {
    subscription(letters).parallelization_factor(NonZeroUsize::new(10).unwrap())
}

/// Its lane is much faster than the others, or much slower.
#[seeded::test]
async fn a_key_of_invalid_records_does_not_block_a_backlog() {
    for (valid_ms, invalid_ms) in [(2_000, 1), (1, 50)] {
        let scene = Scene::new(1);
        for (n, text) in payloads(1_000, |n| n % 5 == 0).into_iter().enumerate() {
            scene.stream.put(&scene.shard(0), &format!("key-{}", n % 5), text).unwrap();
        }
        let letters = Letters::default();
        let warnings = Warnings::listen();
        let notes = scene.notes.clone();
        let handler = move |batch: Batch| {
            let result = accept_if_valid(&notes, &texts(&batch));
            let millis = if result.is_ok() { valid_ms } else { invalid_ms };
            sleep(Duration::from_millis(millis)).map(|()| result)
        };
        let broker = scene.broker().subscribe(with_ten_lanes(&letters), handler);
        broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)).await.unwrap();

        assert_eq!((scene.notes.all().len(), letters_in_order(&letters).len()), (800, 200));
        assert!(!warnings.text().contains("batch_failed"), "{}", warnings.text());
    }
}

#[seeded::test]
async fn ten_lanes_set_a_burst_of_thirty_keys_aside_at_once() {
    let settings: [fn(Subscription) -> Subscription; 3] =
        [advised, |defaults| defaults, |it| it.maximum_retry_attempts(2)];
    for configure in settings {
        let all = payloads(600, |n| (300..330).contains(&n));
        let scene = scene_with(&all);
        let letters = Letters::default();
        let broker =
            scene.broker().subscribe(configure(with_ten_lanes(&letters)), per_batch(&scene.notes));
        let began = Instant::now();
        broker.run(scene.once()).await.unwrap();

        assert!(began.elapsed() < secs(2), "{:?}", began.elapsed());
        let mut given_up = letters.texts();
        given_up.sort_by(|one, other| one.0.cmp(&other.0));
        assert_eq!((given_up, scene.notes.all().len()), (each_alone(&all[300..330]), 570));
    }
}

/// Leaves a shard whose other lanes have finished 800 records, between the 200 of a key whose calls found an outage.
async fn with_inherited_successes(letters: &Letters) -> Scene {
    let scene = Scene::new(1);
    for (n, text) in payloads(1_000, |n| n % 5 == 1).into_iter().enumerate() {
        scene.stream.put(&scene.shard(0), ["a", "b", "c", "d", "e"][n % 5], text).unwrap();
    }
    let handler = |batch: Batch| {
        let is_bad = batch[0].data.starts_with(b"bad");
        ready(if is_bad { Err(HandlerError::unavailable("down")) } else { Ok(()) })
    };
    let broker = scene.broker().subscribe(with_ten_lanes(letters), handler);
    broker.run(Run::lasting(secs(30))).await.unwrap_err();
    scene
}

/// Without retries, an ordinary failure would give up whole batches.
#[seeded::test]
async fn inherited_successes_count_once_a_call_has_succeeded() {
    let letters = Letters::default();
    let scene = with_inherited_successes(&letters).await;
    let subscription = with_ten_lanes(&letters).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, per_batch(&scene.notes));
    let later = sleep(secs(10)).map(|()| scene.stream.put(&scene.shard(0), "a", "valid"));
    tokio::join!(broker.run(Run::lasting(secs(60))), later).0.unwrap();

    let reasons = letters_in_order(&letters).into_iter().map(|(_, reason)| reason);
    assert_eq!(Vec::from_iter(reasons), [GivenUp::RecordInvalid; 200]);
}

#[seeded::test]
async fn the_brake_wins_if_no_call_of_the_new_owner_can_succeed() {
    let letters = Letters::default();
    let scene = with_inherited_successes(&letters).await;
    let broker = scene.broker().subscribe(with_ten_lanes(&letters), per_batch(&scene.notes));
    let error = broker.run(Run::lasting(secs(60))).await.unwrap_err();
    assert!(error.to_string().contains("10 records in a row were invalid"), "{error}");
    assert_eq!(letters.texts().len(), 10);
}

/// The hot key's records lie between those that the other lanes handled while the handler was sound.
#[seeded::test]
async fn a_handler_that_turns_bad_is_braked_although_lanes_have_a_lead() {
    assert_braked_with_a_lead(200).await;
}

/// Only the hot key's lane has records left, so no other lane meets a streak.
#[seeded::test]
async fn a_handler_that_turns_bad_is_braked_in_the_lagging_lane_of_a_quiet_shard() {
    assert_braked_with_a_lead(0).await;
}

async fn assert_braked_with_a_lead(later_records: usize) {
    let scene = Scene::new(1);
    let put = |numbers: std::ops::Range<usize>| {
        for n in numbers {
            let key = if n % 2 == 0 { "hot".to_owned() } else { n.to_string() };
            scene.stream.put(&scene.shard(0), &key, n.to_string()).unwrap();
        }
    };
    put(0..4_000);
    let letters = Letters::default();
    let turns_bad_at = Instant::now() + secs(5);
    let handler = move |_: Batch| async move {
        sleep(secs(1)).await;
        if Instant::now() < turns_bad_at { Ok(()) } else { Err(HandlerError::invalid("no order")) }
    };
    let broker = scene.broker().subscribe(with_ten_lanes(&letters), handler);
    let later = sleep(secs(6)).map(|()| put(4_000..4_000 + later_records));
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(600))), later);

    assert!(result.unwrap_err().to_string().contains("10 records in a row were invalid"));
    let given_up = letters_in_order(&letters).len();
    assert!(given_up <= 100, "{given_up}");
}

#[seeded::test]
async fn after_ten_in_a_row_records_get_their_retries_until_one_succeeds() {
    let all = payloads(14, |n| n != 12);
    let scene = scene_with(&all);
    let letters = Letters::default();
    let subscription = subscription(&letters).maximum_retry_attempts(2);
    scene
        .broker()
        .subscribe(subscription, per_record(&scene.notes))
        .run(scene.once())
        .await
        .unwrap();

    let exhausted = [10, 11].map(|n| (vec![all[n].clone()], 3, GivenUp::RetryAttemptsExhausted));
    let expected = [each_alone(&all[..10]), exhausted.into(), each_alone(&all[13..])];
    assert_eq!(letters.texts(), expected.concat());
}

#[seeded::test]
async fn without_a_destination_that_keeps_it_an_invalid_record_blocks() {
    let plain = || Subscription::new(name()).start_at(HORIZON);
    let wrapped = AnyDestination::new(Arc::new(Discard));
    for subscription in [plain(), plain().on_failure(Discard), plain().on_failure(wrapped)] {
        let scene = scene_with(&payloads(4, |n| n == 3));
        let broker = scene.broker().subscribe(subscription, per_batch(&scene.notes));
        let error = broker.run(scene.once()).await.unwrap_err();

        assert!(error.to_string().contains("4 records from 1 to 4"), "{error}");
        let summary = summary(Err(error));
        assert_eq!((summary.records, summary.given_up), (0, 0));
        assert!(summary.retries < 20, "the retries back off: {}", summary.retries);
    }
}

/// §written-before-passed
#[seeded::test]
async fn an_invalid_record_waits_for_its_destination() {
    let scene = scene_with(&payloads(3, |n| n == 1));
    let letters = Letters::default();
    let broker = scene.broker().subscribe(subscription(&letters), per_batch(&scene.notes));
    letters.fail(Some(DestinationErrorKind::Unavailable));
    broker.run(scene.once()).await.unwrap_err();
    assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("1"));

    letters.fail(None);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(letters_in_order(&letters), [("bad 1".to_owned(), GivenUp::RecordInvalid)]);
    assert_eq!(scene.notes.all(), ["0", "2"]);
}

#[seeded::test]
async fn halving_continues_in_the_next_run() {
    let scene = scene_with(&payloads(16, |n| n == 0));
    let letters = Letters::default();
    let notes = scene.notes.clone();
    let slow = move |batch: Batch| {
        let notes = notes.clone();
        async move {
            sleep(secs(25)).await;
            accept_if_valid(&notes, &texts(&batch))
        }
    };
    let broker = scene.broker().subscribe(subscription(&letters), slow);
    for _ in 0..3 {
        broker.run(scene.once()).await.unwrap();
    }
    assert_eq!(letters.texts(), each_alone(&["bad 0".to_owned()]));
}

/// §parked-keys
#[seeded::test]
async fn an_invalid_user_record_is_given_up_alone_and_parks_its_key() {
    let scene = Scene::new(1);
    let packed = Aggregate::default().user("a", "1").user("b", "bad").user("a", "2").user("b", "3");
    scene.stream.put(&scene.shard(0), "a", packed.seal()).unwrap();
    let letters = Letters::default();
    let subscription = subscription(&letters).park_failing_keys(true);
    scene
        .broker()
        .subscribe(subscription, per_batch(&scene.notes))
        .run(scene.once())
        .await
        .unwrap();

    let expected = [("bad".into(), GivenUp::RecordInvalid), ("3".into(), GivenUp::KeyParked)];
    assert_eq!(letters_in_order(&letters), expected);
    assert_eq!(scene.notes.all(), ["1", "2"]);
}

#[seeded::test]
async fn records_marked_as_done_are_not_repeated_by_the_halving() {
    let all = payloads(8, |n| n == 3);
    let scene = scene_with(&all);
    let letters = Letters::default();
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        ready(texts(&batch).into_iter().zip(1..).try_for_each(|(text, done)| {
            accept_if_valid(&notes, &[text]).map(|()| mark_done(&batch, done))
        }))
    };
    scene.broker().subscribe(subscription(&letters), handler).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["0", "1", "2", "4", "5", "6", "7"]);
    assert_eq!(letters.texts(), each_alone(&all[3..4]));
}
