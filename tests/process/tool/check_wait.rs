//! `check --wait` beside real runs. `src/cli/operator/tests/rollout.rs` has the long waits.

use std::pin::pin;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use leasehold_testkit::function::Function;
use leasehold_testkit::proxy::{Error, FaultProxy, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::streams::{Options, Streams};
use leasehold_testkit::target::Reply;
use leasehold_testkit::wait::until;
use serde_json::Value;

use super::fixture::{Fixture, Watch, wraps_fixture};
use crate::processes::{STREAM, TABLE, holders, now_ms, secs};

const FOR_OLD_RUNS: &str = "Waiting until no run from before the function's last change";
const FOR_STARTS: &str = "Waiting until a run has opened each stream";
const DONE: &str = "No run with the old settings holds a shard.\nEach stream's start is fixed.\n";

/// A deployed reader of one shard. No schedule starts its runs.
struct Reader {
    fixture: Fixture,
    /// The function's `LastModified`, in epoch milliseconds.
    changed_at: Arc<AtomicI64>,
}

wraps_fixture!(Reader);

impl Reader {
    /// Its handler fails on every record.
    async fn starting_at(start: &str) -> Self {
        let mut fixture =
            Fixture::with_handler(1, |_| Reply::function_error("KeyError", "id")).await;
        fixture.set("LEASEHOLD_START_AT", start);
        fixture.set("LEASEHOLD_TARGET_TIMEOUT_MS", 3_000);
        fixture.set("LEASEHOLD_RELAY_MS", 130_000);
        fixture.deploy().await;
        let reader = Self { fixture, changed_at: Arc::new(AtomicI64::new(now_ms())) };
        reader.show_last_change();
        reader
    }

    fn show_last_change(&self) {
        let changed_at = self.changed_at.clone();
        self.lambda.rule(Rule::on("GET").change_reply(move |reply: &mut Value| {
            let time = jiff::Timestamp::from_millisecond(changed_at.load(Ordering::SeqCst));
            reply["LastModified"] = time.unwrap().to_string().into();
        }));
    }

    /// Deploys another setting.
    fn change(&mut self) {
        self.set("LEASEHOLD_BATCH_SIZE", 7);
        self.changed_at.store(now_ms(), Ordering::SeqCst);
    }

    /// Starts a run of 15 minutes with this request id, in a process of its own.
    async fn start_run(&self, id: &str) -> Function {
        let function = self.reader(&[]).await;
        drop(function.invoke(Invocation::default().within(secs(900)).request_id(id)));
        function
    }

    async fn is_held_by(&self, id: &str) -> bool {
        holders(&self.world.dynamo.rows(TABLE).await).keys().any(|owner| owner.starts_with(id))
    }

    async fn until_held_by(&self, id: &str) {
        until(format!("a lease of the run {id}"), async || self.is_held_by(id).await).await;
    }

    /// `check --wait`, with a proxy that sees only its calls to the lease table.
    async fn check(&self) -> (Command, FaultProxy) {
        let table = FaultProxy::start(&self.world.dynamo.url()).await;
        let mut command = self.command("check --wait");
        command.env("AWS_ENDPOINT_URL_DYNAMODB", table.url());
        (command, table)
    }

    /// Asserts that `check --wait` stays in the wait that prints the line `waiting`, and succeeds after the `event`.
    async fn assert_waits_for<T>(&self, waiting: &str, event: impl Future<Output = T>) -> T {
        let (command, table) = self.check().await;
        let watch = Watch::default();
        let mut check = pin!(watch.scripted(command, 0));
        let has_kept_waiting = async {
            until(waiting, async || watch.stderr().contains(waiting)).await;
            table.reset_counts();
            // Both waits together make at most six reads if there is nothing to wait for.
            until("a seventh read", async || table.counts().values().sum::<u64>() > 6).await;
        };
        tokio::select! {
            biased;
            finished = &mut check => panic!("the command did not wait:\n{finished}"),
            () = has_kept_waiting => {}
        }
        assert!(watch.stderr().lines().last().unwrap().contains(waiting), "{}", watch.stderr());

        let (finished, outcome) = tokio::join!(check, event);
        assert!(finished.stdout.ends_with(DONE), "{finished}");
        let calls = table.counts();
        assert!(calls.keys().all(|call| call.ends_with("GetItem")), "{calls:?}");
        outcome
    }
}

/// §check-waits-for-deployment
#[tokio::test]
async fn blocked_shard_is_awaited_until_a_new_run_has_it() {
    let mut reader = Reader::starting_at("trim_horizon").await;
    reader.put_record("key", "rejected").await;
    let old = reader.start_run("old").await;
    assert!(old.printed("batch_failed").await);

    reader.change();
    let _new = reader.assert_waits_for(FOR_OLD_RUNS, reader.start_run("new")).await;
    assert!(!reader.is_held_by("old").await);
}

#[tokio::test]
async fn old_standby_does_not_keep_the_wait_from_ending() {
    let mut reader = Reader::starting_at("latest").await;
    reader.set("LEASEHOLD_STANDBY", true);
    let _old = reader.start_run("old").await;
    reader.until_held_by("old").await;
    let standby = reader.start_run("old-standby").await;
    assert!(standby.printed("standing_by").await);

    reader.change();
    let _new = reader.assert_waits_for(FOR_OLD_RUNS, reader.start_run("new")).await;
    assert!(!reader.is_held_by("old").await);
}

#[tokio::test]
async fn unchanged_function_passes_while_its_run_keeps_the_shard() {
    let reader = Reader::starting_at("latest").await;
    let _run = reader.start_run("only").await;
    reader.until_held_by("only").await;

    let finished = reader.scripted("check --wait --json", 0).await;
    assert!(finished.stderr.contains("Each stream's start is fixed."), "{finished}");
    assert!(finished.stdout.lines().all(|line| line.starts_with('{')), "{finished}");
    assert!(reader.is_held_by("only").await);
}

/// §check-waits-for-deployment
#[tokio::test]
async fn run_that_stops_when_caught_up_fixes_the_start() {
    let mut reader = Reader::starting_at("latest").await;
    reader.set("LEASEHOLD_STOP_WHEN_CAUGHT_UP", true);
    reader.assert_waits_for(FOR_STARTS, reader.tick()).await;
}

#[tokio::test]
async fn run_fixes_the_start_of_a_paused_stream() {
    let reader = Reader::starting_at("latest").await;
    reader.scripted("pause", 0).await;
    let log = reader.assert_waits_for(FOR_STARTS, reader.tick()).await;
    assert!(log.contains("stream_paused"), "{log}");
}

#[tokio::test]
async fn tables_stream_is_awaited_like_any_other() {
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    let mut reader = Reader::starting_at("latest").await;
    reader.set("LEASEHOLD_STREAMS", table.stream_arn());
    reader.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());

    let _old = reader.assert_waits_for(FOR_STARTS, reader.start_run("old")).await;
    reader.until_held_by("old").await;
    reader.change();
    let _new = reader.assert_waits_for(FOR_OLD_RUNS, reader.start_run("new")).await;
    assert!(!reader.is_held_by("old").await);
}

#[tokio::test]
async fn start_other_than_latest_needs_no_run() {
    for start in ["trim_horizon", "2026-01-01T00:00:00Z"] {
        let finished = Reader::starting_at(start).await.scripted("check --wait", 0).await;
        assert!(finished.stdout.ends_with(DONE), "{finished}");
        assert!(!finished.stderr.contains(FOR_STARTS), "{finished}");
    }
}

#[tokio::test]
async fn outage_of_lambda_does_not_end_the_wait() {
    let reader = Reader::starting_at("trim_horizon").await;
    // The checks read the function before the wait does, so a passing command shows which of the reads is the wait's.
    reader.scripted("check", 0).await;
    let reads_of_checks = reader.lambda.count("GET");
    reader.lambda.clear();
    let mut pattern = vec![false; usize::try_from(reads_of_checks).unwrap()];
    // More failures than the SDK has attempts.
    pattern.extend([true; 12]);
    pattern.extend([false; 100]);
    reader.lambda.rule(Rule::on("GET").pattern(&pattern).answer(Error::unavailable()));
    reader.show_last_change();

    let finished = reader.scripted("check --strict --wait", 0).await;
    assert!(finished.stderr.contains("note: the wait goes on after a failed read"), "{finished}");
}

#[tokio::test]
async fn denial_ends_the_wait() {
    let reader = Reader::starting_at("latest").await;
    let (command, table) = reader.check().await;
    let watch = Watch::default();
    let deny = async {
        until(FOR_STARTS, async || watch.stderr().contains(FOR_STARTS)).await;
        table.rule(Rule::any().answer(Error::denied_dynamo("GetItem")));
    };
    let (finished, ()) = tokio::join!(watch.scripted(command, 4), deny);
    assert!(!finished.stdout.contains("start is fixed"), "{finished}");
}

#[tokio::test]
async fn failed_check_or_wrong_rows_stop_the_command_before_it_waits() {
    let mut reader = Reader::starting_at("latest").await;
    let assert_stops = async |reader: &Reader, line: &str, code: i32, text: &str| {
        let finished = reader.scripted(line, code).await;
        assert!(finished.error().contains(text), "{finished}");
        assert!(!finished.stderr.contains("Waiting"), "{finished}");
    };
    for option in ["--namespace other", "--table other", "--stream other"] {
        let line = format!("check --wait {option}");
        assert_stops(&reader, &line, 2, "would not see the function's runs").await;
    }
    reader.set("LEASEHOLD_STREAMS", "mistyped");
    assert_stops(&reader, "check --wait", 3, "mistyped").await;

    reader.set("LEASEHOLD_STREAMS", STREAM);
    reader.set("LEASEHOLD_HANDLER", "count");
    reader.unset("LEASEHOLD_TARGET_TIMEOUT_MS");
    assert_stops(&reader, "check --strict --wait", 6, "--strict allows no warning").await;
}

#[tokio::test]
async fn wait_needs_the_function() {
    let finished = Fixture::start(1).await.scripted("check --wait", 2).await;
    assert!(finished.stdout.is_empty() && finished.error().contains("--function"), "{finished}");
}
