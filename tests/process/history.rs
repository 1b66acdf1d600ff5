//! Overlapping runs read a stream completely, and in order per key, across three splits and two
//! merges (§parents-first). Two emulators complement each other: the in-process one names no
//! children and reports no lag, while kinesis-local does both but is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::{Batch, Broker, DynamoLeaseStore, Position, Reason, Run, Subscription};
use leasehold_testkit::dynamo::{Dynamo, Options};
use leasehold_testkit::kinesis::{self, Kinesis};
use leasehold_testkit::kinesis_local::KinesisLocal;
use leasehold_testkit::producer::{Amount, Number, Producer};
use leasehold_testkit::wait::{PATIENCE, until};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const STREAM: &str = "orders";
const TABLE: &str = "leases";
const RECORDS: u64 = 5_000;
const KEYS: u32 = 20;
/// Records per second.
const RATE: u64 = 700;

/// The records as they were delivered, repeats included.
#[derive(Clone, Default)]
struct Delivered(Arc<Mutex<Vec<Number>>>);

impl Delivered {
    fn handler(&self) -> impl leasehold::Handler + use<> {
        let delivered = self.clone();
        move |batch: Batch| {
            let numbers = batch.iter().map(|record| Number::parse(&record.data).expect("ours"));
            delivered.0.lock().unwrap().extend(numbers);
            std::future::ready(())
        }
    }

    /// The first delivery of each record, by key.
    fn first(&self) -> BTreeMap<u32, Vec<u64>> {
        let mut keys = BTreeMap::<u32, Vec<u64>>::new();
        for Number { key, n } in self.0.lock().unwrap().iter() {
            let seen = keys.entry(*key).or_default();
            if !seen.contains(n) {
                seen.push(*n);
            }
        }
        keys
    }

    /// The number of distinct records.
    fn count(&self) -> u64 {
        self.0.lock().unwrap().iter().collect::<BTreeSet<_>>().len() as u64
    }
}

/// Puts the records slowly enough for the runs to share the shards, and reshards after each sixth.
/// Stops the `first` run before the last sixth, so that another must take over.
async fn put_and_reshard(kinesis: &Kinesis, delivered: &Delivered, first: &CancellationToken) {
    let mut producer = Producer::new(kinesis.client(), STREAM).keys(KEYS);
    let ids = kinesis.shard_ids(STREAM).await;
    let mut part = async |records| producer.put_at_rate(RATE, Amount::Records(records)).await.total;
    let sixth = RECORDS / 6;
    let mut put = part(sixth).await;
    let [left, right] = kinesis.split(STREAM, &ids[0]).await;
    put += part(sixth).await;
    kinesis.split(STREAM, &ids[1]).await;
    put += part(sixth).await;
    let merged = kinesis.merge(STREAM, &left, &right).await;
    put += part(sixth).await;
    // A split of a merge of a split, and a merge of that with a part of another split.
    let [_, half] = kinesis.split(STREAM, &merged).await;
    put += part(sixth).await;
    kinesis.merge(STREAM, &half, &neighbour(kinesis, &half).await).await;
    until("the first run's records", async || delivered.count() > 0).await;
    first.cancel();
    put += part(RECORDS - put).await;
    assert_eq!(put, RECORDS);
}

/// The open shard whose hash range follows this one's.
async fn neighbour(kinesis: &Kinesis, shard: &str) -> String {
    let shards = kinesis.shards(STREAM).await;
    let bounds = |shard: &aws_sdk_kinesis::types::Shard| {
        let range = shard.hash_key_range().unwrap();
        let bound = |text: &str| text.parse::<u128>().unwrap();
        (bound(range.starting_hash_key()), bound(range.ending_hash_key()))
    };
    let (_, end) = bounds(shards.iter().find(|found| found.shard_id() == shard).unwrap());
    let is_open = |shard: &&aws_sdk_kinesis::types::Shard| {
        shard.sequence_number_range().unwrap().ending_sequence_number().is_none()
    };
    let next = shards.iter().filter(is_open).find(|shard| bounds(shard).0 == end + 1);
    next.unwrap().shard_id().to_owned()
}

async fn history(kinesis: &Kinesis) {
    let dynamo = Dynamo::start(Options::default()).await;
    dynamo.create_lease_table(TABLE).await;
    kinesis.create_stream(STREAM, 4).await;
    let delivered = Delivered::default();
    let broker = || {
        let subscription = Subscription::new(STREAM)
            .start_at(Position::TrimHorizon)
            .poll(Duration::from_millis(200));
        Broker::new(kinesis.client(), DynamoLeaseStore::new(dynamo.client(), TABLE))
            .subscribe(subscription, delivered.handler())
    };
    let (first, others) = (CancellationToken::new(), CancellationToken::new());
    let run = async |name: &str, stop: &CancellationToken| {
        let run = Run::lasting(Duration::from_secs(900)).margin(Duration::from_secs(60));
        broker().run(run.named(name).stopped_by(stop.clone())).await.unwrap()
    };
    // The others join once the first is at work.
    let join = async |name: &str, delay: u64| {
        until("the first run's records", async || delivered.count() > 0).await;
        sleep(Duration::from_secs(delay)).await;
        run(name, &others).await
    };
    let life = async {
        put_and_reshard(kinesis, &delivered, &first).await;
        until("all records", async || delivered.count() == RECORDS).await;
        others.cancel();
    };
    let (one, two, three, ()) =
        tokio::join!(run("one", &first), join("two", 1), join("three", 2), life);
    for (key, seen) in delivered.first() {
        let expected: Vec<_> = (0..RECORDS / u64::from(KEYS)).collect();
        assert_eq!(seen, expected, "the records of key {key} in the order of their first delivery");
    }
    let read: Vec<_> = [&one, &two, &three].iter().map(|summary| summary.records).collect();
    println!("records of each run: {read:?}");
    assert!(read.iter().filter(|records| **records > 0).count() >= 2, "{read:?}");

    let rest = Run::lasting(PATIENCE).stop_when_caught_up(true);
    let rest = broker().run(rest).await.unwrap();
    assert_eq!(rest.reason, Reason::CaughtUp);
    // A lease that a stalled machine has fenced leaves records after its checkpoint.
    assert!(rest.records == 0 || one.lost + two.lost + three.lost > 0, "{rest:?}");
    let rows = dynamo.rows(TABLE).await;
    let ended = |row: &&leasehold_testkit::dynamo::Row| {
        row.get("checkpoint").is_some_and(|value| value.as_s().is_ok_and(|at| at == "SHARD_END"))
    };
    assert_eq!(rows.values().filter(ended).count(), 7, "three splits and two merges end 7 shards");
}

#[tokio::test(flavor = "multi_thread")]
async fn resharded_history_is_complete_and_ordered_in_process() {
    history(&Kinesis::start(kinesis::Options::default()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kinesis-local (Node): make test-all"]
async fn resharded_history_is_complete_and_ordered_on_kinesis_local() {
    history(&KinesisLocal::start().await.kinesis).await;
}
