//! §owed-is-shown: what the tool says while given-up payments await a redrive, and their redrive to a Rust reader.

use leasehold_testkit::proxy::{Error, Rule};
use serde_json::json;

use super::fixture::{Fixture, wraps_fixture};
use super::health::{Probe, with_queue_of};
use super::*;
use crate::moto_destinations::bucket;
use crate::processes::{LONG_MARGIN, WHOLE_BATCHES, example_binary, put};

const FILTER: &str = r#"{"data":{"account":["alice"]}}"#;

/// Ten payments of one cent, by alice and bob in turn, on which the handler has failed.
struct Failed {
    fixture: Fixture,
}

wraps_fixture!(Failed);

impl Failed {
    async fn with(settings: &[(&str, &str)]) -> Self {
        let mut fixture = Fixture::start(1).await;
        fixture.set("LEASEHOLD_TRANSACTION_TABLES", "balances");
        let world = &fixture.world;
        world.dynamo.create_table("balances", "account", None).await;
        for account in ["alice", "bob"].repeat(5) {
            put(world, json!({ "account": account, "amount": 1 }).to_string().as_bytes()).await;
        }
        let mut run =
            tokio::process::Command::from(fixture.command("run --since 1h --no-follow -- false"));
        run.envs(settings.iter().copied()).envs([LONG_MARGIN, WHOLE_BATCHES]);
        let mut run = run.stderr(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let is_blocked = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            fixture.scripted("status", 0).await.stdout.contains("BLOCKED")
        };
        wait::until("a blocked shard", is_blocked).await;
        assert!(child::kill("TERM", run.id().unwrap()));
        within("the end of the run", run.wait()).await.unwrap();
        Self { fixture }
    }

    async fn skipped() -> Self {
        let failed = Self::with(&[]).await;
        failed.scripted(&failed.skip(), 0).await;
        failed
    }

    fn file(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn skip(&self) -> String {
        format!("skip 0 --output {}", self.file("skipped"))
    }

    /// A redrive to the example `balances`, which is a reader with its handler inside.
    fn redrive(&self, options: &str) -> String {
        format!(
            "redrive --from {} {options} --runtime -- {}",
            self.file("skipped"),
            example_binary("balances").display()
        )
    }

    async fn owed(&self) -> Value {
        self.scripted("status --json", 0).await.json()["owed"].take()
    }

    async fn total(&self) -> u32 {
        let items = self.world.dynamo.items("balances").await;
        items.iter().map(|item| item["balance"].as_n().unwrap().parse::<u32>().unwrap()).sum()
    }
}

#[tokio::test]
async fn owed_records_are_shown_until_a_rust_reader_has_redriven_them() {
    let failed = Failed::skipped().await;
    let world = &failed.world;
    let rows = world.dynamo.rows(TABLE).await;
    let probe = Probe::new(&failed.tool, "");
    probe.assert_has("awaits_redrive", "10 records AWAIT A REDRIVE since 20").await;
    assert_eq!(world.dynamo.rows(TABLE).await, rows);
    assert!(failed.owed().await["receipts"][0].as_str().unwrap().starts_with("orders:receipt:"));
    assert!(
        failed.scripted("positions", 0).await.stderr.contains("past 10 records awaiting a redrive")
    );
    let warnings = failed.scripted("reset --to trim_horizon", 0).await.stderr;
    assert!(warnings.contains("covers 10 records awaiting a redrive (shard 0: "), "{warnings}");
    assert!(
        failed.scripted(&failed.redrive(""), 0).await.stdout.contains("failed: 10 records from ")
    );

    let notes = failed.scripted(&failed.redrive("--apply --out-of-order"), 0).await.stderr;
    assert!(notes.contains("10 records applied"), "{notes}");
    assert!(
        failed.scripted(&failed.redrive(""), 0).await.stdout.contains("applied: 10 records from ")
    );
    let expected = json!({ "records": 0, "in_doubt": 0, "since": null, "receipts": [], "exact": true, "error": null });
    assert_eq!((failed.total().await, failed.owed().await), (10, expected));
    probe.assert_healthy().await;

    put(world, br#"{"account": "alice", "amount": 5}"#).await;
    failed
        .scripted(
            &format!("run --no-follow --runtime -- {}", example_binary("balances").display()),
            0,
        )
        .await;
    assert_eq!(failed.total().await, 15);

    world.dynamo_proxy.rule(Rule::on("Scan").answer(Error::denied_dynamo("dynamodb:Scan")));
    let status = failed.scripted("status", 0).await.stdout;
    assert!(status.contains("Cannot see whether") && status.contains("dynamodb:Scan"), "{status}");
    assert!(status.contains("CHECKPOINT"), "{status}");
    probe.assert_has("cannot_see", "dynamodb:Scan").await;
    world.dynamo_proxy.clear();
    probe.assert_healthy().await;
}

#[tokio::test]
async fn receipts_and_the_destination_are_one_problem_with_or_without_transactions() {
    let failed = Failed::skipped().await;
    let world = &failed.world;
    let assert_one_problem = async |tool: Tool| {
        let status = Probe::new(&with_queue_of(tool, 2).await, "").json().await;
        let [problem] = &status["problems"].as_array().unwrap()[..] else { panic!("{status:#}") };
        assert_eq!(problem["kind"], "awaits_redrive");
        let message = problem["message"].as_str().unwrap();
        for part in
            ["10 records AWAIT", "2 messages AWAIT", "dead-letter queue or bucket\" in docs/"]
        {
            assert!(message.contains(part), "{message}");
        }
    };
    assert_one_problem(failed.tool.clone()).await;

    // A run without transactions replaces the entry in the stream's row.
    handled(world).await;
    assert!(!Tool::of(world).ok("status").await.contains("with transactions"));
    assert_one_problem(Tool::of(world)).await;
    let probe = Probe::new(&with_queue_of(Tool::of(world), 0).await, "");
    probe.assert_has("awaits_redrive", "Records await a redrive, but none is left").await;
}

#[tokio::test]
async fn deleting_records_in_doubt_warns_and_needs_no_yes() {
    let failed = Failed::skipped().await;
    failed.scripted(&format!("positions --output {}", failed.file("saved")), 0).await;
    failed.scripted("reset --to trim_horizon --apply --yes", 0).await;
    failed.scripted(&format!("reset --restore {} --apply --yes", failed.file("saved")), 0).await;
    assert!(
        failed.scripted(&failed.redrive(""), 0).await.stdout.contains("in doubt: 10 records from ")
    );
    let error = failed.scripted(&failed.redrive("--apply --out-of-order"), 5).await.stderr;
    assert!(error.contains("0 records applied, 10 in doubt"), "{error}");

    let delete = failed.redrive("--apply --out-of-order --unconfirmed delete");
    assert_eq!(failed.owed().await["in_doubt"], 10);
    let notes = failed.scripted(&delete, 0).await.stderr;
    assert!(notes.contains("DELETES the records in doubt"), "{notes}");
    assert!(notes.contains("0 records applied, 10 deleted unapplied"), "{notes}");
    assert_eq!(failed.owed().await["records"], 0);
}

/// As "Records await a redrive, but none is left" says.
#[tokio::test]
async fn dropped_records_are_settled_and_never_reach_a_rust_handler() {
    let mut failed = Failed::skipped().await;
    failed.edit_with("/^[0-9]/d");
    failed.scripted(&failed.redrive("--edit --apply --out-of-order --yes"), 0).await;
    assert_eq!((failed.total().await, &failed.owed().await["records"]), (0, &json!(0)));
}

#[tokio::test]
async fn skip_asks_for_the_readers_filter() {
    let mut failed = Failed::with(&[("LEASEHOLD_FILTER", FILTER)]).await;
    failed.tool.fails(&failed.skip(), 5, "set LEASEHOLD_FILTER").await;
    failed.set("LEASEHOLD_FILTER", FILTER);
    failed.scripted(&failed.skip(), 0).await;
    failed.unset("LEASEHOLD_FILTER");
    failed.scripted(&failed.redrive("--apply --out-of-order"), 0).await;
    assert_eq!(failed.total().await, 5);
}

#[tokio::test]
async fn the_reset_of_a_recreated_stream_warns_of_receipts_that_can_still_be_redriven() {
    let failed = Failed::skipped().await;
    let world = &failed.world;
    let mut row = world.dynamo.row(TABLE, STREAM).await.unwrap();
    let older = aws_sdk_dynamodb::types::AttributeValue::N("1000".into());
    row.insert("stream_created_at".into(), older);
    world.dynamo.put_row(TABLE, STREAM, row).await;
    let reset = "reset --to trim_horizon";
    assert!(failed.scripted(reset, 0).await.stderr.contains("DELETES the receipts of 10 records"));
    failed.scripted(&failed.redrive("--apply --out-of-order"), 0).await;
    assert_eq!(
        (failed.scripted(reset, 0).await.stderr.contains("DELETES"), failed.total().await),
        (false, 10)
    );
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn copying_batches_with_receipts_to_a_file_warns_and_asks() {
    let (mut failed, bucket) = (Failed::with(&[]).await, bucket("receipted").await);
    failed.set_destination(&bucket.arn);
    failed.scripted("skip 0", 0).await;
    let line = format!("redrive --apply --handler jsonl:{}", failed.file("copy"));
    assert_eq!(failed.declining(&line, 5).await.questions.len(), 1);
    failed.scripted(&line, 5).await;
    assert_eq!(bucket.objects().await.len(), 1);
    assert!(failed.agreeing(&line, 0).await.stderr.contains("commits none of their writes"));
}
