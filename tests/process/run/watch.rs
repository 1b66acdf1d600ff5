//! A run under `cargo lambda watch` or `sam local` leaves a deployed reader's rows alone (§watch-leaves-deployed-rows).
//!
//! These tests imitate the signs of both programs. tests/e2e/test_cargo_lambda_watch.py has the real `watch`.

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::{Invocation, Outcome};
use serde_json::json;

use super::*;
use crate::processes::{binary, put, secs};

const SET_BY_LAMBDA: &str = "AWS_LAMBDA_INITIALIZATION_TYPE";
const REFUSAL: &str = "belong to a deployed reader";

/// What starts a run.
#[derive(Clone, Copy, Debug)]
struct Host {
    has_lambdas_variable: bool,
    has_real_deadline: bool,
    /// The value of `AWS_SAM_LOCAL`.
    sam_local: Option<&'static str>,
}

const LAMBDA: Host = Host { has_lambdas_variable: true, has_real_deadline: true, sam_local: None };
const EMULATOR: Host = Host { has_lambdas_variable: false, ..LAMBDA };
const WATCH: Host = Host { has_real_deadline: false, ..EMULATOR };
const SAM_LOCAL: Host = Host { sam_local: Some("true"), ..LAMBDA };
const LAMBDA_AFTER_ITS_DEADLINE: Host = Host { has_real_deadline: false, ..LAMBDA };

impl Host {
    /// Runs the ready-made reader until it has caught up. Returns the outcome, and the records' sequence numbers.
    async fn run(self, laptop: &Laptop) -> (Outcome, Vec<String>) {
        let output = tempfile::NamedTempFile::new().unwrap();
        let function = if self.has_lambdas_variable {
            Function::builder(binary())
        } else {
            Function::builder("/usr/bin/env").args(["-u", SET_BY_LAMBDA, &binary()])
        };
        let function = function.envs(laptop.env.clone()).envs([
            ("LEASEHOLD_HANDLER", format!("jsonl:{}", output.path().display()).as_str()),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
            ("LEASEHOLD_RUN_MS", "180000"),
        ]);
        let function = function.envs(self.sam_local.map(|value| ("AWS_SAM_LOCAL", value)));
        let invocation = if self.has_real_deadline {
            Invocation::default()
        } else {
            Invocation::default().deadline_at(600_000)
        };
        let outcome = function.spawn().await.invoke(invocation).await;

        let records = json_lines(&std::fs::read_to_string(output).unwrap());
        let sequences = records.iter().map(|it| it["sequence"].as_str().unwrap().to_owned());
        (outcome, sequences.collect())
    }

    /// The sequence numbers of a run that must succeed.
    async fn reads(self, laptop: &Laptop) -> Vec<String> {
        let (outcome, sequences) = self.run(laptop).await;
        assert!(outcome.is_ok(), "{self:?}: {outcome:?}");
        sequences
    }

    async fn assert_reads_a_new_record(self, laptop: &Laptop) {
        let sequence = put(&laptop.world, b"new").await;
        assert_eq!(self.reads(laptop).await, [sequence], "{self:?}");
    }

    /// Asserts that a run handles no record and changes no row. Returns its error.
    async fn assert_is_refused(self, laptop: &Laptop) -> String {
        let rows = laptop.world.dynamo.rows(TABLE).await;
        let (outcome, taken) = self.run(laptop).await;
        assert_eq!(taken, [""; 0], "{self:?}: the deployed reader will never get these records");
        assert_eq!(laptop.world.dynamo.rows(TABLE).await, rows);
        let error = outcome.unwrap_err().message;
        assert_has(&error, REFUSAL);
        error
    }
}

/// Sends the request of the guide's `aws dynamodb update-item`.
async fn follow_the_guide_for_a_deleted_reader(laptop: &Laptop) {
    let guide = include_str!("../../../docs/guides/local.md");
    let (_, command) = guide.split_once("aws dynamodb update-item").unwrap();
    let option = |name| command.split_once(name).unwrap().1.split('\'').nth(1).unwrap();
    let key: Value = serde_json::from_str(option("--key")).unwrap();
    let key = AttributeValue::S(key["lease_key"]["S"].as_str().unwrap().to_owned());

    let update = laptop.world.dynamo.client().update_item().table_name(TABLE).key("lease_key", key);
    let update = update.update_expression(option("--update-expression"));
    update.condition_expression(option("--condition-expression")).send().await.unwrap();
}

async fn tool(laptop: &Laptop, line: &str) -> String {
    let [out, _] = Running::start(laptop.tool(line)).ends(0).await;
    out
}

async fn assert_deployed_reader_gets_what_was_refused(host: Host) {
    let laptop = Laptop::new(1).await;
    LAMBDA.assert_reads_a_new_record(&laptop).await;
    let waiting = put(&laptop.world, b"order").await;

    let error = host.assert_is_refused(&laptop).await;
    for part in ["the rows \"orders\" of table leases", "run --in-memory", "restart `make local`"] {
        assert_has(&error, part);
    }
    let (text, _summary) = error.split_once("\nsummary: ").unwrap();
    assert!(!text.to_lowercase().contains("namespace") && !text.contains("AWS_"), "{text}");

    assert_eq!(LAMBDA.reads(&laptop).await, [waiting]);
}

#[tokio::test]
async fn deployed_reader_gets_the_records_that_watch_was_refused() {
    assert_deployed_reader_gets_what_was_refused(WATCH).await;
}

#[tokio::test]
async fn deployed_reader_gets_the_records_that_sam_local_was_refused() {
    assert_deployed_reader_gets_what_was_refused(SAM_LOCAL).await;
}

#[tokio::test]
async fn local_run_continues_a_deleted_reader_after_the_refusals_step() {
    let play = async |host: Host| {
        let laptop = Laptop::new(1).await;
        LAMBDA.assert_reads_a_new_record(&laptop).await;
        let waiting = put(&laptop.world, b"order").await;
        let error = host.assert_is_refused(&laptop).await;
        assert_has(&error, "remove the attribute `consumption` from the row \"orders\"");

        follow_the_guide_for_a_deleted_reader(&laptop).await;
        assert_eq!(host.reads(&laptop).await, [waiting], "{host:?}");
        // The step is needed only once, and the table stays open to both programs.
        for host in [SAM_LOCAL, WATCH] {
            host.assert_reads_a_new_record(&laptop).await;
        }
        assert_has(&tool(&laptop, "status").await, "consumed by a local run");
    };
    tokio::join!(play(SAM_LOCAL), play(WATCH));
}

/// Some templates give their deployed functions this variable, so that `sam local` can override it.
#[tokio::test]
async fn another_value_of_sams_variable_counts_as_deployed() {
    let laptop = Laptop::new(1).await;
    for value in ["false", "", "1", "TRUE"] {
        Host { sam_local: Some(value), ..LAMBDA }.assert_reads_a_new_record(&laptop).await;
    }
    WATCH.assert_is_refused(&laptop).await;
}

/// A run that reported the pause would lead a developer to resume production.
#[tokio::test]
async fn paused_reader_is_refused_too() {
    let laptop = Laptop::new(1).await;
    LAMBDA.assert_reads_a_new_record(&laptop).await;
    tool(&laptop, "pause").await;
    WATCH.assert_is_refused(&laptop).await;
}

#[tokio::test]
async fn unreadable_entry_counts_as_deployed() {
    let (laptop, all) = Laptop::with_records(&["order"]).await;
    let entry = [("consumption".to_owned(), AttributeValue::S("of a later release".into()))];
    laptop.world.dynamo.put_row(TABLE, STREAM, entry.into()).await;
    WATCH.assert_is_refused(&laptop).await;
    assert_eq!(LAMBDA.reads(&laptop).await, all);
}

#[tokio::test]
async fn one_sign_of_watch_alone_counts_as_deployed() {
    let play = async |host: Host| {
        let laptop = Laptop::new(1).await;
        // The second run finds the first one's entry.
        for _ in 0..2 {
            host.assert_reads_a_new_record(&laptop).await;
        }
        WATCH.assert_is_refused(&laptop).await;
    };
    tokio::join!(play(EMULATOR), play(LAMBDA_AFTER_ITS_DEADLINE));
}

#[tokio::test]
async fn watch_keeps_its_table_until_a_deployed_reader_uses_it() {
    let laptop = Laptop::new(1).await;
    for _ in 0..2 {
        WATCH.assert_reads_a_new_record(&laptop).await;
    }
    assert_has(&tool(&laptop, "status").await, "consumed by a local run");

    // The tool's `run` shares the table without a question.
    put(&laptop.world, b"for the tool").await;
    assert_last_line(&laptop.start(DRAIN, "cat").ends(0).await[1], "1 record handled");
    WATCH.assert_reads_a_new_record(&laptop).await;

    LAMBDA.assert_reads_a_new_record(&laptop).await;
    WATCH.assert_is_refused(&laptop).await;
}

#[tokio::test]
async fn watch_continues_after_a_reset_and_an_import() {
    let (laptop, all) = Laptop::with_records(&["a", "b"]).await;
    let reset = "reset --to trim_horizon --apply --yes";
    // First on a new table, and then on one that has the entry of `watch`.
    for _ in 0..2 {
        tool(&laptop, reset).await;
        assert_eq!(WATCH.reads(&laptop).await, all);
    }

    let (laptop, all) = Laptop::with_records(&["a", "b"]).await;
    laptop.world.dynamo.create_table("kcl", "leaseKey", None).await;
    let lease = [("leaseKey", "shardId-000000000000"), ("checkpoint", &all[0])];
    let lease = lease.map(|(name, text)| (name.to_owned(), AttributeValue::S(text.to_owned())));
    laptop.world.dynamo.put_items("kcl", &[lease.into()]).await;
    tool(&laptop, "import --from kcl --apply --yes").await;
    assert_eq!(WATCH.reads(&laptop).await, all[1..]);
}

#[tokio::test]
async fn watch_continues_after_a_backfill() {
    let laptop = Laptop::on_table().await;
    let put_item = async |id: &str| {
        let item = [("id".to_owned(), AttributeValue::S(id.to_owned()))].into();
        laptop.world.dynamo.put_items("orders", &[item]).await;
    };
    put_item("old").await;
    // The item must be older than the backfill's position.
    tokio::time::sleep(secs(3)).await;
    assert_has(&tool(&laptop, "backfill --apply --margin 1 -- cat").await, "Delivered 1 item.");

    put_item("new").await;
    assert_eq!(WATCH.reads(&laptop).await.len(), 1);
    let status: Value = serde_json::from_str(&tool(&laptop, "status --json").await).unwrap();
    assert_eq!(status["consumption"]["local"], json!(true));
}
