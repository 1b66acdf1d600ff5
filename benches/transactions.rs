//! The throughput of exactly-once writes, against a bare loop over the same SDK that makes the same transactions.
//!
//! Both run in turn in this process, with the stand-ins, and add up the payments of `examples/balances`. Each is timed
//! from its first call to its last reply. `cargo bench --all-features --bench transactions -- RECORDS PAIRS`.

#[path = "../examples/balances/handler.rs"]
mod handler;

use std::time::Duration;

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use aws_sdk_kinesis::types::{PutRecordsRequestEntry, ShardIteratorType};
use futures_util::future::join_all;
use leasehold::lease::LeaseKey;
use leasehold::{Batch, Broker, DynamoLeaseStore, LeaseStore, Position, Run, Subscription};
use leasehold_testkit::dynamo::Dynamo;
use leasehold_testkit::kinesis::Kinesis;
use serde_json::json;
use tokio::time::Instant;

const STREAM: &str = "payments";
const LEASES: &str = "leases";
const OWNER: &str = "run/00000000000000000000000000000000";
const NOW_MS: u64 = 1_800_000_000_000;
const BATCH: usize = 100;
const ACCOUNTS: u64 = 10;

#[tokio::main]
async fn main() {
    let mut numbers = std::env::args().filter_map(|argument| argument.parse().ok());
    let (records, pairs) = (numbers.next().unwrap_or(100_000), numbers.next().unwrap_or(7).max(1));
    for shards in [1, 4] {
        let kinesis = Kinesis::start(Default::default()).await;
        kinesis.create_stream(STREAM, shards).await;
        put(&kinesis, records).await;
        let mut ratios = Vec::new();
        for pair in 1..=pairs {
            let bare = rate(records, async |dynamo| bare(&kinesis, dynamo).await).await;
            let ours = rate(records, async |dynamo| broker(&kinesis, dynamo).await).await;
            println!("{shards} shards, pair {pair}: bare {bare:.0}/s, leasehold {ours:.0}/s");
            ratios.push(ours / bare);
        }
        ratios.sort_by(f64::total_cmp);
        let (least, median, most) = (ratios[0], ratios[ratios.len() / 2], ratios[ratios.len() - 1]);
        println!("{shards} shards: {median:.2} of the bare loop (from {least:.2} to {most:.2})\n");
    }
}

async fn put(kinesis: &Kinesis, records: u64) {
    for first in (0..records).step_by(500) {
        let entry = |number: u64| {
            let account = format!("account-{}", number % ACCOUNTS);
            let data = json!({ "account": account, "amount": 1 }).to_string().into_bytes();
            PutRecordsRequestEntry::builder()
                .partition_key(account)
                .data(data.into())
                .build()
                .unwrap()
        };
        let entries = (first..records.min(first + 500)).map(entry).collect();
        let request = kinesis.client().put_records().stream_name(STREAM);
        request.set_records(Some(entries)).send().await.unwrap();
    }
}

/// The records per second of `reader` on new tables. Panics unless it applied each record once.
async fn rate(records: u64, reader: impl AsyncFnOnce(&Dynamo)) -> f64 {
    let dynamo = Dynamo::start(Default::default()).await;
    dynamo.create_lease_table(LEASES).await;
    dynamo.create_table(handler::TABLE, "account", None).await;
    let began = Instant::now();
    reader(&dynamo).await;
    let took = began.elapsed();
    let items = dynamo.client().scan().table_name(handler::TABLE).send().await.unwrap();
    let balances =
        items.items().iter().map(|item| item["balance"].as_n().unwrap().parse::<u64>().unwrap());
    assert_eq!(balances.sum::<u64>(), records);
    records as f64 / took.as_secs_f64()
}

async fn broker(kinesis: &Kinesis, dynamo: &Dynamo) {
    let subscription = Subscription::new(STREAM).start_at(Position::TrimHorizon).batch_size(BATCH);
    let subscription = subscription.pace_reads(false).transaction_tables([handler::TABLE]);
    let broker = Broker::new(kinesis.client(), DynamoLeaseStore::new(dynamo.client(), LEASES));
    let run = Run::lasting(Duration::from_secs(900)).stop_when_caught_up(true);
    broker
        .subscribe(subscription, leasehold::with(handler::TABLE, handler::handle))
        .run(run)
        .await
        .unwrap();
}

async fn bare(kinesis: &Kinesis, dynamo: &Dynamo) {
    let shards = kinesis.shard_ids(STREAM).await.into_iter();
    let loops =
        shards.map(|shard| tokio::spawn(bare_shard(kinesis.client(), dynamo.client(), shard)));
    join_all(loops).await.into_iter().for_each(Result::unwrap);
}

async fn bare_shard(
    kinesis: aws_sdk_kinesis::Client,
    dynamo: aws_sdk_dynamodb::Client,
    shard: String,
) {
    let request = kinesis.get_shard_iterator().stream_name(STREAM).shard_id(&shard);
    let request = request.shard_iterator_type(ShardIteratorType::TrimHorizon);
    let mut iterator = request.send().await.unwrap().shard_iterator;
    // The lease is acquired once, and never renewed.
    let (store, key) =
        (DynamoLeaseStore::new(dynamo.clone(), LEASES), LeaseKey::shard(None, STREAM, &shard));
    store.acquire(&key, &OWNER.into(), None, None).await.unwrap();
    let (mut counter, mut from) = (1, None::<String>);
    loop {
        let page = kinesis.get_records().set_shard_iterator(iterator).send().await.unwrap();
        if page.records.is_empty() {
            return;
        }
        for records in page.records.chunks(BATCH) {
            let batch = Batch::of(records.iter().map(|record| record.data.as_ref())).build();
            let mut actions =
                handler::handle(handler::TABLE, batch).await.unwrap().actions().to_vec();
            let to = records[records.len() - 1].sequence_number.clone();
            actions.push(checkpoint(&shard, counter, from.as_deref(), &to));
            dynamo.transact_write_items().set_transact_items(Some(actions)).send().await.unwrap();
            (counter, from) = (counter + 1, Some(to));
        }
        iterator = page.next_shard_iterator;
    }
}

/// The write to the lease row, as leasehold makes it: from the checkpoint `from` to `to`.
fn checkpoint(shard: &str, counter: u64, from: Option<&str>, to: &str) -> TransactWriteItem {
    let text = |text: &str| AttributeValue::S(text.to_owned());
    let number = |number: u64| AttributeValue::N(number.to_string());
    let names = ["lease_owner", "lease_counter", "checkpoint", "checkpoint_at", "since", "resume"];
    let values = [
        (":if_lease_owner", text(OWNER)),
        (":if_lease_counter", number(counter)),
        (":lease_counter", number(counter + 1)),
        (":checkpoint", text(to)),
        (":checkpoint_at", number(NOW_MS)),
        (":since", number(0)),
        (":resume", AttributeValue::M([("checkpoint".to_owned(), text(to))].into())),
    ];
    let values = values.into_iter().chain(from.map(|from| (":if_checkpoint", text(from))));
    let position =
        from.map_or("attribute_not_exists(#checkpoint)", |_| "#checkpoint = :if_checkpoint");
    let update = Update::builder()
        .table_name(LEASES)
        .key("lease_key", text(LeaseKey::shard(None, STREAM, shard).as_str()))
        .condition_expression(format!(
            "#lease_owner = :if_lease_owner AND {position} AND #lease_counter = :if_lease_counter"
        ))
        .update_expression(
            "SET #lease_counter = :lease_counter, #checkpoint = :checkpoint, #checkpoint_at = :checkpoint_at, \
             #since = :since, #resume = :resume",
        )
        .set_expression_attribute_names(Some(names.map(|name| (format!("#{name}"), name.to_owned())).into()))
        .set_expression_attribute_values(Some(values.map(|(name, value)| (name.to_owned(), value)).collect()));
    TransactWriteItem::builder().update(update.build().unwrap()).build()
}
