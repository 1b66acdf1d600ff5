//! What `reset` and `tail` say if the stream no longer reaches back to their start.

use aws_sdk_dynamodb::types::AttributeValue::{M, N};
use leasehold::time::Timestamp;
use leasehold_testkit::proxy::Rule;
use serde_json::json;

use super::fixture::{Finished, Fixture, wraps_fixture};
use super::*;
use crate::processes::now_ms;

const HOUR_MS: i64 = 3_600_000;
const DAY: i64 = 24;
const WEEK: i64 = 168;
const YEAR: i64 = 8_760;

fn hours_ago(hours: i64) -> i64 {
    (now_ms() / 1_000) * 1_000 - hours * HOUR_MS
}

/// A stream of one shard. All durations are in hours.
struct Stream {
    fixture: Fixture,
    created_at: i64,
}

wraps_fixture!(Stream);

impl Stream {
    async fn start(age: i64, retention: i64) -> Self {
        let fixture = Fixture::start(1).await;
        let created_at = hours_ago(age);
        let describe = move |reply: &mut Value| {
            let summary = &mut reply["StreamDescriptionSummary"];
            summary["StreamCreationTimestamp"] = json!(created_at / 1_000);
            summary["RetentionPeriodHours"] = json!(retention);
        };
        fixture.world.kinesis_proxy.rule(Rule::on("DescribeStreamSummary").change_reply(describe));
        Self { fixture, created_at }
    }

    /// Writes the stream's row as a run would that saw these values.
    async fn store(&self, created_at: i64, retention: i64) {
        let number = |name: &str, value: i64| (name.to_owned(), N(value.to_string()));
        let retention = M([number("lasts", retention * HOUR_MS), number("gone", 0)].into());
        let row = [number("stream_created_at", created_at), ("retention".to_owned(), retention)];
        self.world.dynamo.put_row(TABLE, STREAM, row.into()).await;
    }

    /// Whether a reset warns of expired records. That must be its last warning, and refuse nothing.
    async fn warns(&self, options: &str) -> bool {
        let Finished { stdout: plan, stderr: printed, .. } =
            self.scripted(&format!("reset {options} --apply --yes --json"), 0).await;
        let plan: Value = serde_json::from_str(&plan).unwrap();
        assert_eq!(plan["applied"], true);

        let last = plan["warnings"].as_array().unwrap().last().and_then(Value::as_str);
        let warns = last.is_some_and(|warning| warning.contains("reaches back to"));
        assert_eq!(printed.matches("reaches back to").count(), usize::from(warns), "{printed}");
        warns
    }
}

#[tokio::test]
async fn restore_of_old_positions_warns_last_of_expired_records() {
    let mut stream = Stream::start(YEAR, DAY).await;
    // Both settings add warnings, which advise restoring or deleting data.
    stream.set("LEASEHOLD_TRANSACTION_TABLES", "totals");
    stream.set("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", 60);
    let all = put(&stream.world, 2).await;
    let catch_up = format!("reset --shard 0 --after {} --apply --yes", all[1]);
    let file = tempfile::NamedTempFile::new().unwrap();
    for (age, warns) in [(72, true), (20, false)] {
        stream.scripted(&catch_up, 0).await;
        let mut saved: Value = stream.scripted("positions", 0).await.json();
        saved["saved_at"] = json!(hours_ago(age));
        saved["shards"][SHARD]["checkpoint"] = json!(all[0]);
        saved["shards"][SHARD]["checkpoint_at"] = json!(hours_ago(age));
        std::fs::write(&file, saved.to_string()).unwrap();

        let restore = format!("--restore {}", file.path().display());
        assert_eq!(stream.warns(&restore).await, warns, "{age} h");
    }
}

#[tokio::test]
async fn reset_warns_that_a_raised_retention_restores_nothing() {
    for (age, earlier_retention, start, warns) in [
        (YEAR, DAY, "30h", true),
        (YEAR, DAY, "23h", false),
        (YEAR, DAY, "trim_horizon", false),
        (YEAR, WEEK, "30h", false),
        (10, DAY, "30h", false),
    ] {
        let stream = Stream::start(age, WEEK).await;
        stream.store(stream.created_at, earlier_retention).await;
        let has_warned = stream.warns(&format!("--to {start} --rewind-only")).await;
        assert_eq!(has_warned, warns, "{age} h old, {earlier_retention} h before, to {start}");
    }
}

#[tokio::test]
async fn late_move_to_a_recreated_stream_warns_of_its_first_records() {
    let warns = async |age, retention| {
        let stream = Stream::start(age, retention).await;
        stream.store(hours_ago(YEAR), DAY).await;
        stream.warns("--to trim_horizon").await
    };
    // In the last case, the deleted stream's shorter retention says nothing about the new one.
    let warned = tokio::join!(warns(60, DAY), warns(20, DAY), warns(60, WEEK));
    assert_eq!(warned, (true, false, false));
}

#[tokio::test]
async fn reset_to_an_expired_time_offers_no_other_start() {
    let stream = Stream::start(YEAR, DAY).await;
    handled(&stream.world).await;
    stream.scripted("pause", 0).await;
    let error = stream.scripted("reset --to 3d", 2).await.stderr;
    assert!(error.contains("any records in between have expired"), "{error}");
    assert!(!error.contains("trim_horizon") && !error.contains("later time"), "{error}");
    assert!(error.contains("stays PAUSED"), "{error}");
}

#[tokio::test]
async fn import_offers_the_horizon_for_an_expired_start() {
    let stream = Stream::start(YEAR, DAY).await;
    stream.world.dynamo.create_table("kcl", "leaseKey", None).await;
    let start = Timestamp::from_millis(hours_ago(WEEK));
    stream.tool.fails(&format!("import --from kcl --start-at {start}"), 2, "trim_horizon").await;
}

#[tokio::test]
async fn tail_notes_a_start_outside_the_stream() {
    let old = Stream::start(YEAR, DAY).await;
    let young = Stream::start(10, DAY).await;
    let tomorrow = Timestamp::from_millis(hours_ago(-DAY)).to_string();
    for (stream, since, note) in [
        (&old, "3d", Some("note: the stream reaches back to")),
        (&old, &tomorrow, Some("is ahead of the stream's clock")),
        (&old, "24h", None),
        (&old, "now", None),
        (&old, "trim_horizon", None),
        (&young, "3d", None),
    ] {
        let Finished { stdout: out, stderr: notes, .. } =
            stream.scripted(&format!("tail --since {since} --no-follow"), 0).await;
        assert_eq!(out, "");
        match note {
            Some(note) => assert!(notes.contains(note), "{since}: {notes}"),
            None => assert!(!notes.contains("note:"), "{since}: {notes}"),
        }
    }
}
