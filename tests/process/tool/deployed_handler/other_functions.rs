//! A function that has a Rust reader's variables, but takes no batches.

use futures_util::future::join_all;
use leasehold_testkit::proxy::{Error, Rule};

use super::assert_has;
use super::lambda::Code;
use super::program::{ALL_KEYS, Fault, START};
use super::stack::{REDRIVE_TRIAL, Stack};
use crate::moto_destinations::bucket;
use crate::processes::{STREAM, TABLE};

const EDITOR: &str = "touch editor-opened";

fn throttled_check() -> Rule {
    let throttle = Error::new(429, "TooManyRequestsException", "Rate Exceeded.");
    Rule::on("Invoke").matching(|event| event["leaseholdRequest"] == "check").answer(throttle)
}

/// Set `SHARD_PROCESSOR` to try the ready-made function of another release.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_fails_and_keeps_its_batches() {
    let refuse = async |(code, reason): (Code, &str)| {
        let bucket = bucket(&format!("deployed-handler-{code:?}").to_lowercase()).await;
        let stack = Stack::start().await.giving_up_to(&bucket.arn).with_editor(EDITOR);
        stack.lambda.set("LEASEHOLD_PARK_FAILING_KEYS", true);
        stack.set_fault(ALL_KEYS, Fault::Fails);
        stack.write("a", 1).await;
        stack.tick().await;
        stack.clear_fault(ALL_KEYS);
        let objects = async || Vec::from_iter(bucket.objects().await.into_iter().map(|it| it.body));
        let stored = objects().await;
        assert_eq!(stored.len(), 1);

        stack.lambda.deploy(code);
        let reads = stack.world.kinesis_proxy.count("GetRecords");
        let error = stack.scripted("redrive --edit --apply --unpark", 2).await.text();
        assert_has(&error, reason);
        assert_has(&error, "help: deploy a reader that is built with this release");
        assert_eq!(stack.lambda.requests(), ["check"]);
        assert!(!stack.path("editor-opened").exists(), "{error}");
        assert!(!stack.world.dynamo.row(TABLE, STREAM).await.unwrap().contains_key("paused"));

        // If Lambda refuses the check, the first batch shows the same. No record is blamed, or set aside.
        let throttle = stack.proxy().rule(throttled_check());
        let error = stack.scripted("redrive --apply --keep-going", 1).await.text();
        assert_has(&error, reason);
        assert!(throttle.hits() == 1 && !error.contains("--edit"), "{error}");
        assert_eq!(objects().await, stored);
        assert_eq!(stack.world.kinesis_proxy.count("GetRecords"), reads, "a run has started");

        stack.lambda.deploy(Code::RustReader);
        stack.scripted("redrive --apply --unpark", 0).await;
        assert_eq!(stack.ledger(), "a=1\n");
        assert!(objects().await.is_empty());
    };
    let refused =
        "older than 0.5.0, or it has no handler of its own. Its alarms may count this invocation";
    let foreign = "its reply does not come from lambda::run or lambda::serve";
    let cases = [(Code::EarlierReader, refused), (Code::ReadyMade, refused), (Code::Echo, foreign)];
    join_all(cases.map(refuse)).await;
}

#[tokio::test]
async fn reader_that_cannot_start_fails_the_check_without_an_alarm() {
    let stack = Stack::start().await;
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;

    stack.set_fault(START, Fault::Fails);
    let error = stack.scripted(REDRIVE_TRIAL, 1).await.text();
    assert_has(&error, "cannot start: ");
    assert_has(&error, "cannot connect to the database");
    stack.clear_fault(START);

    // The tool does not need this setting, so only the reader finds it invalid.
    stack.lambda.set("LEASEHOLD_MAX_SHARDS", "many");
    assert_has(&stack.scripted(REDRIVE_TRIAL, 1).await.text(), "LEASEHOLD_MAX_SHARDS");
    assert_eq!(stack.lambda.requests(), ["check", "check"]);

    stack.lambda.set("LEASEHOLD_MAX_SHARDS", 1);
    stack.scripted(REDRIVE_TRIAL, 0).await;
    assert_eq!(stack.ledger(), "a=1\n");
    stack.lambda.assert_no_call_failed();
}

#[tokio::test]
async fn dry_run_and_other_handlers_do_not_invoke_the_reader() {
    let stack = Stack::start().await;
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;

    stack.scripted("redrive --from trial.jsonl", 0).await;
    stack.scripted(&format!("{REDRIVE_TRIAL} --handler jsonl:copy.jsonl"), 0).await;
    assert_has(
        &stack.scripted(&format!("{REDRIVE_TRIAL} -- cat"), 0).await.text(),
        "sequenceNumber",
    );
    assert_eq!(stack.lambda.requests(), [""; 0]);
}
