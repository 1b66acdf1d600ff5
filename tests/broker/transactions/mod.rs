//! Exactly-once writes to DynamoDB (§exactly-once), through the SDK and the stand-in, on a paused clock. The handlers
//! add 1 to an item per record, so every count must end at 1.

mod faults;
mod first_handlers;
mod large_batches;
pub(crate) mod service;
mod shared_items;
pub(crate) mod shared_table;
mod sizes;
mod unseen_records;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_sdk_dynamodb::types::builders::UpdateBuilder;
use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use leasehold::destination::{DestinationError, FailedBatch, GivenUp};
use leasehold::handler::Count;
use leasehold::handler::mark_done;
use leasehold::time::Timestamp;
use leasehold::{
    Aggregate, Batch, Broker, Destination, Error, Filter, Handled, Handler, HandlerError,
    MemoryLeaseStore, Position, Record, Run, Subscription, Summary, Writes, each, each_with, with,
};

use self::service::{COUNTS, LEASES, Service};
use crate::support::{Scene, name};

fn text(record: &Record) -> String {
    String::from_utf8(record.data.to_vec()).unwrap()
}

fn increment(id: &str) -> UpdateBuilder {
    Update::builder()
        .table_name(COUNTS)
        .key("id", AttributeValue::S(id.to_owned()))
        .update_expression("ADD n :one")
        .expression_attribute_values(":one", AttributeValue::N("1".to_owned()))
}

fn action(update: UpdateBuilder) -> TransactWriteItem {
    TransactWriteItem::builder().update(update.build().unwrap()).build()
}

fn increments(batch: &[Record]) -> Writes {
    batch.iter().map(|record| action(increment(&text(record)))).collect()
}

fn once_each(ids: impl IntoIterator<Item = impl ToString>) -> BTreeMap<String, u32> {
    ids.into_iter().map(|id| (id.to_string(), 1)).collect()
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon).transaction_tables([COUNTS])
}

/// One shard and DynamoDB, with a record of the handler's calls and the given-up records.
struct Stage {
    scene: Scene,
    service: Service,
    /// The size of every batch.
    calls: Arc<Mutex<Vec<usize>>>,
    given_up: GivenUpRecords,
}

#[derive(Clone, Default)]
struct GivenUpRecords(Arc<Mutex<Vec<(String, GivenUp)>>>);

impl Destination for GivenUpRecords {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        let records = batch.records.iter().map(|record| (text(record), batch.reason));
        self.0.lock().unwrap().extend(records);
        Ok(())
    }
}

impl Stage {
    fn with(texts: impl IntoIterator<Item = impl ToString>) -> Self {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), texts);
        let (calls, given_up) = Default::default();
        Self { scene, service: Service::new(), calls, given_up }
    }

    /// One aggregate of this many user records.
    fn with_aggregate(users: u32) -> Self {
        let stage = Self::with([""; 0]);
        let packed = (0..users).fold(Aggregate::default(), |all, n| all.user("key", n.to_string()));
        stage.scene.stream.put(&stage.scene.shard(0), "key", packed.seal()).unwrap();
        stage
    }

    fn broker(&self, subscription: Subscription, handler: impl Handler) -> Broker {
        let clock = self.scene.clock.clone();
        let broker = Broker::new(self.scene.stream.clone(), self.service.store(clock.clone()));
        broker.clock(clock).subscribe(subscription, handler)
    }

    fn writing(&self, subscription: Subscription, writes: fn(&[Record]) -> Writes) -> Broker {
        let calls = self.calls.clone();
        self.broker(subscription, move |batch: Batch| {
            calls.lock().unwrap().push(batch.len());
            std::future::ready(writes(&batch))
        })
    }

    async fn run(&self, subscription: Subscription) -> Result<Summary, Error> {
        self.writing(subscription, increments).run(self.scene.once()).await
    }

    /// A subscription that gives a batch up after its first failed attempt.
    fn without_retries(&self) -> Subscription {
        subscription().maximum_retry_attempts(0).on_failure(self.given_up.clone())
    }

    fn calls(&self) -> Vec<usize> {
        self.calls.lock().unwrap().clone()
    }

    fn given_up(&self) -> Vec<(String, GivenUp)> {
        self.given_up.0.lock().unwrap().clone()
    }
}

#[seeded::test]
async fn each_batch_is_one_transaction_with_its_checkpoint() {
    let stage = Stage::with(0..25);
    assert_eq!(stage.run(subscription().batch_size(10)).await.unwrap().records, 25);
    assert_eq!(stage.run(subscription()).await.unwrap().records, 0);
    assert_eq!((stage.service.counts(), stage.calls()), (once_each(0..25), vec![10, 10, 5]));
    let checkpoints = stage.service.transactions().into_iter().map(|request| {
        let lease = &request.body["TransactItems"].as_array().unwrap().last().unwrap()["Update"];
        assert_eq!(lease["TableName"], LEASES);
        lease["ExpressionAttributeValues"][":checkpoint"]["S"].as_str().unwrap().to_owned()
    });
    assert_eq!(checkpoints.collect::<Vec<_>>(), ["10", "20", "25"]);
}

#[seeded::test]
async fn a_batch_without_writes_needs_no_transaction() {
    let stage = Stage::with(0..5);
    let broker = stage.writing(subscription(), |_| Writes::new());
    let summary = broker.run(stage.scene.once()).await.unwrap();
    assert_eq!(summary.shards[0].checkpoint.as_deref(), Some("5"));
    assert_eq!(stage.service.transactions().len(), 0);
}

#[seeded::test]
async fn per_record_handler_gets_one_transaction_per_record() {
    let stage = Stage::with(["a", "a", "b"]);
    let handler = each(|record: Record| async move { increments(&[record]) });
    stage.broker(subscription(), handler).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), [("a".to_owned(), 2), ("b".to_owned(), 1)].into());
    assert_eq!(stage.service.transactions().len(), 3);
}

#[seeded::test]
async fn handlers_with_state_commit_their_writes() {
    let stage = Stage::with(0..3);
    let whole = with((), |(), batch| async move { anyhow::Ok(increments(&batch)) });
    stage.broker(subscription(), whole).run(stage.scene.once()).await.unwrap();
    assert_eq!((stage.service.counts(), stage.service.transactions().len()), (once_each(0..3), 1));

    let stage = Stage::with(0..3);
    let single = each_with((), |(), _, record| async move { anyhow::Ok(increments(&[record])) });
    stage.broker(subscription(), single).run(stage.scene.once()).await.unwrap();
    assert_eq!((stage.service.counts(), stage.service.transactions().len()), (once_each(0..3), 3));
}

#[seeded::test]
async fn more_than_99_actions_are_split_and_the_size_is_remembered() {
    let stage = Stage::with(0..99);
    stage.run(stage.without_retries()).await.unwrap();
    assert_eq!((stage.service.counts(), stage.calls()), (once_each(0..99), vec![99]));

    let stage = Stage::with(0..300);
    let summary = stage.run(stage.without_retries()).await.unwrap();
    assert_eq!(stage.calls(), [100, 99, 1, 99, 99, 2]);
    assert_eq!((stage.service.counts(), summary.failed_records), (once_each(0..300), 0));
}

/// §hanging-calls, §size-is-no-fault: bisecting is off.
#[seeded::test]
async fn a_timeout_splits_the_batch_and_gives_up_only_the_hanging_record() {
    let stage = Stage::with(["a", "b", "hang", "c"]);
    let handler = |batch: Batch| async move {
        if batch.iter().any(|record| record.data == "hang") {
            std::future::pending::<()>().await;
        }
        increments(&batch)
    };
    let subscription = crate::support::with_timeout(Duration::from_secs(5))
        .transaction_tables([COUNTS])
        .maximum_retry_attempts(0)
        .on_failure(stage.given_up.clone());
    stage.broker(subscription, handler).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(["a", "b", "c"]));
    assert_eq!(stage.given_up(), [("hang".to_owned(), GivenUp::RetryAttemptsExhausted)]);
}

#[seeded::test]
async fn writes_that_name_an_item_twice_are_split() {
    let stage = Stage::with(["a", "b", "a", "c"]);
    stage.run(stage.without_retries()).await.unwrap();
    let counts: Vec<_> = stage.service.counts().into_values().collect();
    assert_eq!((counts, stage.calls()), (vec![2, 1, 1], vec![4, 2, 2]));
}

#[seeded::test]
async fn more_than_4_mb_are_split_without_being_sent() {
    let stage = Stage::with(0..12);
    let padded = |batch: &[Record]| {
        let update =
            |record| increment(&text(record)).update_expression("ADD n :one SET filler = :pad");
        let pad = || AttributeValue::S("x".repeat(390_000));
        batch
            .iter()
            .map(|record| action(update(record).expression_attribute_values(":pad", pad())))
            .collect()
    };
    let summary = stage.writing(stage.without_retries(), padded).run(stage.scene.once()).await;
    assert_eq!((summary.unwrap().records, stage.calls()), (12, vec![12, 6, 6]));
    assert_eq!(stage.service.transactions().len(), 2);
}

#[seeded::test]
async fn a_record_whose_writes_cannot_fit_fails_alone() {
    let writes = |batch: &[Record]| {
        let ids = batch.iter().flat_map(|record| match text(record) {
            huge if huge == "huge" => (0..100).map(|n| n.to_string()).collect(),
            id => vec![id],
        });
        ids.map(|id| action(increment(&id))).collect()
    };
    let stage = Stage::with(["a", "huge", "b"]);
    let blocked = stage.writing(subscription(), writes).run(stage.scene.once()).await.unwrap_err();
    assert!(blocked.to_string().contains("99 actions"), "{blocked}");
    assert_eq!(stage.service.counts(), once_each(["a"]));

    let subscription = subscription().on_failure(stage.given_up.clone());
    stage.writing(subscription, writes).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(["a", "b"]));
    assert_eq!(stage.given_up(), [("huge".to_owned(), GivenUp::RecordTooLarge)]);
}

/// The parked key's records lie between others, which must not be committed ahead of the checkpoint.
#[seeded::test]
async fn a_failed_condition_is_a_failed_attempt_and_its_key_can_be_parked() {
    let stage = Stage::with(["a", "bad", "b", "c", "d", "bad", "e", "f"]);
    let writes = |batch: &[Record]| {
        let update = |id: String| {
            increment(&id)
                .set_condition_expression((id == "bad").then(|| "attribute_exists(n)".into()))
        };
        batch.iter().map(text).map(update).map(action).collect()
    };
    let policy = stage.without_retries().bisect_batch_on_error(true).park_failing_keys(true);
    stage.writing(policy.batch_size(4), writes).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(["a", "b", "c", "d", "e", "f"]));
    let reasons: Vec<_> = stage.given_up().into_iter().map(|(_, reason)| reason).collect();
    assert_eq!(reasons, [GivenUp::RetryAttemptsExhausted, GivenUp::KeyParked]);
}

#[seeded::test]
async fn filtered_records_are_checkpointed_with_their_batch() {
    let record = |n: u32| format!(r#"{{"keep":{},"n":{n}}}"#, n % 3);
    let stage = Stage::with((0..30).map(record));
    let filter = Filter::parse(r#"{"data":{"keep":[0]}}"#).unwrap();
    stage.run(subscription().filter(filter).batch_size(4)).await.unwrap();
    assert_eq!(stage.service.counts(), once_each((0..30).step_by(3).map(record)));
}

/// §undecided-fails
#[seeded::test]
async fn record_that_the_filter_cannot_read_counts_once_or_is_given_up() {
    let records = [r#"{"keep":0,"n":1}"#, r#"{"keep":0,"n":NaN}"#, r#"{"keep":0,"n":3}"#];
    let filtering = || subscription().filter(Filter::parse(r#"{"data":{"keep":[0]}}"#).unwrap());

    let stage = Stage::with(records);
    stage.run(filtering()).await.unwrap_err();
    assert_eq!(stage.service.counts(), once_each([records[0]]));
    stage.run(subscription()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(records));

    let stage = Stage::with(records);
    stage.run(filtering().on_failure(stage.given_up.clone())).await.unwrap();
    assert_eq!(stage.service.counts(), once_each([records[0], records[2]]));
    assert_eq!(stage.given_up(), [(records[1].to_owned(), GivenUp::RecordInvalid)]);
}

#[seeded::test]
async fn a_result_that_could_lose_writes_commits_nothing() {
    let foreign =
        |table: &str| Handled::Commit(vec![action(increment("a").table_name(table))].into());
    let plain = Subscription::new(name()).start_at(Position::TrimHorizon);
    for (subscription, handled, says) in [
        (subscription(), Handled::All, "must return `Writes`"),
        (subscription(), Handled::Failed(vec![2.into()]), "reported failed records"),
        (subscription(), foreign(LEASES), "not in LEASEHOLD_TRANSACTION_TABLES"),
        (
            subscription(),
            Handled::Commit(vec![TransactWriteItem::builder().build()].into()),
            "exactly one",
        ),
        (plain, foreign(COUNTS), "transactions are off"),
    ] {
        let stage = Stage::with(["a", "b"]);
        let handler = move |batch: Batch| {
            if batch.is_transactional() {
                mark_done(&batch, 1);
            }
            std::future::ready(handled.clone())
        };
        let error = stage.broker(subscription, handler).run(stage.scene.once()).await.unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(stage.service.transactions().len(), 0);
        assert_eq!(stage.run(self::subscription()).await.unwrap().records, 2, "{says}");
    }
}

#[seeded::test]
async fn settings_that_break_the_guarantee_are_rejected() {
    let stage = Stage::with(["a"]);
    let with = |subscription| stage.writing(subscription, increments);
    let no_writes = |_: Batch| async { Writes::new() };
    let in_memory = Broker::new(stage.scene.stream.clone(), MemoryLeaseStore::new());
    for (broker, says) in [
        (with(subscription().parallelization_factor(NonZeroUsize::new(2).unwrap())), "give 1"),
        (with(subscription().until(Timestamp::from_secs(1_900_000_000))), "a read with an end"),
        (with(subscription().transaction_tables([COUNTS, LEASES])), "the lease table"),
        (with(subscription().transaction_tables([""; 0])), "one or more tables"),
        (with(subscription().transaction_tables(["arn:aws:dynamodb:r:1:table/a"])), "not ARNs"),
        (stage.broker(subscription(), Count), "cannot return writes"),
        (in_memory.subscribe(subscription(), no_writes), "has no transactions"),
    ] {
        let error = broker.run(stage.scene.once()).await.unwrap_err();
        assert!(matches!(error, Error::Config(_)) && error.to_string().contains(says), "{error}");
    }
    assert_eq!(stage.calls(), [0; 0]);
}

#[seeded::test]
async fn a_partly_committed_aggregate_is_not_committed_again_whole() {
    let stage = Stage::with_aggregate(4);
    let up_to_two = |batch: &[Record]| match text(&batch[0]).as_str() {
        "2" => vec![TransactWriteItem::builder().build()].into(),
        _ => increments(batch),
    };
    stage
        .writing(subscription().batch_size(2), up_to_two)
        .run(stage.scene.once())
        .await
        .unwrap_err();
    let whole =
        stage.writing(subscription().deaggregate(false), |_| vec![action(increment("0"))].into());
    let error = whole.run(stage.scene.once()).await.unwrap_err();
    assert!(error.to_string().contains("LEASEHOLD_DEAGGREGATE=true"), "{error}");
    stage.run(subscription()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(0..4));
}

#[seeded::test]
async fn record_ids_repeat_and_fencing_tokens_grow() {
    let stage = Stage::with_aggregate(2);
    let seen = Arc::new(Mutex::new(Vec::new()));
    let noted = seen.clone();
    let handler = move |batch: Batch| {
        let ids: Vec<_> = batch.iter().map(|record| batch.record_id(record)).collect();
        noted.lock().unwrap().push((batch.fencing_token().unwrap(), ids));
        std::future::ready(Err::<(), _>(HandlerError::unavailable("not now")))
    };
    let broker = stage.broker(Subscription::new(name()).start_at(Position::TrimHorizon), handler);
    for _ in 0..2 {
        let _ = broker.run(Run::lasting(Duration::from_secs(1))).await;
    }
    let seen = seen.lock().unwrap();
    assert!(seen.len() > 1 && seen.is_sorted_by(|a, b| a.0 < b.0), "{seen:?}");
    let ids = ["shardId-000000000000:1", "shardId-000000000000:1:1"];
    assert!(seen.iter().all(|(_, found)| *found == ids), "{seen:?}");
}
