//! KPL aggregates: each user record is delivered separately, and a shard can resume in the middle
//! of an aggregate (§aggregates-opened, §inside-an-aggregate).

mod any_order;
mod whole;

use std::assert_matches;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Scene, name};
use leasehold::destination::{DestinationError, FailedBatch, GivenUp};
use leasehold::handler::mark_done;
use leasehold::lease::{Change, Edit};
use leasehold::{
    Aggregate, Batch, Broker, Destination, Discard, Error, Handled, Outcome, Position, Run,
    Subscription, each,
};

const HORIZON: Position = Position::TrimHorizon;

type Seen = Arc<Mutex<Vec<(String, Option<u64>, String)>>>;

/// A broker that records each record's sequence number, sub-sequence number and text in `seen`. Its
/// handler fails on the text `bad`.
fn noting(scene: &Scene, seen: &Seen, subscription: Subscription, bad: &'static str) -> Broker {
    let seen = seen.clone();
    let handler = each(move |record: leasehold::Record| {
        let text = String::from_utf8_lossy(&record.data).into_owned();
        let result = if text == bad { Err("bad".into()) } else { Ok(()) };
        if result.is_ok() {
            let key = record.partition_key.clone().unwrap_or_default();
            let noted = (record.sequence.to_string(), record.sub_sequence, format!("{key}={text}"));
            seen.lock().unwrap().push(noted);
        }
        std::future::ready(result)
    });
    scene.broker().subscribe(subscription.start_at(HORIZON), handler)
}

fn aggregate(users: u64) -> Aggregate {
    (0..users).fold(Aggregate::default(), |packed, n| packed.user(&format!("k{n}"), n.to_string()))
}

fn subscription() -> Subscription {
    Subscription::new(name())
}

#[seeded::test]
async fn user_records_are_delivered_singly_and_checkpointed_together() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "plain", "before").unwrap();
    scene.stream.put(&shard, "a", aggregate(5).seal()).unwrap();
    scene.stream.put(&shard, "plain", "after").unwrap();
    let summary = noting(&scene, &seen, subscription(), "").run(scene.once()).await.unwrap();
    assert_eq!(summary.records, 7);
    let mut expected = vec![("1".to_owned(), None, "plain=before".to_owned())];
    expected.extend((0..5).map(|n| ("2".to_owned(), Some(n), format!("k{n}={n}"))));
    expected.push(("3".to_owned(), None, "plain=after".to_owned()));
    assert_eq!(*seen.lock().unwrap(), expected);
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
    assert_eq!(scene.table.row(&shard).await.partial, None);
}

/// This happens after a reshard. The KCL drops such an aggregate.
#[seeded::test]
async fn user_records_outside_the_shards_hash_range_are_delivered_and_counted() {
    let scene = Scene::new(2);
    let seen = Seen::default();
    for shard in 0..2 {
        scene.stream.put(&scene.shard(shard), "a", aggregate(20).seal()).unwrap();
    }
    let summary = noting(&scene, &seen, subscription(), "").run(scene.once()).await.unwrap();
    assert_eq!((summary.records, seen.lock().unwrap().len()), (40, 40));
    assert_eq!(summary.outside_hash_range, 20, "each key belongs to one of the two shards");
}

#[seeded::test]
async fn shard_resumes_in_the_middle_of_an_aggregate() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "plain", "before").unwrap();
    scene.stream.put(&shard, "a", aggregate(100).seal()).unwrap();
    let broker = noting(&scene, &seen, subscription().batch_size(7), "40");
    let error = broker.run(Run::lasting(Duration::from_secs(20))).await.unwrap_err();
    assert_matches!(error, Error::Failed { .. });
    let row = scene.table.row(&shard).await;
    assert_eq!(row.checkpoint.as_ref().map(|at| at.as_str()), Some("1"), "before the aggregate");
    let partial = row.progress().partial.unwrap();
    assert_eq!((partial.sequence.as_str(), partial.done), ("2", 40));
    assert_eq!(seen.lock().unwrap().len(), 41);
    let broker = noting(&scene, &seen, subscription(), "");
    broker.run(scene.once()).await.unwrap();
    let subs: Vec<_> = seen.lock().unwrap().iter().filter_map(|(_, sub, _)| *sub).collect();
    assert_eq!(subs, (0..100).collect::<Vec<_>>(), "each once");
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("2"));
}

/// Stops after 4 user records of an aggregate, sets the checkpoint to 1 from outside, and records
/// what the next run reads.
async fn move_checkpoint_to_1_after_4_user_records(scene: &Scene, seen: &Seen) {
    let shard = scene.shard(0);
    let broker = noting(scene, seen, subscription().batch_size(1), "4");
    let _ = broker.run(Run::lasting(Duration::from_secs(5))).await;
    assert_eq!(scene.table.row(&shard).await.progress().partial.unwrap().done, 4);
    let checkpoint = Edit::Set("1".parse().unwrap());
    scene.table.edit(&shard, Change { checkpoint, ..Change::default() }).await;
    seen.lock().unwrap().clear();
    noting(scene, seen, subscription(), "").run(scene.once()).await.unwrap();
}

#[seeded::test]
async fn moved_checkpoint_voids_progress_inside_an_aggregate() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "a", aggregate(10).seal()).unwrap();
    scene.stream.put(&shard, "b", aggregate(10).seal()).unwrap();
    // Another consumer, which knows only the four basic attributes, finishes the first aggregate.
    move_checkpoint_to_1_after_4_user_records(&scene, &seen).await;
    let sequences: Vec<_> = seen.lock().unwrap().iter().map(|(at, ..)| at.clone()).collect();
    assert_eq!(sequences, ["2"; 10]);
}

/// The aggregate's finished user records are part of the replay.
#[seeded::test]
async fn rewound_checkpoint_voids_progress_inside_an_aggregate() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "k", "one").unwrap();
    scene.stream.put(&shard, "k", "two").unwrap();
    scene.stream.put(&shard, "a", aggregate(10).seal()).unwrap();
    move_checkpoint_to_1_after_4_user_records(&scene, &seen).await;
    let texts: Vec<_> = seen.lock().unwrap().iter().map(|(.., text)| text.clone()).collect();
    let users = (0..10).map(|n| format!("k{n}={n}"));
    assert_eq!(texts, ["k=two".to_owned()].into_iter().chain(users).collect::<Vec<_>>());
}

#[seeded::test]
async fn aggregate_lookalike_is_one_plain_record() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    let sealed = aggregate(3).seal();
    let mut wrong_digest = sealed.to_vec();
    *wrong_digest.last_mut().unwrap() ^= 1;
    let plain = [
        sealed[..4].to_vec(),
        [&sealed[..4], &b"garbage that is longer than a digest"[..]].concat(),
        wrong_digest,
        sealed[..sealed.len() - 1].to_vec(),
    ];
    for data in plain {
        scene.stream.put(&shard, "k", data).unwrap();
    }
    noting(&scene, &seen, subscription(), "").run(scene.once()).await.unwrap();
    let subs: Vec<_> = seen.lock().unwrap().iter().map(|(_, sub, _)| *sub).collect();
    assert_eq!(subs, [None; 4]);
}

#[seeded::test]
async fn empty_aggregate_is_checkpointed() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "k", Aggregate::default().user("k", "1").seal()).unwrap();
    // An unknown field, and nothing else.
    scene.stream.put(&shard, "k", Aggregate::seal_message(&[0x28, 0x01])).unwrap();
    let summary = noting(&scene, &seen, subscription(), "").run(scene.once()).await.unwrap();
    assert_eq!(summary.records, 1);
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("2"));
}

#[derive(Clone, Default)]
struct Letters(Arc<Mutex<Vec<FailedBatch>>>);

impl Destination for Letters {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        self.0.lock().unwrap().push(batch.clone());
        Ok(())
    }
}

/// §broken-aggregate
#[seeded::test]
async fn a_broken_aggregate_takes_the_failure_path_alone() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "k", "1").unwrap();
    scene.stream.put(&shard, "k", broken()).unwrap();
    scene.stream.put(&shard, "k", "3").unwrap();
    let broker = noting(&scene, &seen, subscription(), "");
    let Err(Error::Failed { summary, failures }) =
        broker.run(Run::lasting(Duration::from_secs(5))).await
    else {
        panic!("a broken aggregate should block the shard")
    };
    assert_eq!(summary.shards[0].outcome, Outcome::Failed);
    assert!(failures[0].to_string().contains("partition key 9"), "{failures:?}");
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
    let letters = Letters::default();
    let broker = noting(&scene, &seen, subscription().on_failure(letters.clone()), "");
    broker.run(scene.once()).await.unwrap();
    let put = letters.0.lock().unwrap().clone();
    assert_eq!((put.len(), put[0].reason), (1, GivenUp::BrokenAggregate));
    assert_eq!(put[0].records[0].data, broken(), "the data is unchanged");
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
    assert_eq!(seen.lock().unwrap().len(), 2);
}

/// An aggregate with a valid digest whose record refers to a missing partition key.
fn broken() -> bytes::Bytes {
    Aggregate::seal_message(&[0x1A, 0x05, 0x08, 0x09, 0x1A, 0x01, b'x'])
}

/// The broken aggregate directly follows the last user record of a good one.
#[seeded::test]
async fn broken_aggregate_does_not_affect_earlier_user_records() {
    for lanes in [1, 2] {
        for policy in ["destination", "discard", "none"] {
            let scene = Scene::new(1);
            let (shard, seen, letters) = (scene.shard(0), Seen::default(), Letters::default());
            scene.stream.put(&shard, "k0", aggregate(5).seal()).unwrap();
            scene.stream.put(&shard, "k0", broken()).unwrap();
            scene.stream.put(&shard, "k0", "after").unwrap();
            let subscription =
                subscription().parallelization_factor(NonZeroUsize::new(lanes).unwrap());
            let subscription = match policy {
                "destination" => subscription.on_failure(letters.clone()),
                "discard" => subscription.on_failure(Discard),
                _ => subscription,
            };
            let result = noting(&scene, &seen, subscription, "").run(scene.once()).await;
            let mut texts: Vec<_> =
                seen.lock().unwrap().iter().map(|(.., text)| text.clone()).collect();
            texts.sort();
            let (mut expected, case) =
                (vec!["k0=0", "k1=1", "k2=2", "k3=3", "k4=4"], (lanes, policy));
            if policy == "none" {
                let Err(Error::Failed { summary, .. }) = result else { panic!("{case:?}") };
                assert_eq!(summary.given_up, 0, "{case:?}");
                assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
            } else {
                assert_eq!(result.unwrap().given_up, 1, "{case:?}");
                assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
                expected.push("k0=after");
                expected.sort_unstable();
            }
            assert_eq!(texts, expected, "{case:?}");
            let put = letters.0.lock().unwrap();
            let reasons: Vec<_> =
                put.iter().map(|batch| (batch.records.len(), batch.reason)).collect();
            let given_up = [(1, GivenUp::BrokenAggregate)];
            assert_eq!(reasons, given_up[..usize::from(policy == "destination")], "{case:?}");
        }
    }
}

/// Reads an aggregate of ten user records without retries; `handler` must fail on the fifth.
/// Returns the texts of each given-up batch.
async fn failing_on_the_fifth(handler: impl leasehold::Handler, bisects: bool) -> Vec<String> {
    let scene = Scene::new(1);
    let (shard, letters) = (scene.shard(0), Letters::default());
    scene.stream.put(&shard, "a", aggregate(10).seal()).unwrap();
    let subscription = subscription()
        .start_at(HORIZON)
        .on_failure(letters.clone())
        .maximum_retry_attempts(0)
        .bisect_batch_on_error(bisects);
    scene.broker().subscribe(subscription, handler).run(scene.once()).await.unwrap();
    let put = letters.0.lock().unwrap();
    let texts = |batch: &FailedBatch| {
        let texts = batch.records.iter().map(|record| String::from_utf8_lossy(&record.data));
        texts.collect::<Vec<_>>().join(" ")
    };
    put.iter().map(texts).collect()
}

/// User records share a sequence number, so a reported failure names all of them. The handler works
/// in chunks, like a function that receives a batch in several requests.
#[seeded::test]
async fn finished_user_records_survive_a_reported_failure() {
    for (requests_of, bisects) in [(1, false), (2, false), (1, true), (2, true)] {
        let handled: Arc<Mutex<Vec<String>>> = Arc::default();
        let noted = handled.clone();
        let handler = move |batch: Batch| {
            let mut done = 0;
            for request in batch.chunks(requests_of) {
                if let Some(bad) = request.iter().find(|record| record.sub_sequence == Some(4)) {
                    return std::future::ready(Handled::Failed(vec![bad.sequence.clone()]));
                }
                let texts = request.iter().map(|record| String::from_utf8_lossy(&record.data));
                noted.lock().unwrap().extend(texts.map(std::borrow::Cow::into_owned));
                done += request.len();
                mark_done(&batch, done);
            }
            std::future::ready(Handled::All)
        };
        let given_up = failing_on_the_fifth(handler, bisects).await;
        let case = (requests_of, bisects);
        assert_eq!(given_up, ["4"], "{case:?}");
        let rest = (0..10).filter(|n| *n != 4).map(|n: u64| n.to_string());
        assert_eq!(*handled.lock().unwrap(), rest.collect::<Vec<_>>(), "each once, {case:?}");
    }
}

/// A per-record handler cannot report a failure of another record.
#[seeded::test]
async fn per_record_handler_fails_only_its_own_record() {
    for named in ["1", "99"] {
        let handler = each(move |record: leasehold::Record| {
            std::future::ready(match record.sub_sequence {
                Some(4) => Handled::Failed(vec![named.parse().unwrap()]),
                _ => Handled::All,
            })
        });
        assert_eq!(failing_on_the_fifth(handler, true).await, ["4"], "{named}");
    }
    let scene = Scene::new(1);
    let (shard, handed_over) = (scene.shard(0), scene.notes.clone());
    scene.put(&shard, 1..=5);
    let handler = each(move |record: leasehold::Record| {
        handed_over.add("", &record.data);
        std::future::ready(match record.sequence.as_str() {
            "2" => Handled::Failed(vec!["4".parse().unwrap()]),
            _ => Handled::All,
        })
    });
    let subscription = subscription().start_at(HORIZON).maximum_retry_attempts(0);
    let subscription = subscription.on_failure(Discard).bisect_batch_on_error(true);
    scene.broker().subscribe(subscription, handler).run(scene.once()).await.unwrap();
    let mut all = scene.notes.sorted();
    all.dedup();
    assert_eq!(all, ["1", "2", "3", "4", "5"], "no record is checkpointed without being delivered");
}

#[seeded::test]
async fn without_de_aggregation_an_aggregate_is_one_record() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "k", aggregate(5).seal()).unwrap();
    let broker = noting(&scene, &seen, subscription().deaggregate(false), "");
    assert_eq!(broker.run(scene.once()).await.unwrap().records, 1);
}

#[seeded::test]
async fn lanes_split_an_aggregate_by_user_record_key() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    for round in 0..20 {
        let packed = (0..10).fold(Aggregate::default(), |packed, n| {
            packed.user(&format!("k{n}"), format!("{round}"))
        });
        scene.stream.put(&shard, "k", packed.seal()).unwrap();
    }
    let seen: Arc<Mutex<Vec<(String, u32)>>> = Arc::default();
    let noted = seen.clone();
    let handler = move |batch: Batch| {
        let noted = noted.clone();
        async move {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(1..50))).await;
            for record in batch.iter() {
                let round = String::from_utf8_lossy(&record.data).parse().unwrap();
                noted.lock().unwrap().push((record.partition_key.clone().unwrap(), round));
            }
        }
    };
    let subscription = subscription()
        .start_at(HORIZON)
        .batch_size(3)
        .parallelization_factor(NonZeroUsize::new(4).unwrap());
    scene.broker().subscribe(subscription, handler).run(scene.once()).await.unwrap();
    let seen = seen.lock().unwrap().clone();
    assert_eq!(seen.len(), 200);
    for n in 0..10 {
        let of_key = seen.iter().filter(|(key, _)| *key == format!("k{n}"));
        assert!(of_key.map(|(_, round)| *round).eq(0..20), "k{n}");
    }
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("20"));
}

/// This happens after a switch to an event source mapping's handler, or an import from the KCL.
#[seeded::test]
async fn partly_done_aggregate_comes_whole_without_deaggregation() {
    let scene = Scene::new(1);
    let (shard, seen) = (scene.shard(0), Seen::default());
    scene.stream.put(&shard, "k", aggregate(9).seal()).unwrap();
    let broker = noting(&scene, &seen, subscription(), "4");
    broker.run(Run::lasting(Duration::from_secs(20))).await.unwrap_err();
    assert_eq!(scene.table.row(&shard).await.progress().partial.unwrap().done, 4);
    let broker = noting(&scene, &seen, subscription().deaggregate(false), "");
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.bytes), (1, aggregate(9).seal().len() as u64));
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
    assert_eq!(scene.table.row(&shard).await.partial, None);
}
