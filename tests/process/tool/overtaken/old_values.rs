//! The ways in which a redrive could bring an old value back (§redrive-not-overtaken).
//!
//! Each test looks at the values before the exit code, because those are its claim.

use std::pin::pin;

use super::*;

/// Asserts that the command leaves the values of the outage alone, and stops with these `words`.
async fn assert_stops(stack: &Stack, line: &str, values: &[&str], words: &str) {
    let output = stack.scripted(line, ANY_CODE).await;
    stack.assert_values(values);
    assert_eq!(output.code, Some(5), "{output}");
    assert_has(&output.text(), words);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_after_an_outage_writes_no_old_value() {
    let stack = Stack::with_queue("outage").await;
    stack.have_outage().await;
    assert_stops(&stack, "redrive --apply", UNREPAIRED, NOT_PAUSED).await;
    stack.scripted("pause", 0).await;
    assert_stops(&stack, "redrive --apply", UNREPAIRED, GONE_PAST).await;

    stack.replay("").await;
    stack.assert_values(REPAIRED);
    assert_eq!(stack.waiting().await, 0);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_after_a_replay_that_forgot_the_queue_writes_no_old_value() {
    let stack = Stack::with_queue("forgotten").await;
    stack.have_outage().await;
    stack.scripted("reset --to 2h --rewind-only --apply", 0).await;
    stack.tick().await;
    stack.assert_values(REPAIRED);

    stack.scripted("pause", 0).await;
    assert_stops(&stack, "redrive --apply", REPAIRED, GONE_PAST).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn edit_writes_no_old_value() {
    let mut stack = Stack::with_bucket("edit").await;
    stack.handle(&["a=1?", "a=2"]).await;
    stack.export().await;
    stack.scripted("pause", 0).await;
    stack.edit_with("s/?$//");

    assert_stops(&stack, "redrive --edit --apply", &["a=2"], GONE_PAST).await;
    let of_file = format!("redrive --from {EXPORT} --edit --apply");
    assert_stops(&stack, &of_file, &["a=2"], GONE_PAST).await;
    // The editor leaves a backup of each text that it opens.
    assert_eq!(std::fs::read_dir(stack.folder()).unwrap().count(), 1, "the editor was opened");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn yes_writes_no_old_value() {
    let mut stack = Stack::with_bucket("yes").await;
    stack.have_outage().await;
    stack.set("LEASEHOLD_PARK_FAILING_KEYS", "true");
    assert_stops(&stack, "redrive --apply --yes", UNREPAIRED, NOT_PAUSED).await;
    stack.scripted("pause", 0).await;
    assert_stops(&stack, "redrive --apply --yes", UNREPAIRED, GONE_PAST).await;
}

/// Nothing has overtaken the record when the redrive begins, but the reader would be faster than its call.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_beside_a_running_reader_writes_no_old_value() {
    let stack = Stack::with_bucket("running").await;
    stack.give_up(&["a=1"]).await;
    let reader = stack.reader(&[]).await;
    let _run = reader.runtime().queue(Invocation::default().within(secs(900)));

    let gate = Gate::new();
    let call = stack.lambda.rule(Rule::on("Invoke").containing("Records").hold_request(&gate));
    let mut redrive = pin!(stack.scripted("redrive --apply", ANY_CODE));
    let ended = tokio::select! {
        result = &mut redrive => Some(result),
        () = call.hit(1) => None,
    };
    stack.put(&["a=2"]).await;
    wait::until("the newer value", async || !stack.database().log.is_empty()).await;
    gate.open();
    let output = match ended {
        Some(result) => result,
        None => redrive.await,
    };

    stack.assert_values(&["a=2"]);
    assert_eq!(output.code, Some(5), "{output}");
    assert_has(&output.text(), NOT_PAUSED);
}
