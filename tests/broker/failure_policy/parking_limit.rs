//! A shard that has no room to park more keys (§parked-keys).

use super::*;

/// Makes a handler's error.
type Failure = fn(&'static str) -> HandlerError;

fn parking(letters: &Letters) -> Subscription {
    subscription(letters).maximum_retry_attempts(0).park_failing_keys(true)
}

async fn set_parked(scene: &Scene, keys: usize) {
    let parked = Edit::Set((0..keys).map(|n| format!("parked-{n}")).collect());
    scene.table.edit(&scene.shard(0), Change { parked, ..Change::default() }).await;
}

/// A shard with 100 parked keys, and one record of another.
async fn full_shard() -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["waits"]);
    set_parked(&scene, 100).await;
    scene
}

/// Three keys are parked at the start, so that ten lanes race for the last seven places.
#[seeded::test]
async fn shard_recovers_when_the_outage_ends() {
    for (lanes, retries) in [(1, 0), (1, 2), (10, 0), (10, 2)] {
        let scene = Scene::new(1);
        let letters = Letters::default();
        scene.put(&scene.shard(0), 0..300);
        set_parked(&scene, 3).await;
        let subscription = parking(&letters)
            .maximum_retry_attempts(retries)
            .batch_size(1)
            .parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let began = tokio::time::Instant::now();
        let notes = scene.notes.clone();
        let handler = move |batch: Batch| {
            if began.elapsed() < secs(300) {
                return std::future::ready(Err(HandlerError::new("no database")));
            }
            notes.note(&batch);
            std::future::ready(Ok(()))
        };
        let broker = scene.broker().subscribe(subscription, handler);
        broker.run(Run::lasting(secs(340))).await.unwrap();
        assert_eq!((letters.texts().len(), scene.notes.all().len()), (97, 203), "{lanes} lanes");
        assert_eq!(scene.table.row(&scene.shard(0)).await.parked.unwrap().len(), 100);
    }
}

#[seeded::test]
async fn waiting_record_gets_a_call_after_the_release() {
    for failure in [HandlerError::new as Failure, HandlerError::invalid] {
        for is_mended in [true, false] {
            let scene = full_shard().await;
            let letters = Letters::default();
            let down = move |_: Batch| std::future::ready(Err::<(), _>(failure("no database")));
            let broker = scene.broker().subscribe(parking(&letters), down);
            let result = broker.run(Run::lasting(secs(120))).await;
            let error = result.as_ref().unwrap_err().to_string();
            assert!(error.contains("more than 100") && error.contains("no database"), "{error}");
            let retries = summary(result).retries;
            assert!((5..40).contains(&retries), "{retries} retries");

            set_parked(&scene, 1).await;
            let handler = failing_on(&scene.notes, if is_mended { &[] } else { &["waits"] });
            scene.broker().subscribe(parking(&letters), handler).run(scene.once()).await.unwrap();
            let expected = if is_mended { (1, 0) } else { (0, 1) };
            assert_eq!((scene.notes.all().len(), letters.texts().len()), expected);
        }
    }
}

#[seeded::test]
async fn hanging_call_uses_no_last_attempt_without_room() {
    let scene = full_shard().await;
    let subscription = parking(&Letters::default());
    let hangs = |_: Batch| std::future::pending::<()>();
    scene.broker().subscribe(subscription.clone(), hangs).run(scene.once()).await.unwrap_err();
    scene.broker().subscribe(subscription, scene.notes.handler()).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["waits"]);
}

#[seeded::test]
async fn record_that_cannot_be_sent_waits_without_retries() {
    let scene = full_shard().await;
    let letters = Letters::default();
    let handler = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::too_large("7 MB")));
    let result = scene.broker().subscribe(parking(&letters), handler).run(scene.once()).await;
    assert!(result.as_ref().unwrap_err().to_string().contains("more than 100"));
    assert_eq!((summary(result).retries, letters.texts().len()), (0, 0));
}

#[seeded::test]
async fn keys_released_during_a_lease_make_room() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 0..150);
    let down = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::new("no database")));
    let broker = scene.broker().subscribe(parking(&letters).batch_size(1), down);
    let release = async {
        sleep(secs(20)).await;
        assert_eq!(letters.texts().len(), 100);
        let row = scene.table.row(&shard).await;
        scene.table.edit_held_row(&shard, parked::released(&row)).await;
    };
    tokio::join!(broker.run(Run::lasting(secs(90))), release).0.unwrap();
    assert_eq!(letters.texts().len(), 150);
}

/// Whether a service drops its one record, which keeps failing until it is past the retention (§expired-records).
async fn drops_expired_record(scene: Scene, subscription: Subscription) -> bool {
    const DAY: u64 = 24 * 3_600;
    scene.stream.retain(secs(DAY), false);
    sleep(secs(DAY - 300)).await;

    let log = Warnings::listen();
    let down = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::new("no database")));
    let broker = scene.broker().subscribe(subscription, down);
    tokio::time::timeout(secs(17 * 60), broker.run(Run::until_stopped())).await.unwrap_err();
    log.text().contains("will be read again")
}

/// Its error has the words by which a stored row shows the limit.
struct QuotingDestination;

impl Destination for QuotingDestination {
    async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
        let text = "records can be given up only if their keys are parked";
        Err(DestinationError::new(DestinationErrorKind::Destination, text))
    }
}

#[seeded::test]
async fn limit_is_no_outage() {
    assert!(drops_expired_record(full_shard().await, parking(&Letters::default())).await);
}

#[seeded::test]
async fn failing_destination_is_an_outage_whatever_its_message() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["waits"]);
    let subscription = parking(&Letters::default()).on_failure(QuotingDestination);
    assert!(!drops_expired_record(scene, subscription).await);
}
