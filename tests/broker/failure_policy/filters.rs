//! Filters that cannot match a stream (§filter-can-match), or cannot read a payload (§undecided-fails).

use std::assert_matches;

use leasehold::{Cause, Filter};

use super::*;

const WANTED: &str = r#"{"n":1}"#;
const NAN: &str = r#"{"n":1,"x":NaN}"#;
const TWO_VALUES: &str = r#"{"n":1}{"n":1}"#;

fn unfiltered(lanes: usize) -> Subscription {
    let lanes = NonZeroUsize::new(lanes).unwrap();
    Subscription::new(name()).start_at(HORIZON).parallelization_factor(lanes)
}

fn on_data() -> Filter {
    Filter::parse(r#"{"data":{"n":[1]}}"#).unwrap()
}

/// One shard with these payloads, all of one key.
fn scene_with(payloads: &[&'static str]) -> Scene {
    let scene = Scene::new(1);
    for payload in payloads {
        scene.stream.put(&scene.shard(0), "key", *payload).unwrap();
    }
    scene
}

async fn run(scene: &Scene, subscription: Subscription) -> Result<Summary, Error> {
    scene.broker().subscribe(subscription, scene.notes.handler()).run(scene.once()).await
}

#[seeded::test]
async fn refused_stream_loses_no_record_even_from_latest() {
    for lanes in [1, 10] {
        let scene = Scene::new(1);
        let filtering = |pattern: &str| {
            unfiltered(lanes).start_at(Position::Latest).filter(pattern.parse().unwrap())
        };
        let put = r#"{"eventName":"PutObject"}"#;
        for _ in 0..2 {
            let error = run(&scene, filtering(r#"{"eventName":["PutObject"]}"#)).await.unwrap_err();
            assert!(error.to_string().contains(r#"write {"data": {"eventName""#), "{error}");
            let Error::Failed { failures, .. } = error else { panic!("{error}") };
            assert_matches!(failures[0].problem.cause(), Cause::Filter);
            sleep(secs(1)).await;
            scene.put(&scene.shard(0), [put, r#"{"eventName":"GetObject"}"#]);
            sleep(secs(600)).await;
        }
        run(&scene, filtering(r#"{"data":{"eventName":["PutObject"]}}"#)).await.unwrap();
        assert_eq!(scene.notes.all(), [put, put]);
    }
}

#[seeded::test]
async fn undecided_records_are_given_up_alone_and_form_no_streak() {
    for lanes in [1, 10] {
        let scene = scene_with(&[&[WANTED][..], &[NAN; 12], &["[INFO] text", WANTED]].concat());
        let compressed: [&[u8]; 2] = [b"\x1f\x8b\x08\0\0", b"\x78\x9c\xab\x56"];
        for payload in compressed {
            scene.stream.put(&scene.shard(0), "other", payload).unwrap();
        }
        let letters = Letters::default();
        let subscription = unfiltered(lanes).filter(on_data()).on_failure(letters.clone());
        assert_eq!(run(&scene, subscription).await.unwrap().filtered, 1);
        assert_eq!(scene.notes.all(), [WANTED, WANTED]);

        let batches = letters.put.lock().unwrap();
        assert_eq!(batches.len(), 14);
        for batch in batches.iter() {
            assert_eq!((batch.records.len(), batch.reason), (1, GivenUp::RecordInvalid));
            assert!(batch.error.as_deref().unwrap().contains("filter in the handler"));
        }
    }
}

#[seeded::test]
async fn undecided_record_blocks_unless_a_destination_keeps_it() {
    let policies: [fn(Subscription) -> Subscription; 3] = [
        |it| it,
        |it| it.on_failure(Discard).maximum_retry_attempts(0),
        |it| it.on_failure(Discard).maximum_record_age(secs(60)),
    ];
    for (lanes, (index, policy)) in
        [1, 10].into_iter().flat_map(|n| policies.iter().enumerate().map(move |it| (n, it)))
    {
        let scene = scene_with(&[WANTED, TWO_VALUES, WANTED]);
        for _ in 0..3 {
            let error = run(&scene, policy(unfiltered(lanes)).filter(on_data())).await.unwrap_err();
            assert!(error.to_string().contains("remove Filter"), "{error}");
        }
        assert_eq!(scene.notes.all(), [WANTED]);

        // The record is older than the age limit by now, but has used no attempt.
        run(&scene, policies[index % 2](unfiltered(lanes))).await.unwrap();
        assert_eq!(scene.notes.all(), [WANTED, TWO_VALUES, WANTED]);
    }
}

#[seeded::test]
async fn short_run_reports_an_undecided_record() {
    let scene = scene_with(&[NAN]);
    let broker = scene.broker().subscribe(unfiltered(1).filter(on_data()), scene.notes.handler());
    let error = broker.run(Run::lasting(secs(7))).await.unwrap_err();
    assert!(error.to_string().contains("remove Filter"), "{error}");
    assert!(scene.table.attribute(&scene.shard(0), "blocked").await.is_some());
}

#[seeded::test]
async fn old_undecided_record_is_stored_as_invalid() {
    let scene = scene_with(&[NAN]);
    sleep(secs(120)).await;
    let letters = Letters::default();
    run(&scene, subscription(&letters).filter(on_data()).maximum_record_age(secs(60)))
        .await
        .unwrap();
    assert_eq!(letters.texts(), [(vec![NAN.to_owned()], 1, GivenUp::RecordInvalid)]);
}

#[seeded::test]
async fn undecided_record_parks_its_key() {
    let scene = scene_with(&[NAN, WANTED, NAN]);
    let letters = Letters::default();
    run(&scene, subscription(&letters).filter(on_data()).park_failing_keys(true)).await.unwrap();
    let reasons: Vec<_> = letters.texts().into_iter().map(|(_, _, reason)| reason).collect();
    assert_eq!(reasons, [GivenUp::RecordInvalid, GivenUp::KeyParked, GivenUp::RecordInvalid]);
    assert_eq!(scene.notes.all(), [""; 0]);
}

#[seeded::test]
async fn pattern_on_the_key_reads_no_payload() {
    let scene = scene_with(&[NAN]);
    scene.stream.put(&scene.shard(0), "other", NAN).unwrap();
    let filter = Filter::parse(r#"{"partitionKey":["key"]}"#).unwrap();
    assert_eq!(run(&scene, unfiltered(1).filter(filter)).await.unwrap().filtered, 1);
    assert_eq!(scene.notes.all(), [NAN]);
}
