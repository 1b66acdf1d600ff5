//! `skip` and `parked --release` keep the lanes' positions, and `reset` removes them (§lane-positions).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::Function;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::*;
use crate::processes::{LONG_MARGIN, binary, final_output, number, secs};

/// A shard with a record for each key of `axbcd`, whose handler fails on `x`. Of four lanes, `a`, `x` and `c` share one.
struct Site {
    world: World,
    target: Target,
    sequences: Vec<String>,
    handled: Arc<Mutex<BTreeSet<String>>>,
}

impl Site {
    async fn blocked() -> Self {
        let world = world(1).await;
        let mut sequences = Vec::new();
        for key in ["a", "x", "b", "c", "d"] {
            let put = world.kinesis.client().put_record().stream_name(STREAM).partition_key(key);
            sequences.push(put.data(key.as_bytes().into()).send().await.unwrap().sequence_number);
        }
        let handled = Arc::<Mutex<BTreeSet<String>>>::default();
        let noted = handled.clone();
        let target = Target::start(move |event: Value| {
            let key = event["Records"][0]["kinesis"]["partitionKey"].as_str().unwrap();
            if key == "x" {
                return Reply::function_error("KeyError", "quantity");
            }
            noted.lock().unwrap().insert(key.to_owned());
            Reply::ok(json!(null))
        });
        let site = Self { world, target: target.await, sequences, handled };
        site.run_until_blocked("abd").await;
        site
    }

    async fn function(&self) -> Function {
        let function = self.world.function(binary(), STREAM, TABLE).envs([
            ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_BATCH_SIZE", "1"),
            ("LEASEHOLD_PARALLELIZATION_FACTOR", "4"),
            ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
            LONG_MARGIN,
        ]);
        function.env("AWS_ENDPOINT_URL_LAMBDA", self.target.url()).spawn().await
    }

    fn handled(&self) -> String {
        self.handled.lock().unwrap().iter().map(String::as_str).collect()
    }

    async fn row(&self) -> Row {
        self.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await.unwrap_or_default()
    }

    async fn run_until_blocked(&self, expected: &str) {
        let function = self.function().await;
        let _running = tokio::spawn(function.invoke(Invocation::default().within(secs(900))));
        until("a blocked shard", async || self.row().await.contains_key("blocked")).await;
        until(format!("the records {expected}"), async || self.handled() == expected).await;
        final_output(&function).await;
        self.handled.lock().unwrap().clear();
    }

    /// Skips the failing record, and returns the keys that the next run handles.
    async fn skip_and_finish(&self) -> String {
        let folder = tempfile::tempdir().unwrap();
        let output = folder.path().join("skipped.jsonl");
        Tool::of(&self.world).ok(&format!("skip 0 --output {}", output.display())).await;
        self.function().await.invoke(Invocation::default().within(secs(900))).await.unwrap();
        self.handled()
    }
}

#[tokio::test]
async fn skip_keeps_the_positions() {
    assert_eq!(Site::blocked().await.skip_and_finish().await, "c");
}

#[tokio::test]
async fn releasing_a_parked_key_keeps_the_positions() {
    let site = Site::blocked().await;
    let mut row = site.row().await;
    row.insert("parked".to_owned(), AttributeValue::Ss(vec!["tea".to_owned()]));
    site.world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;
    Tool::of(&site.world).ok("parked --release tea --yes").await;
    assert!(!site.row().await.contains_key("parked"));
    assert_eq!(site.skip_and_finish().await, "c");
}

/// That reset raises the counter, and leaves the attribute.
#[tokio::test]
async fn skip_revives_no_positions_after_another_writers_reset() {
    let site = Site::blocked().await;
    let mut row = site.row().await;
    let counter = number(&row, "lease_counter").unwrap() + 1;
    row.insert("lease_counter".to_owned(), AttributeValue::N(counter.to_string()));
    site.world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;
    assert_eq!(site.skip_and_finish().await, "bcd");
}

/// The shard keeps its checkpoint, because the failing record lies before the position.
#[tokio::test]
async fn rewind_only_removes_the_positions_of_a_lagging_shard() {
    let site = Site::blocked().await;
    let checkpoint = site.row().await["checkpoint"].clone();
    let reset = format!("reset --shard 0 --at {} --rewind-only --apply", site.sequences[2]);
    let plan = Tool::of(&site.world).ok(&reset).await;

    let row = site.row().await;
    assert!(row["checkpoint"] == checkpoint && !row.contains_key("lanes"), "{plan}{row:?}");
    assert!(plan.contains("replays what its lanes have handled"), "{plan}");
    site.run_until_blocked("bd").await;
}

/// §redrive-not-overtaken. The checkpoint is at `a`, and only the lane of `b` has gone on.
#[tokio::test]
async fn redrive_stops_at_a_key_whose_lane_has_gone_on() {
    assert_only_the_lagging_key_is_redriven(&Site::blocked().await).await;
}

/// The run that lost the reply still believes the positions, and acquires the shard again after the pause.
#[tokio::test]
async fn redrive_stops_there_after_an_acquisition_without_a_reply() {
    let site = Site::blocked().await;
    let mut row = site.row().await;
    let counter = number(&row, "lease_counter").unwrap() + 1;
    row.insert("lease_counter".to_owned(), AttributeValue::N(counter.to_string()));
    row.insert("lease_owner".to_owned(), AttributeValue::S("unanswered".to_owned()));
    row.insert("lease_expiry".to_owned(), AttributeValue::N("1".to_owned()));
    site.world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;
    assert_only_the_lagging_key_is_redriven(&site).await;
}

async fn assert_only_the_lagging_key_is_redriven(site: &Site) {
    let tool = Tool::of(&site.world).with("LEASEHOLD_PARK_FAILING_KEYS", true);
    let tool = tool.with("LEASEHOLD_ON_FAILURE", "arn:aws:sqs:us-east-1:123456789012:unused");
    tool.ok("pause").await;
    for (key, code) in [("b", 5), ("x", 0)] {
        let mut batch = redrive::failed(&site.world, 0, &[1]);
        let sequence = site.sequences[1].parse().unwrap();
        let partition_key = Some(key.into());
        batch.records =
            [leasehold::Record { sequence, partition_key, ..batch.records[0].clone() }].into();
        let document = batch.documents(leasehold::destination::Fit::within(10_000)).next();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, document.unwrap().unwrap().json).unwrap();

        let line = format!("redrive --from {} --apply -- /bin/cat", file.path().display());
        let [delivered, _] = tool.run(&line, code).await;
        assert_eq!(delivered.is_empty(), code == 5, "{key}: {delivered}");
    }
}
