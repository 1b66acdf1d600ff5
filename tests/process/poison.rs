//! A poison record with the real binary and a queue. Even if the process is killed between
//! attempts, the record blocks its shard until it is given up, and the checkpoint passes it only
//! once it is in the queue (§attempts-persist, §written-before-passed).
#![cfg(feature = "sqs")]

use leasehold_testkit::World;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::Builder;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::{Invocation, InvocationError};
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::{Value, json};

use crate::processes::{LONG_MARGIN, holders, secs, text};

const BINARY: &str = env!("CARGO_BIN_EXE_shard-processor");
const STREAM: &str = "orders";
const TABLE: &str = "leases";

/// A stream of one shard with 50 records, and a target that fails on the one at `place`.
struct Scene {
    world: World,
    target: Target,
    sequences: Vec<String>,
    place: usize,
}

impl Scene {
    async fn new(place: usize) -> Self {
        let world = World::start().await;
        world.kinesis.create_stream(STREAM, 1).await;
        world.dynamo.create_lease_table(TABLE).await;
        let put = Producer::new(world.kinesis.client(), STREAM).keys(50).put(50).await;
        let sequences: Vec<String> =
            put.shards.values().flatten().map(|(sequence, _)| sequence.clone()).collect();
        let bad = sequences[place].clone();
        let target = Target::start(move |event: Value| {
            let records = event["Records"].as_array().unwrap();
            let is_bad = |record: &Value| record["kinesis"]["sequenceNumber"] == bad.as_str();
            match records.iter().any(is_bad) {
                true => Reply::function_error("Unhandled", "poison"),
                false => Reply::ok(json!(null)),
            }
        })
        .await;
        Self { world, target, sequences, place }
    }

    fn function(&self, settings: &[(&str, &str)]) -> Builder {
        let function = self.world.function(BINARY, STREAM, TABLE);
        function
            .env("LEASEHOLD_HANDLER", "lambda:target")
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
            .env("AWS_ENDPOINT_URL_LAMBDA", self.target.url())
            .env("AWS_ENDPOINT_URL_SQS", Moto::shared().url())
            .envs([LONG_MARGIN])
            .envs(settings.iter().copied())
    }

    /// Stops a run once its failure has lasted, and returns its error.
    async fn run_until_blocked(&self, settings: &[(&str, &str)]) -> InvocationError {
        let function = self.function(settings).spawn().await;
        let run = function.invoke(Invocation::default());
        assert!(function.printed("shard_blocked").await, "{}", function.output());
        function.terminate();
        run.await.unwrap_err()
    }

    async fn row(&self) -> Row {
        let rows = self.world.dynamo.rows(TABLE).await;
        rows.into_iter().find(|(key, _)| key.contains(":shardId-")).unwrap().1
    }

    async fn checkpoint(&self) -> Option<String> {
        self.row().await.get("checkpoint").map(|value| value.as_s().unwrap().clone())
    }

    async fn tries(&self) -> u64 {
        attempts(&self.row().await, "tries")
    }

    /// How many of the events that the target has kept contain the bad record.
    fn deliveries_of_the_bad_record(&self) -> usize {
        let bad = self.sequences[self.place].as_str();
        let has_bad_record = |(_, event): &(String, Value)| {
            let records = event["Records"].as_array().unwrap();
            records.iter().any(|record| record["kinesis"]["sequenceNumber"] == bad)
        };
        self.target.payloads().into_iter().filter(has_bad_record).count()
    }
}

/// A number in a row's `attempts`, or 0.
fn attempts(row: &Row, name: &str) -> u64 {
    let value = row.get("attempts").and_then(|attempts| attempts.as_m().unwrap().get(name));
    value.map_or(0, |value| value.as_n().unwrap().parse().unwrap())
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn poison_record_blocks_its_shard_just_before_it() {
    let scene = Scene::new(13).await;
    let mut tries = 0;
    for _ in 0..2 {
        let error = scene.run_until_blocked(&[("LEASEHOLD_BATCH_SIZE", "1")]).await;
        assert!(error.message.contains(&scene.sequences[13]), "{error}");
        assert_eq!(scene.checkpoint().await.unwrap(), scene.sequences[12]);
        // The second run finds the shard blocked, so it makes fewer attempts than the first.
        let before = std::mem::replace(&mut tries, scene.tries().await);
        assert!(tries > before, "counted over both runs: {before}, then {tries}");
    }
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn attempts_survive_a_kill_and_the_record_is_given_up() {
    let scene = Scene::new(13).await;
    let queue = crate::moto_destinations::queue("poison").await;
    let start = async |retries: u64| {
        let settings = [
            ("LEASEHOLD_ON_FAILURE", queue.arn.as_str()),
            ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", &retries.to_string()),
            ("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true"),
        ];
        scene.function(&settings).spawn().await
    };

    // The first run cannot use up its retries. It is killed once it has stored an attempt at the record alone.
    let first = start(10_000).await;
    let doomed = first.invoke(Invocation::default().within(secs(900)));
    let is_stored = async || {
        let row = scene.row().await;
        text(&row, "checkpoint") == Some(&scene.sequences[12])
            && attempts(&row, "size") == 1
            && attempts(&row, "tries") > 0
    };
    assert!(first.printed("lease_acquired").await, "{}", first.output());
    until("an attempt in the row", is_stored).await;
    first.kill();
    assert!(doomed.await.is_err());
    let has_expired = async || holders(&scene.world.dynamo.rows(TABLE).await).is_empty();
    until("the lease's expiry", has_expired).await;
    assert!(queue.messages().await.is_empty());
    assert_eq!(scene.checkpoint().await.unwrap(), scene.sequences[12]);

    // If the stored attempts count, two remain.
    let before = scene.tries().await;
    scene.target.keep(true);
    let summary = start(before + 1).await.invoke(Invocation::default()).await.unwrap();
    assert_eq!(summary["given_up"], 1, "{summary:#}");
    assert_eq!(scene.deliveries_of_the_bad_record(), 2);
    assert_eq!(scene.checkpoint().await.as_ref(), scene.sequences.last());

    let messages = queue.messages().await;
    assert_eq!(messages.len(), 1, "exactly one message");
    let document: Value = serde_json::from_str(&messages[0].body).unwrap();
    let info = &document["KinesisBatchInfo"];
    assert_eq!((&info["batchSize"], &info["shardId"]), (&json!(1), &json!("shardId-000000000000")));
    assert_eq!(info["startSequenceNumber"], scene.sequences[scene.place].as_str());
    assert_eq!(document["requestContext"]["approximateInvokeCount"], before + 2);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn checkpoint_waits_while_the_queue_is_missing() {
    let scene = Scene::new(13).await;
    let settings = [
        ("LEASEHOLD_ON_FAILURE", "arn:aws:sqs:us-west-2:123456789012:nowhere"),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_BATCH_SIZE", "1"),
    ];
    let error = scene.run_until_blocked(&settings).await;
    assert!(error.message.contains("nowhere"), "{error}");
    assert_eq!(scene.checkpoint().await.unwrap(), scene.sequences[12]);
}

/// The case from AWS's documentation: three retries of the failing record alone. The batch in which
/// it first failed does not count as an attempt.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn failure_document_includes_the_functions_response() {
    let world = World::start().await;
    world.kinesis.create_stream(STREAM, 1).await;
    world.dynamo.create_lease_table(TABLE).await;
    let put = Producer::new(world.kinesis.client(), STREAM).keys(6).put(6).await;
    let sequences: Vec<String> =
        put.shards.values().flatten().map(|(sequence, _)| sequence.clone()).collect();
    let bad = sequences[5].clone();
    let target = Target::start(move |event: Value| {
        let records = event["Records"].as_array().unwrap();
        let is_bad = |record: &Value| record["kinesis"]["sequenceNumber"] == bad.as_str();
        match records.iter().any(is_bad) {
            true => Reply::failed_items(&[&bad]).of_version("7"),
            false => Reply::ok(json!(null)).of_version("7"),
        }
    })
    .await;
    target.keep(true);
    let queue = crate::moto_destinations::queue("document").await;
    let scene = Scene { world, target, sequences, place: 5 };
    let settings = [
        ("LEASEHOLD_HANDLER", "lambda:target:live"),
        ("LEASEHOLD_ON_FAILURE", queue.arn.as_str()),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "3"),
        ("LEASEHOLD_BATCH_SIZE", "3"),
    ];
    let function = scene.function(&settings).spawn().await;
    function.invoke(Invocation::default()).await.unwrap();
    let messages = queue.messages().await;
    assert_eq!(messages.len(), 1);
    let document: Value = serde_json::from_str(&messages[0].body).unwrap();
    let stream_arn = document["KinesisBatchInfo"]["streamArn"].as_str().unwrap().to_owned();
    let place = stream_arn.replacen(":kinesis:", ":lambda:", 1);
    let (place, _) = place.split_once(":stream/").unwrap();
    let context = &document["requestContext"];
    assert_eq!(context["functionArn"], format!("{place}:function:target:live"));
    assert_eq!(context["condition"], "RetryAttemptsExhausted");
    assert_eq!(context["approximateInvokeCount"], 4);
    let response = json!({ "statusCode": 200, "executedVersion": "7", "functionError": null });
    assert_eq!(document["responseContext"], response);
    assert_eq!(document["KinesisBatchInfo"]["batchSize"], 1);
    assert_eq!(scene.deliveries_of_the_bad_record(), 5);
}
