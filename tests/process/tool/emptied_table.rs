//! The real function and the tool when a stream's row disappears between two runs (§deleted-row-pauses,
//! §durable-latest).

use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue::S;
use futures_util::future::join_all;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::{Invocation, Outcome};
use leasehold_testkit::target::Reply;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::SHARD;
use super::fixture::{Fixture, wraps_fixture};
use super::procedures::page::Section;
use crate::processes::{STREAM, TABLE, secs, text};

/// A reader of one shard that starts at `latest`, and whose handler notes each record.
pub(super) struct Noting {
    fixture: Fixture,
    handled: Arc<Mutex<Vec<String>>>,
}

impl Noting {
    pub(super) async fn start() -> Self {
        let handled = Arc::new(Mutex::new(Vec::new()));
        let noted = handled.clone();
        let handler = move |event: Value| {
            let records = event["Records"].as_array().into_iter().flatten();
            let keys = records.map(|record| record["kinesis"]["partitionKey"].as_str().unwrap());
            noted.lock().unwrap().extend(keys.map(str::to_owned));
            Reply::ok(Value::Null)
        };
        let mut fixture = Fixture::with_handler(1, handler).await;
        fixture.set("LEASEHOLD_START_AT", "latest");
        fixture.set("LEASEHOLD_TARGET_TIMEOUT_MS", 3_000);
        Self { fixture, handled }
    }

    /// The partition keys of the records that were handled since the last call.
    pub(super) fn take_handled(&self) -> Vec<String> {
        std::mem::take(&mut self.handled.lock().unwrap())
    }

    /// Puts a record for each key, and waits until a new `latest` lies after them. The stream's clock has whole seconds,
    /// so `latest` reaches up to two seconds back.
    pub(super) async fn put_before_latest(&self, keys: impl IntoIterator<Item: AsRef<str>>) {
        for key in keys {
            self.put_record(key.as_ref(), "{}").await;
        }
        sleep(secs(3)).await;
    }

    async fn empty_table(&self) {
        for key in self.world.dynamo.rows(TABLE).await.keys() {
            self.world.dynamo.delete_row(TABLE, key).await;
        }
    }

    async fn pause(&self) -> Option<String> {
        text(&self.world.dynamo.row(TABLE, STREAM).await?, "paused").map(str::to_owned)
    }

    /// A process that has handled the record "before". Also returns that record's sequence number.
    async fn warm_reader(&self, settings: &[(&str, &str)]) -> (Function, String) {
        let reader = self.reader(settings).await;
        catch_up(&reader).await.unwrap();
        let checkpoint = self.put_record("before", "{}").await;
        catch_up(&reader).await.unwrap();
        assert_eq!(self.take_handled(), ["before"]);
        (reader, checkpoint)
    }
}

wraps_fixture!(Noting);

/// One run of this process.
pub(super) async fn catch_up(reader: &Function) -> Outcome {
    reader.invoke(Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900))).await
}

/// The second process first runs again after the repair, and must not pause the stream then.
#[tokio::test]
async fn emptied_table_pauses_and_the_rebuild_loses_nothing() {
    let site = Noting::start().await;
    let (reader, checkpoint) = site.warm_reader(&[]).await;
    let second = site.reader(&[]).await;
    catch_up(&second).await.unwrap();
    site.empty_table().await;
    site.put_before_latest(["between"]).await;

    let error = catch_up(&reader).await.expect_err("the run fails").message;
    assert!(error.contains("The stream is now paused"), "{error}");
    assert_eq!(Vec::from_iter(site.world.dynamo.rows(TABLE).await.into_keys()), [STREAM]);
    let status = site.scripted("status --exit-code", 6).await.stdout;
    assert!(status.contains("PAUSED by a run"), "{status}");
    site.scripted("resume", 5).await;

    let steps = Section::of("lost-lease-table", "Rebuild the positions");
    let commands = steps.replace("17985348509220000000007", &checkpoint).commands();
    // No record was given up.
    for command in commands.iter().filter(|command| !command.starts_with("redrive")) {
        site.agreeing(command, 0).await;
    }
    for reader in [&second, &reader] {
        assert_eq!(catch_up(reader).await.unwrap()["reason"], "caught_up");
    }
    assert_eq!(site.take_handled(), ["between"]);
}

#[tokio::test]
async fn emptied_table_pauses_behind_a_split() {
    let site = Noting::start().await;
    let (reader, _) = site.warm_reader(&[]).await;
    site.world.kinesis.split(STREAM, SHARD).await;
    site.empty_table().await;
    site.put_before_latest(["between"]).await;

    catch_up(&reader).await.expect_err("the run fails");
    site.scripted("resume", 5).await;
    site.agreeing("reset --to 2h --apply", 0).await;
    site.scripted("resume", 0).await;
    catch_up(&reader).await.unwrap();
    assert_eq!(site.take_handled(), ["before", "between"]);
}

/// The shard has no checkpoint, so only its stored start says from when to read.
#[tokio::test]
async fn deleting_only_the_streams_row_loses_nothing_after_a_cold_start() {
    let site = Noting::start().await;
    site.tick().await;
    site.world.dynamo.delete_row(TABLE, STREAM).await;
    site.put_before_latest(["between"]).await;

    site.tick().await;
    assert_eq!(site.take_handled(), ["between"]);
}

/// Empties the table of a warm process, runs these `commands`, and expects the next run to handle these `records`.
async fn assert_reads_on_after(commands: &[&str], records: &[&str]) {
    let site = Noting::start().await;
    let (reader, checkpoint) = site.warm_reader(&[]).await;
    site.world.dynamo.create_table("kcl", "leaseKey", None).await;
    let request = site.world.dynamo.client().put_item().table_name("kcl");
    let request = request.item("leaseKey", S(SHARD.into())).item("checkpoint", S(checkpoint));
    request.send().await.unwrap();
    site.empty_table().await;
    site.put_before_latest(["between"]).await;

    for command in commands {
        site.agreeing(command, 0).await;
    }
    catch_up(&reader).await.unwrap();
    site.put_record("after", "{}").await;
    catch_up(&reader).await.unwrap();
    assert_eq!(site.pause().await, None, "{commands:?}");
    assert_eq!(site.take_handled(), records, "{commands:?}");
}

#[tokio::test]
async fn table_that_is_emptied_on_purpose_pauses_nothing() {
    let advice =
        "After you empty the table on purpose, run `pause` and then `resume`, or reset all shards.";
    Section::of("lost-lease-table", "Deleted rows").assert_says(advice);
    join_all([
        assert_reads_on_after(&["pause", "resume"], &["after"]),
        assert_reads_on_after(
            &["reset --to trim_horizon --apply"],
            &["before", "between", "after"],
        ),
        assert_reads_on_after(&["import --from kcl --apply"], &["between", "after"]),
    ])
    .await;
}

/// The old `opened_at` would make this run repeat every record since the first start.
#[tokio::test]
async fn forced_resume_starts_afresh() {
    let site = Noting::start().await;
    let (reader, _) = site.warm_reader(&[]).await;
    site.put_before_latest(["skipped"]).await;
    site.empty_table().await;
    catch_up(&reader).await.expect_err("the run fails");

    site.scripted("resume --force", 0).await;
    catch_up(&reader).await.unwrap();
    site.put_record("after", "{}").await;
    catch_up(&reader).await.unwrap();
    assert_eq!(site.take_handled(), ["after"]);
}

#[tokio::test]
async fn clean_between_two_runs_pauses_nothing() {
    let site = Noting::start().await;
    let (reader, _) = site.warm_reader(&[]).await;
    let leftover = [("checkpoint".to_owned(), S("SHARD_END".into()))];
    site.world.dynamo.put_row(TABLE, "orders:shardId-7", leftover.into()).await;
    let report = site.scripted("clean --apply", 0).await.text();
    assert!(report.contains("Deleted 1 row"), "{report}");

    site.put_record("after", "{}").await;
    catch_up(&reader).await.unwrap();
    assert_eq!(site.take_handled(), ["after"]);
}

/// A developer's table is emptied whenever its stand-in restarts.
#[tokio::test]
async fn local_run_remembers_no_stream() {
    let site = Noting::start().await;
    let local = [("AWS_SAM_LOCAL", "true"), ("LEASEHOLD_START_AT", "trim_horizon")];
    let (reader, _) = site.warm_reader(&local).await;
    site.empty_table().await;

    catch_up(&reader).await.unwrap();
    assert_eq!(site.pause().await, None);
    assert_eq!(site.take_handled(), ["before"]);
}
