//! Stored lease rows, whose fixtures are in `tests/stored`, and the values that saved log lines have.
#![cfg(all(feature = "lambda", feature = "lambda-target"))]

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::Duration;

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::lease::{
    AtCheckpoint, Attempts, Checkpoint, Claim, DynamoLeaseStore, IssuedIterator, LeaseKey,
    LeaseStore, Partial, Paused, ReleasePlan, Resume, Retention, Row, ShardFailure, StreamRow,
};
use leasehold::time::Timestamp;
use leasehold::{Origin, Outcome, Reason};
use leasehold_testkit::dynamo::{Dynamo, Options};
use leasehold_testkit::paused::HeldClock;
use serde_json::{Value, json};

const TABLE: &str = "leases";
const SHARDS: [&str; 2] = ["shardId-000000000000", "shardId-000000000001"];
const TABLE_STREAM: &str = "orders@dynamodb";
const TABLE_SHARD: &str = "shardId-00000001541626099285-f35f62ef";
const CHECKPOINT: &str = "49590338271490256608559692538361571095921575989136588898";
const AGGREGATE: &str = "49590338271490256608559692538361571095921575989136588899";

/// Attributes for which `Row` has no field. The Python tests beside the fixtures open them with the
/// real binaries.
const NOT_IN_ROW: [&str; 9] = [
    "blocked",
    "expires_at",
    "horizon_reset",
    "lane_failure",
    "lanes",
    "owner_load",
    "owner_notes",
    "pending_call",
    "window",
];

/// The same for `StreamRow`.
const NOT_IN_STREAM_ROW: [&str; 9] = [
    "claimed_by",
    "claimed_until",
    "consumption",
    "earlier_on_failure",
    "feeds",
    "filtered",
    "gap_at",
    "on_failure",
    "target_timeout_ms",
];

/// Parts of the keys of rows that are neither a shard's nor a stream's. The Python tests open these too.
const OTHER_ROWS: [&str; 4] = [":window/", ":receipt:", ":rewinds:", ":backfill"];

type Item = HashMap<String, AttributeValue>;

/// The items in a file of DynamoDB JSON, by their descriptions.
fn items(file: &str) -> BTreeMap<String, Item> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(file);
    let text = std::fs::read_to_string(path).unwrap();
    let items: BTreeMap<String, Value> = serde_json::from_str(&text).unwrap();
    assert!(!items.is_empty(), "{file}");
    items.into_iter().map(|(name, json)| (name, item(&json))).collect()
}

fn item(json: &Value) -> Item {
    let members = json.as_object().unwrap().iter();
    members.map(|(name, value)| (name.clone(), attribute(value))).collect()
}

fn attribute(json: &Value) -> AttributeValue {
    let (kind, value) = json.as_object().unwrap().iter().next().unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    match kind.as_str() {
        "S" => AttributeValue::S(text(value)),
        "N" => AttributeValue::N(text(value)),
        "SS" => AttributeValue::Ss(value.as_array().unwrap().iter().map(text).collect()),
        "BOOL" => AttributeValue::Bool(value.as_bool().unwrap()),
        "M" => AttributeValue::M(item(value)),
        _ => panic!("unknown attribute type {kind}"),
    }
}

struct Table {
    dynamo: Dynamo,
    store: DynamoLeaseStore,
    _time: HeldClock,
}

impl Table {
    async fn new() -> Self {
        let _time = HeldClock::start();
        let dynamo = Dynamo::start(Options::default()).await;
        dynamo.create_lease_table(TABLE).await;
        Self { store: DynamoLeaseStore::new(dynamo.client(), TABLE), dynamo, _time }
    }

    /// Writes an item, and returns its stored key.
    async fn put(&self, item: Item) -> String {
        let key = item["lease_key"].as_s().unwrap().clone();
        self.dynamo.put_row(TABLE, &key, item).await;
        key
    }

    async fn shard_row(&self, key: LeaseKey) -> Row {
        self.store.rows(&[key]).await.unwrap().remove(0).unwrap().unwrap()
    }
}

/// A time in the derived rows, which have a different one in each field.
fn time(index: i64) -> Timestamp {
    Timestamp::from_millis(1_700_000_000_000 + index)
}

fn at_checkpoint<T>(value: T) -> Option<AtCheckpoint<T>> {
    Some(AtCheckpoint { checkpoint: Some(CHECKPOINT.parse().unwrap()), value })
}

fn version_1() -> (Row, StreamRow) {
    let shard = Row {
        owner: Some("run/1".into()),
        expiry: Some(time(1)),
        counter: Some(7),
        checkpoint: Some(Checkpoint::At(CHECKPOINT.parse().unwrap())),
        checkpoint_at: Some(time(2)),
        since: Some(time(3)),
        partial: at_checkpoint(Partial { sequence: AGGREGATE.parse().unwrap(), done: 4 }),
        resume: at_checkpoint(Resume {
            iterator: Some(IssuedIterator { iterator: "iterator".into(), at: time(4) }),
            empty_at: Some(time(5)),
            read_until: Some(time(6)),
            ..Resume::default()
        }),
        attempts: at_checkpoint(Attempts { tries: 3, size: Some(50), ..Attempts::default() }),
        parked: Some(["a".into(), "b".into()].into()),
        release: Some(ReleasePlan { owner: "run/1".into(), at: Some(time(7)) }),
        claim: Some(Claim { by: "run/2".into(), until: time(8) }),
        ..Row::default()
    };
    let stream = StreamRow {
        arn: Some("arn:aws:kinesis:us-east-1:123456789012:stream/orders".into()),
        created_at: Some(time(1)),
        opened_at: Some(time(2)),
        paused: Some(Paused),
        ..StreamRow::default()
    };
    (shard, stream)
}

fn version_2() -> (Row, StreamRow) {
    let (shard, stream) = version_1();
    let shard = Row {
        resume: at_checkpoint(Resume {
            told_at: Some(time(9)),
            read_from: Some(time(10)),
            goes_on: true,
            waits_since: Some(time(11)),
            ..shard.resume.unwrap().value
        }),
        attempts: at_checkpoint(Attempts {
            unended: 2,
            left_at: Some(time(12)),
            ..shard.attempts.unwrap().value
        }),
        start_at: Some(time(13)),
        failure: at_checkpoint(ShardFailure {
            why: "the handler failed".into(),
            again_at: time(14),
        }),
        ..shard
    };
    let retention = Some(Retention { lasts: Duration::from_secs(86_400), gone: time(3) });
    (shard, StreamRow { retention, ..stream })
}

#[seeded::test]
async fn every_attribute_of_both_row_versions_opens_with_its_value() {
    let finished =
        Row { counter: Some(9), checkpoint: Some(Checkpoint::ShardEnd), ..Row::default() };
    let key = |shard| LeaseKey::shard(Some("app"), "orders", shard);
    for (version, (shard, stream)) in [("v1", version_1()), ("v2", version_2())] {
        let table = Table::new().await;
        for item in items(&format!("{version}/derived-rows.json")).into_values() {
            table.put(item).await;
        }
        assert_eq!(table.shard_row(key(SHARDS[0])).await, shard, "{version}");
        assert_eq!(table.shard_row(key(SHARDS[1])).await, finished, "{version}");
        let stream_key = LeaseKey::stream(Some("app"), "orders");
        assert_eq!(table.store.read_stream(&stream_key).await.unwrap(), stream, "{version}");
    }
}

/// The store skips optional attributes that it cannot read, so opening without an error is not
/// enough: encoding the opened row must reproduce everything that was stored.
#[seeded::test]
async fn stored_rows_of_each_version_open_whole() {
    let keys = [None, Some("app")].map(|namespace| {
        let shards = SHARDS.map(|shard| LeaseKey::shard(namespace, "orders", shard));
        let streams = ["orders", TABLE_STREAM].map(|stream| LeaseKey::stream(namespace, stream));
        let table_shard = LeaseKey::shard(namespace, TABLE_STREAM, TABLE_SHARD);
        [&shards[..], &streams[..], &[table_shard]].concat()
    });
    let table = Table::new().await;
    let files = (1..=13).chain(15..=20).map(|number| format!("v{number}/rows.json"));
    for file in files.chain(["v19/pace-rows.json"].map(str::to_owned)) {
        for (name, item) in items(&file) {
            let stored_key = table.put(item).await;
            if OTHER_ROWS.iter().any(|part| stored_key.contains(part)) {
                continue;
            }
            let key = keys.iter().flatten().find(|key| key.as_str() == stored_key).unwrap();
            let stored = table.store.read(std::slice::from_ref(key)).await.unwrap().remove(0);
            let opened = match key.is_stream_row() {
                true => table.store.read_stream(key).await.unwrap().attributes(),
                false => table.shard_row(key.clone()).await.attributes(),
            };
            let mut stored = stored.unwrap().unwrap();
            let others = if key.is_stream_row() { &NOT_IN_STREAM_ROW[..] } else { &NOT_IN_ROW };
            stored.retain(|attribute, _| !others.contains(&attribute.as_str()));
            // A pause may name its editor, which only the tool reads.
            stored.entry("paused".into()).and_modify(|paused| paused.clone_from(&opened["paused"]));
            assert_eq!(opened, stored, "{file}: {name}");
        }
    }
}

#[test]
fn the_values_in_a_summary_keep_their_names() {
    let names = [
        (json!(Reason::Deadline), "deadline"),
        (json!(Reason::CaughtUp), "caught_up"),
        (json!(Reason::NothingToTake), "nothing_to_take"),
        (json!(Reason::Finished), "finished"),
        (json!(Reason::Stopped), "stopped"),
        (json!(Reason::Paused), "paused"),
        (json!(Reason::Failed), "failed"),
        (json!(Reason::Idle), "idle"),
        (json!(Reason::Superseded), "superseded"),
        (json!(Outcome::Released), "released"),
        (json!(Outcome::Finished), "finished"),
        (json!(Outcome::Lost), "lost"),
        (json!(Outcome::Failed), "failed"),
        (json!(Outcome::Left), "left"),
        (json!(Origin::Checkpoint), "checkpoint"),
        (json!(Origin::Partial), "partial"),
        (json!(Origin::Resume), "resume"),
        (json!(Origin::OpenedAt), "opened_at"),
        (json!(Origin::StartAt), "start_at"),
        (json!(Origin::Parent), "parent"),
        (json!(Origin::Reset), "reset"),
    ];
    for (value, name) in names {
        assert_eq!(value, name);
    }
}
