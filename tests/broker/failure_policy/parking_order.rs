//! A key is stored as parked before its record reaches the destination (§parked-keys).

use tokio_util::sync::CancellationToken;

use super::*;

fn parking(letters: &Letters, lanes: usize) -> Subscription {
    subscription(letters)
        .parallelization_factor(NonZeroUsize::new(lanes).unwrap())
        .maximum_retry_attempts(0)
        .park_failing_keys(true)
}

/// Puts `a=1` a second after the first renewal, which stores a checkpoint. From then on, `fault` meets all writes.
async fn put_failing_record(scene: &Scene, fault: WriteFault) {
    scene.put(&scene.shard(0), ["first"]);
    sleep(secs(4)).await;
    scene.table.fail(move |_, _| fault);
    scene.stream.put(&scene.shard(0), "a", "a=1").unwrap();
}

/// A redrive would deliver whatever the destination has after whatever the handler has.
#[seeded::test]
async fn successor_handles_no_key_that_the_destination_has() {
    for lanes in [1, 10] {
        // The reader dies before its next renewal, or loses its lease first.
        for (fault, lifetime) in [
            (WriteFault::Pass, 5_900),
            (WriteFault::Throttle, 5_900),
            (WriteFault::Throttle, 12_000),
        ] {
            let scene = Scene::new(1);
            let letters = Letters::default();
            let broker = |poison| {
                scene.broker().subscribe(parking(&letters, lanes), failing_on(&scene.notes, poison))
            };
            let killed = killed_after(broker(&["a=1"]), Duration::from_millis(lifetime));
            tokio::join!(killed, put_failing_record(&scene, fault));
            let was_written = !letters.texts().is_empty();
            assert_eq!(was_written, fault == WriteFault::Pass, "{lanes} lanes, {fault:?}");

            scene.table.fail(|_, _| WriteFault::Pass);
            scene.stream.put(&scene.shard(0), "a", "a=2").unwrap();
            broker(&[]).run(scene.once()).await.unwrap();
            let mut written = Vec::from_iter(letters_in_order(&letters).into_iter().map(|it| it.0));
            written.dedup();
            let mut handled = scene.notes.all();
            handled.retain(|text| text != "first");
            let (all, none) = if was_written { (written, handled) } else { (handled, written) };
            assert_eq!(all, ["a=1", "a=2"], "{lanes} lanes, {fault:?}");
            assert_eq!(none, [""; 0], "{lanes} lanes, {fault:?}");
        }
    }
}

#[seeded::test]
async fn stop_waits_for_the_key_and_keeps_the_records_error() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    let broker = scene.broker().subscribe(parking(&letters, 1), failing_on(&scene.notes, &["a=1"]));
    let stop = CancellationToken::new();
    let stopping = async {
        let gate = stop.clone();
        put_failing_record(&scene, WriteFault::Pass).await;
        scene.table.fail(move |_, change| {
            if !matches!(change.parked, Edit::Add(_)) {
                return WriteFault::Pass;
            }
            gate.cancel();
            WriteFault::Delay(Duration::from_millis(100))
        });
    };
    let run = broker.run(Run::lasting(secs(60)).stopped_by(stop.clone()));
    assert_eq!(tokio::join!(run, stopping).0.unwrap().reason, Reason::Stopped);
    assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("2"));
    assert!(letters.put.lock().unwrap()[0].error.as_deref().unwrap().contains("poison"));
}

#[seeded::test]
async fn only_a_batch_with_a_new_key_costs_a_write() {
    let writes = async |poison| {
        let scene = Scene::new(1);
        for n in 0..30 {
            scene.stream.put(&scene.shard(0), &format!("key-{}", n % 3), n.to_string()).unwrap();
        }
        let subscription = parking(&Letters::default(), 1).batch_size(3);
        let broker = scene.broker().read_ahead(1 << 30);
        let broker = broker.subscribe(subscription, failing_on(&scene.notes, poison));
        let given_up = broker.run(scene.once()).await.unwrap().given_up;
        (given_up, scene.table.writes(&scene.shard(0)).len())
    };
    let (_, usual) = writes(&[]).await;
    assert_eq!(writes(&["4"]).await, (27, usual + 1));
}
