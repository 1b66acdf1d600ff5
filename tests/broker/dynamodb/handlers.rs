//! Handlers, filters and settings that were written for a DynamoDB trigger.

use std::num::NonZeroUsize;

use leasehold::aws_lambda_events::dynamodb::{Event, TimeWindowEvent};
use leasehold::aws_lambda_events::kinesis::KinesisEvent;
use leasehold::destination::{DestinationError, FailedBatch, Fit};
use leasehold::lambda_runtime::{self, LambdaEvent};
use leasehold::{Destination, Filter, HandlerError, Writes, esm, esm_dynamodb, esm_windowed};
use serde_json::Value;

use super::*;

type Reply = Result<Value, lambda_runtime::Error>;

/// Keeps the failure documents.
#[derive(Clone, Default)]
struct Documents(Arc<Mutex<Vec<Value>>>);

impl Destination for Documents {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        for document in batch.documents(Fit::within(1 << 20)) {
            self.0.lock().unwrap().push(serde_json::from_str(&document?.json).unwrap());
        }
        Ok(())
    }
}

#[seeded::test]
async fn a_triggers_handler_gets_its_event_and_reports_failures() {
    let scene = Scene::with(1, Options { pads_sequences: true, ..Options::default() });
    scene.put("a");
    let failing = scene.table.put(json!({ "id": { "S": "b" }, "text": { "S": "\"\\\n\u{ffff}" } }));
    let (events, documents) = (Arc::new(Mutex::new(Vec::new())), Documents::default());
    let (seen, identifier) = (events.clone(), failing.clone());
    let handler = esm_dynamodb(move |event: LambdaEvent<Event>| {
        seen.lock().unwrap().push(event.payload.records);
        std::future::ready(Reply::Ok(
            json!({ "batchItemFailures": [{ "itemIdentifier": identifier }] }),
        ))
    });
    // The default comes from the environment.
    let handler = handler.report_batch_item_failures(true);
    let subscription = orders().maximum_retry_attempts(1).on_failure(documents.clone());
    scene.broker(subscription, handler).run(until_caught_up()).await.unwrap();

    let (events, arn) = (events.lock().unwrap(), scene.table.stream_arn());
    // A partial failure is no attempt for the remainder.
    assert_eq!(events.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1]);
    let entry = &events[1][0];
    assert_eq!((&*entry.event_name, entry.event_source_arn.as_ref()), ("INSERT", Some(&arn)));
    assert_eq!(entry.change.approximate_creation_date_time.timestamp(), EPOCH_SECONDS as i64);

    let [document] = &documents.0.lock().unwrap()[..] else { panic!("one document") };
    let time = "2027-01-15T08:00:00.000Z";
    let expected = json!({
        "shardId": scene.shard(),
        "startSequenceNumber": failing,
        "endSequenceNumber": failing,
        "approximateArrivalOfFirstRecord": time,
        "approximateArrivalOfLastRecord": time,
        "batchSize": 1,
        "streamArn": arn,
    });
    assert_eq!(
        (&document["DDBStreamBatchInfo"], document.get("KinesisBatchInfo")),
        (&expected, None)
    );
    let payload: Event = serde_json::from_str(document["payload"].as_str().unwrap()).unwrap();
    assert_eq!(payload.records, events[1]);
}

#[seeded::test]
async fn a_filter_selects_changes() {
    for (pattern, expected) in [
        (r#"{"eventName": ["MODIFY"]}"#, "a"),
        (r#"{"userIdentity": {"type": ["Service"]}}"#, "b"),
        (r#"{"dynamodb": {"Keys": {"id": {"S": ["c"]}}}}"#, "cc"),
    ] {
        let scene = Scene::new(1);
        scene.put("abca");
        scene.table.expire("b");
        scene.table.delete("c");
        scene
            .run(orders().filter(Filter::parse(pattern).unwrap()), until_caught_up())
            .await
            .unwrap();
        assert_eq!(scene.handled(), expected, "{pattern}");
    }
}

#[seeded::test]
async fn a_parked_item_holds_back_only_its_own_changes_across_a_roll_over() {
    let scene = Scene::new(1);
    scene.put("abc");
    scene.table.roll_over(&scene.shard());
    scene.put("abc");
    let (documents, noted) = (Documents::default(), scene.clone());
    let handler = move |batch: Batch| {
        let is_b = batch[0].partition_key.as_deref() == Some(r#"{"id":"b"}"#);
        let result = if is_b { Err(HandlerError::new("b")) } else { Ok(()) };
        std::future::ready(result.inspect(|()| noted.note(&batch)))
    };
    let subscription =
        (orders().batch_size(1).parallelization_factor(NonZeroUsize::new(3).unwrap()))
            .maximum_retry_attempts(0)
            .park_failing_keys(true)
            .on_failure(documents.clone());
    scene.broker(subscription, handler).run(until_caught_up()).await.unwrap();
    assert_eq!((scene.handled().len(), documents.0.lock().unwrap().len()), (4, 2));
    assert_eq!(scene.row(&scene.shard()).await.parked.unwrap().first().unwrap(), r#"{"id":"b"}"#);
}

#[seeded::test]
async fn a_window_closes_after_60_empty_pages_or_at_a_roll_over() {
    for rolls_over in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard();
        scene.put("ab");
        scene.table.idle(&shard, 59);
        scene.put("c");
        if rolls_over {
            scene.table.roll_over(&shard);
        }
        sleep(secs(600)).await;
        let finals = Arc::new(Mutex::new(Vec::new()));
        let seen = finals.clone();
        let handler = esm_windowed(move |event: LambdaEvent<TimeWindowEvent>| {
            let window = event.payload.time_window_properties;
            let before: usize = window.state.get("count").map_or(0, |count| count.parse().unwrap());
            if window.is_final_invoke_for_window {
                seen.lock().unwrap().push((window.shard_id.unwrap(), before));
            }
            let count = before + event.payload.dynamo_db_event.records.len();
            std::future::ready(Reply::Ok(json!({ "state": { "count": count.to_string() } })))
        });
        scene
            .broker(orders().tumbling_window(secs(10)), handler)
            .run(Run::lasting(secs(200)))
            .await
            .unwrap();
        assert_eq!(*finals.lock().unwrap(), [(shard, 3)]);
    }
}

#[seeded::test]
async fn a_window_closes_in_runs_that_stop_when_caught_up() {
    let scene = Scene::new(1);
    scene.put("ab");
    let finals = Arc::new(Mutex::new(0));
    for _ in 0..14 {
        let finals = finals.clone();
        let handler = move |batch: Batch| {
            let window = batch.window().unwrap();
            *finals.lock().unwrap() += u32::from(window.is_final());
            std::future::ready(window.set_state(&json!({})))
        };
        scene
            .broker(orders().tumbling_window(secs(10)), handler)
            .run(until_caught_up())
            .await
            .unwrap();
        sleep(secs(60)).await;
    }
    assert_eq!(*finals.lock().unwrap(), 1);
}

#[seeded::test]
async fn overlapping_runs_share_the_shards() {
    let scene = Scene::new(4);
    let changes = async {
        for step in 0..40 {
            sleep(secs(1)).await;
            scene.table.put(json!({ "id": { "S": format!("{step},") } }));
            if step % 10 == 9 {
                scene.table.roll_over(&scene.shard());
            }
        }
    };
    let run = || scene.run(orders(), Run::lasting(secs(60)));
    let (first, second, ()) = tokio::join!(run(), run(), changes);
    let records = [first.unwrap().records, second.unwrap().records];
    assert!(records[0] > 0 && records[1] > 0 && records[0] + records[1] == 40, "{records:?}");
}

#[seeded::test]
async fn settings_that_cannot_work_are_refused_before_any_call() {
    let scene = Scene::new(1);
    let filter = |pattern| Filter::parse(pattern).unwrap();
    let writes = |_: Batch| async { Writes::new() };
    for (subscription, expected) in [
        (orders().consumer("app"), "no enhanced fan-out"),
        (Subscription::new("dynamodb:leases"), "is the lease table"),
        (orders().transaction_tables(["totals", "orders"]), "each write to orders would come back"),
        (orders().filter(filter(r#"{"data": {"a": [1]}}"#)), "it names data"),
        (
            Subscription::new("orders").filter(filter(r#"{"dynamodb.Keys.id.S": ["a"]}"#)),
            "is a Kinesis stream",
        ),
    ] {
        let error = scene.broker(subscription, writes).run(until_caught_up()).await.unwrap_err();
        assert!(
            matches!(error, Error::Config(_)) && error.to_string().contains(expected),
            "{error}"
        );
    }
    let for_kinesis = esm(|_: LambdaEvent<KinesisEvent>| async { Reply::Ok(Value::Null) });
    let error = scene.broker(orders(), for_kinesis).run(until_caught_up()).await.unwrap_err();
    assert!(error.to_string().contains("esm_dynamodb"), "{error}");
    assert!(scene.service.calls("DescribeTable").is_empty());

    let filtered =
        orders().transaction_tables(["orders"]).filter(filter(r#"{"eventName": ["REMOVE"]}"#));
    scene.broker(filtered, writes).run(until_caught_up()).await.unwrap();
}

/// §lane-positions
#[seeded::test]
async fn lanes_repeat_no_change_at_a_deadline() {
    let scene = Scene::new(1);
    // One item has a fifth of the changes.
    for number in 0..4_000 {
        let id = if number % 5 == 0 { "hot".to_owned() } else { number.to_string() };
        scene.table.put(json!({ "id": { "S": id } }));
    }
    let handler = leasehold::with(scene.clone(), |scene, batch| async move {
        scene.note(&batch);
        sleep(secs(2)).await;
        anyhow::Ok(())
    });
    let subscription = orders().batch_size(25).parallelization_factor(10.try_into().unwrap());
    let broker = scene.broker(subscription, handler);
    let first = broker.run(Run::lasting(secs(40))).await.unwrap();
    assert!((1_000..4_000).contains(&first.records), "{first:?}");
    broker.run(until_caught_up()).await.unwrap();
    assert_eq!(scene.handled.lock().unwrap().len(), 4_000);
}
