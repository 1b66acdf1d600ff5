//! The runbook's commands, word for word, on a stack with a Rust handler.

use futures_util::future::join_all;

use super::program::{ALL_KEYS, Fault};
use super::stack::Stack;
use super::{assert_has, suggested};
use crate::moto_destinations::{bucket, queue};
use crate::tool::procedures::page::Section;

async fn assert_healthy(stack: &Stack) {
    let status = stack.scripted("status", 0).await.text();
    for problem in ["A REDRIVE", "PARKED", "PAUSED", "BLOCKED"] {
        assert!(!status.contains(problem), "{status}");
    }
    stack.lambda.assert_no_call_failed();
}

async fn repair_poison_record(has_transactions: bool) {
    let stack = Stack::start().await.with_transactions(has_transactions).await;
    let stack = stack.with_editor(r#"sed -i.old -e 's/"two"/2/'"#);
    stack.write("a", 1).await;
    stack.write("a", "two").await;
    stack.write("a", 3).await;
    stack.write("b", 1).await;
    let _live_run = stack.run_until_blocked().await;

    let mut printed = String::new();
    for command in Section::of("operations", "A poison record blocks a shard").commands() {
        printed += &stack.agreeing(&command, 0).await.stdout;
    }
    assert_has(&printed, "BLOCKED");
    assert_eq!(stack.stored().await, "a=2 (2)");

    stack.tick().await;
    assert_eq!(stack.stored().await, "a=3 (3), b=1 (1)");
    assert_healthy(&stack).await;
}

#[tokio::test]
async fn poison_record_is_repaired_as_printed() {
    join_all([false, true].map(repair_poison_record)).await;
}

/// The command that has this `word` in a step of the section on an outage.
fn outage_step(number: u32, word: &str) -> String {
    let section = Section::of("operations", "An outage with a retry or age limit");
    let mut commands = section.whole_step(number).commands().into_iter();
    commands.find(|command| command.contains(word)).expect(word)
}

/// The reader gives the value 1 of `a` and `b` up in an outage, and then reads the value 2 of `a`.
async fn suffer_outage(stack: &Stack) {
    stack.set_fault(ALL_KEYS, Fault::Fails);
    stack.write("a", 1).await;
    stack.write("b", 1).await;
    stack.tick().await;
    stack.clear_fault(ALL_KEYS);
    stack.write("a", 2).await;
    stack.tick().await;
}

/// Follows the section, with its redrive that has `option`. Returns what is stored in the end.
async fn repair_outage(destination: String, has_transactions: bool, option: &str) -> String {
    let stack = Stack::start().await.with_transactions(has_transactions).await;
    let stack = stack.giving_up_to(&destination);
    suffer_outage(&stack).await;
    assert_eq!(stack.stored().await, "a=2 (1)");

    stack.agreeing(&outage_step(1, "pause"), 0).await;
    let refusal = stack.agreeing("redrive --apply", 5).await.stderr;
    assert_eq!(stack.stored().await, "a=2 (1)");
    let redrive = outage_step(4, option);
    assert_eq!(suggested(&refusal, option), redrive);
    stack.agreeing(&redrive, 0).await;
    stack.agreeing(&outage_step(5, "resume"), 0).await;

    stack.tick().await;
    assert_healthy(&stack).await;
    stack.stored().await
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn outage_is_repaired_as_printed() {
    let repair = async |has_transactions: bool| {
        let name = format!("deployed-handler-outage-{has_transactions}");
        let (counted, replayed) = tokio::join!(
            repair_outage(queue(&name).await.arn, has_transactions, "--out-of-order"),
            repair_outage(bucket(&name).await.arn, has_transactions, "--replay"),
        );
        // A handler that counts has exact totals, and one that upserts has the newest values.
        assert_eq!(counted, "a=1 (2), b=1 (1)");
        assert_eq!(replayed, "a=2 (4), b=1 (2)");
    };
    tokio::join!(repair(false), repair(true));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn outage_with_parked_keys_is_repaired_as_printed() {
    let repair = async |has_transactions: bool| {
        let bucket = bucket(&format!("deployed-handler-parked-{has_transactions}")).await;
        let stack = Stack::start().await.with_transactions(has_transactions).await;
        let stack = stack.giving_up_to(&bucket.arn);
        stack.lambda.set("LEASEHOLD_PARK_FAILING_KEYS", true);
        suffer_outage(&stack).await;
        assert_has(&stack.scripted("status", 0).await.text(), "PARKED");

        stack.agreeing(&outage_step(1, "pause"), 0).await;
        stack.agreeing(&outage_step(4, "--unpark"), 0).await;
        stack.agreeing(&outage_step(5, "resume"), 0).await;

        stack.write("b", 2).await;
        stack.tick().await;
        assert_eq!(stack.stored().await, "a=2 (2), b=2 (2)");
        assert_healthy(&stack).await;
    };
    tokio::join!(repair(false), repair(true));
}

#[tokio::test]
async fn hint_of_skip_works_as_printed_and_only_once() {
    let stack = Stack::start().await;
    let printed = stack.skip_into_file("a").await;
    assert!(!printed.contains("--runtime") && !printed.contains("PROGRAM"), "{printed}");
    let redrive = suggested(&printed, "redrive");
    stack.scripted(&redrive, 0).await;
    assert_eq!(stack.ledger(), "a=1\n");

    // The first redrive has marked the record.
    stack.scripted(&redrive, 5).await;
    assert_eq!(stack.ledger(), "a=1\n");
}
