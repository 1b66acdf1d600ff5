//! Overlapping runs read a stream completely, and in order per key, across three splits and two
//! merges (§parents-first). Two emulators complement each other: the in-process one names no
//! children and reports no lag, while kinesis-local does both but is slow.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::{Batch, Broker, DynamoLeaseStore, Position, Reason, Run, Subscription};
use leasehold_testkit::dynamo::{Dynamo, Options};
use leasehold_testkit::kinesis::{self, Kinesis};
use leasehold_testkit::kinesis_local::KinesisLocal;
use leasehold_testkit::producer::{Amount, Number, Producer};
use tokio::time::{sleep, timeout};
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

    /// The number of distinct records delivered per key.
    fn counts(&self) -> BTreeMap<u32, usize> {
        self.first().into_iter().map(|(key, seen)| (key, seen.len())).collect()
    }

    async fn all(&self) {
        while self.counts().values().sum::<usize>() < RECORDS as usize {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Puts the records slowly enough for the runs to share the shards, and reshards after each sixth.
async fn put_and_reshard(kinesis: &Kinesis) {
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
    let run = |name: &'static str, wait: u64, stop: CancellationToken| {
        let broker = broker();
        async move {
            sleep(Duration::from_secs(wait)).await;
            // The run is stopped long before this; the time allows for slow machines.
            let run = Run::lasting(Duration::from_secs(180)).named(name).stopped_by(stop);
            broker.run(run).await.unwrap()
        }
    };
    let life = async {
        put_and_reshard(kinesis).await;
        // One run stops while records remain, and the others at the end.
        first.cancel();
        let all = timeout(Duration::from_secs(45), delivered.all()).await;
        others.cancel();
        let rows = dynamo.rows(TABLE).await;
        assert!(all.is_ok(), "not all records came: {:#?} {rows:#?}", delivered.counts());
    };
    let (one, two, three, ()) = tokio::join!(
        run("one", 0, first.clone()),
        run("two", 1, others.clone()),
        run("three", 2, others.clone()),
        life
    );
    for (key, seen) in delivered.first() {
        let expected: Vec<_> = (0..RECORDS / u64::from(KEYS)).collect();
        assert_eq!(seen, expected, "the records of key {key} in the order of their first delivery");
    }
    let read: Vec<_> = [&one, &two, &three].iter().map(|summary| summary.records).collect();
    println!("records of each run: {read:?}");
    assert!(read.iter().filter(|records| **records > 0).count() >= 2, "{read:?}");
    assert!([&one, &two, &three].iter().all(|summary| summary.lost == 0));

    let rest = Run::lasting(Duration::from_secs(20)).stop_when_caught_up(true);
    let rest = broker().run(rest).await.unwrap();
    assert_eq!((rest.records, rest.reason), (0, Reason::CaughtUp));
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
#[ignore = "needs kinesis-local (Node): make test"]
async fn resharded_history_is_complete_and_ordered_on_kinesis_local() {
    history(&KinesisLocal::start().await.kinesis).await;
}
