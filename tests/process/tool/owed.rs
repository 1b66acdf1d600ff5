//! §owed-is-shown: what the tool says while given-up payments await a redrive, and their redrive to a Rust reader.

use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{Error, Rule};
use serde_json::json;

use super::health::{Probe, with_queue_of};
use super::*;
use crate::moto_destinations::bucket;
use crate::processes::{LONG_MARGIN, WHOLE_BATCHES, example_binary, put};

const FILTER: &str = r#"{"data":{"account":["alice"]}}"#;

/// Ten payments of one cent, by alice and bob in turn, on which the handler has failed.
struct Failed {
    world: World,
    tool: Tool,
    directory: tempfile::TempDir,
}

impl Failed {
    async fn with(settings: &[(&str, &str)]) -> Self {
        let world = world(1).await;
        world.dynamo.create_table("balances", "account", None).await;
        for account in ["alice", "bob"].repeat(5) {
            put(&world, json!({ "account": account, "amount": 1 }).to_string().as_bytes()).await;
        }
        let tool = Tool::of(&world);
        let tool = tool.with("LEASEHOLD_TRANSACTION_TABLES", "balances");
        let reader = settings.iter().fold(tool.clone(), |all, (name, value)| all.with(name, value));
        let mut run =
            tokio::process::Command::from(reader.command("run --since 1h --no-follow -- false"));
        run.envs([LONG_MARGIN, WHOLE_BATCHES]);
        let mut run = run.stderr(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let is_blocked = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            tool.ok("status").await.contains("BLOCKED")
        };
        wait::until("a blocked shard", is_blocked).await;
        assert!(child::kill("TERM", run.id().unwrap()));
        within("the end of the run", run.wait()).await.unwrap();
        Self { world, tool, directory: tempfile::tempdir().unwrap() }
    }

    async fn skipped() -> Self {
        let failed = Self::with(&[]).await;
        failed.tool.ok(&failed.skip()).await;
        failed
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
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
        serde_json::from_str::<Value>(&self.tool.ok("status --json").await).unwrap()["owed"].take()
    }

    async fn total(&self) -> u32 {
        let items = self.world.dynamo.items("balances").await;
        items.iter().map(|item| item["balance"].as_n().unwrap().parse::<u32>().unwrap()).sum()
    }
}

#[tokio::test]
async fn owed_records_are_shown_until_a_rust_reader_has_redriven_them() {
    let failed = Failed::skipped().await;
    let Failed { world, tool, .. } = &failed;
    let rows = world.dynamo.rows(TABLE).await;
    let probe = Probe::new(tool, "");
    probe.assert_has("awaits_redrive", "10 records AWAIT A REDRIVE since 20").await;
    assert_eq!(world.dynamo.rows(TABLE).await, rows);
    assert!(failed.owed().await["receipts"][0].as_str().unwrap().starts_with("orders:receipt:"));
    assert!(tool.run("positions", 0).await[1].contains("past 10 records awaiting a redrive"));
    let [_, warnings] = tool.run("reset --to trim_horizon", 0).await;
    assert!(warnings.contains("covers 10 records awaiting a redrive (shard 0: "), "{warnings}");
    assert!(tool.ok(&failed.redrive("")).await.contains("failed: 10 records from "));

    let [_, notes] = tool.run(&failed.redrive("--apply --out-of-order"), 0).await;
    assert!(notes.contains("10 records applied"), "{notes}");
    assert!(tool.ok(&failed.redrive("")).await.contains("applied: 10 records from "));
    let expected = json!({ "records": 0, "in_doubt": 0, "since": null, "receipts": [], "exact": true, "error": null });
    assert_eq!((failed.total().await, failed.owed().await), (10, expected));
    probe.assert_healthy().await;

    put(world, br#"{"account": "alice", "amount": 5}"#).await;
    tool.ok(&format!("run --no-follow --runtime -- {}", example_binary("balances").display()))
        .await;
    assert_eq!(failed.total().await, 15);

    world.dynamo_proxy.rule(Rule::on("Scan").answer(Error::denied_dynamo("dynamodb:Scan")));
    let status = tool.ok("status").await;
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
    let Failed { tool, .. } = &failed;
    tool.ok(&format!("positions --output {}", failed.file("saved"))).await;
    tool.ok("reset --to trim_horizon --apply --yes").await;
    tool.ok(&format!("reset --restore {} --apply --yes", failed.file("saved"))).await;
    assert!(tool.ok(&failed.redrive("")).await.contains("in doubt: 10 records from "));
    let [_, error] = tool.run(&failed.redrive("--apply --out-of-order"), 5).await;
    assert!(error.contains("0 records applied, 10 in doubt"), "{error}");

    let delete = failed.redrive("--apply --out-of-order --unconfirmed delete");
    assert_eq!(failed.owed().await["in_doubt"], 10);
    let [_, notes] = tool.run(&delete, 0).await;
    assert!(notes.contains("DELETES the records in doubt"), "{notes}");
    assert!(notes.contains("0 records applied, 10 deleted unapplied"), "{notes}");
    assert_eq!(failed.owed().await["records"], 0);
}

/// As "Records await a redrive, but none is left" says.
#[tokio::test]
async fn dropped_records_are_settled_and_never_reach_a_rust_handler() {
    let failed = Failed::skipped().await;
    let tool = failed.tool.clone().with("PATH", "/usr/bin:/bin");
    let tool = tool.with("TMPDIR", failed.file("")).with("VISUAL", "sed -i.old -e '/^[0-9]/d'");
    let mut command = tool.command(&failed.redrive("--edit --apply --out-of-order --yes"));
    command.current_dir(&failed.directory);
    let output = wait::output(command).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!((failed.total().await, &failed.owed().await["records"]), (0, &json!(0)));
}

#[tokio::test]
async fn skip_asks_for_the_readers_filter() {
    let failed = Failed::with(&[("LEASEHOLD_FILTER", FILTER)]).await;
    failed.tool.fails(&failed.skip(), 5, "set LEASEHOLD_FILTER").await;
    failed.tool.clone().with("LEASEHOLD_FILTER", FILTER).ok(&failed.skip()).await;
    failed.tool.ok(&failed.redrive("--apply --out-of-order")).await;
    assert_eq!(failed.total().await, 5);
}

#[tokio::test]
async fn the_reset_of_a_recreated_stream_warns_of_receipts_that_can_still_be_redriven() {
    let failed = Failed::skipped().await;
    let Failed { world, tool, .. } = &failed;
    let mut row = world.dynamo.row(TABLE, STREAM).await.unwrap();
    let older = aws_sdk_dynamodb::types::AttributeValue::N("1000".into());
    row.insert("stream_created_at".into(), older);
    world.dynamo.put_row(TABLE, STREAM, row).await;
    let reset = "reset --to trim_horizon";
    assert!(tool.run(reset, 0).await[1].contains("DELETES the receipts of 10 records"));
    tool.ok(&failed.redrive("--apply --out-of-order")).await;
    assert_eq!(
        (tool.run(reset, 0).await[1].contains("DELETES"), failed.total().await),
        (false, 10)
    );
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn copying_batches_with_receipts_to_a_file_warns_and_asks() {
    let (failed, bucket) = (Failed::with(&[]).await, bucket("receipted").await);
    let tool = failed.tool.clone().with("AWS_ENDPOINT_URL_S3", Moto::shared().url());
    let tool = tool.with("LEASEHOLD_ON_FAILURE", &bucket.arn).with(BUCKET_OWNER, ACCOUNT);
    tool.ok("skip 0").await;
    let line = format!("redrive --apply --handler jsonl:{}", failed.file("copy"));
    tool.declining(&line).await;
    tool.run(&line, 5).await;
    assert_eq!(bucket.objects().await.len(), 1);
    assert!(tool.agreeing(&line, 0).await.screen.contains("commits none of their writes"));
}
