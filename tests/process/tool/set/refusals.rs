//! What `set` refuses even with `--yes` (§set-checks-first), and the values that it does not show.

use super::*;

#[tokio::test]
async fn settings_that_fail_every_run_are_refused() {
    let stack = Stack::start().await;
    for (change, text) in [
        (r#"Filter={"data":{"type":"buy"}}"#, "every run would fail: Filter="),
        // CloudFormation accepts any number.
        ("BatchSize=1.5", "every run would fail: BatchSize="),
        ("MaximumRetryAttempts=3", "MaximumRetryAttempts="),
        ("TransactionTables=counts ParallelizationFactor=2", "every run would fail"),
        ("TargetTimeoutMs=", "TargetTimeoutMs is missing"),
        ("TargetTimeoutMs=2000", "the handler's timeout is 3 s"),
        ("TargetTimeoutMs=450000", "not under half of the reader's 900 s"),
        ("Timeout=10", "not under half of the reader's 10 s"),
        ("TargetFunctionName=missing", "function missing was not found"),
        // The template accepts no other forms.
        ("ParkFailingKeys=yes", "give true or false\n"),
        ("Until=tomorrow", "such as 2026-01-31T12:00:00Z)"),
    ] {
        let refused = stack.assert_stops(&format!("{change} --yes"), 2, text).await;
        assert!(refused.stderr.contains("nothing was changed"), "{refused}");
        // Such a hint would only lead back to this command.
        assert!(!refused.stderr.contains("set --wait"), "{refused}");
    }
}

#[tokio::test]
async fn existing_faults_block_no_other_change() {
    let stack = Stack::start().await;
    stack.give("Filter", "FILTER", r#"{"data":{"type":"buy"}}"#);
    stack.write_in("OF_A_LATER_RELEASE", "1");
    stack.give("TargetTimeoutMs", "TARGET_TIMEOUT_MS", "2000");
    stack.assert_passes("BatchSize=500 Timeout=600").await;

    stack.give_handler("missing");
    stack.assert_passes("TargetTimeoutMs=4000").await;
    stack.assert_stops("BatchSize=1.5", 2, "BatchSize=").await;
}

#[tokio::test]
async fn command_that_check_prints_mends_the_timeouts() {
    let stack = Stack::start().await;
    stack.give("TargetTimeoutMs", "TARGET_TIMEOUT_MS", "1000");
    stack.state().timeout = 6;
    stack.state().parameters.insert("Timeout".to_owned(), "6".to_owned());
    let checked = stack.scripted("check --stream orders", 2).await;
    let (_, hint) = checked.stderr.split_once("To change the stack, run `").unwrap();
    let (command, _) = hint.split_once('`').unwrap();
    scripted(stack.shell(command), 0).await;

    let state = stack.state();
    let timeouts = ["Timeout", "TargetTimeoutMs"].map(|name| state.parameters[name].as_str());
    assert_eq!(timeouts, ["1800", "3000"]);
}

#[tokio::test]
async fn malformed_commands_are_refused() {
    let stack = Stack::start().await;
    for (arguments, text) in [
        ("BatchSise=5", "did you mean BatchSize?"),
        ("BatchSize=5 BatchSize=6", "given twice"),
        ("OnFailure=s3://failed", "help: give OnFailure=arn:aws:s3:::failed"),
        ("BatchSize", "give NAME=VALUE"),
        ("BatchSize=5 --stream orders", "leave the option out"),
        ("BatchSize=5 --table leases", "leave the option out"),
        ("BatchSize=5 --namespace other", "leave the option out"),
        ("BatchSize=5 --function worker", "is not a leasehold reader"),
    ] {
        stack.assert_stops(&format!("{arguments} --yes"), 2, text).await;
    }
}

#[tokio::test]
async fn stack_that_set_cannot_update_is_refused_with_the_remedy() {
    let stack = Stack::start().await;
    for (status, remedy) in [
        ("UPDATE_ROLLBACK_FAILED", "continue-update-rollback --stack-name reader"),
        ("UPDATE_FAILED", "rollback-stack --stack-name reader"),
        ("", "terraform apply"),
    ] {
        stack.state().status = status;
        // This is the present value, which need not be in effect.
        stack.assert_stops("BatchSize=100 --yes", 5, remedy).await;
    }

    stack.state().status = "UPDATE_COMPLETE";
    stack.state().is_nested = true;
    stack.assert_stops("BatchSize=5 --yes", 5, "in the template or CDK app of shop").await;
    assert_eq!(stack.scripted("set --json", 0).await.json()["BatchSize"], "100");
}

#[tokio::test]
async fn hidden_value_appears_in_no_output() {
    let stack = Stack::start().await;
    stack.put_record("key", "{}").await;
    stack.give("OnFailure", "ON_FAILURE", &format!("{QUEUE}-secret"));
    stack.state().messages = Some(Ok(1));
    stack.state().hidden = ["OnFailure", "Filter", "OtelEndpoint", "TargetFunctionName"].into();

    let mut outputs = vec![
        stack.scripted("set", 0).await,
        stack.assert_asks("OnFailure=discard", "**** has 1 message").await,
        stack
            .assert_asks(r#"Filter={"data":{"secret":[1]}}"#, "Filter, whose value is hidden")
            .await,
        stack.assert_stops(r#"Filter={"secret":[1]}"#, 2, "whose value is hidden").await,
        stack.assert_stops("TargetFunctionName=missing", 2, "function **** was not").await,
        stack.assert_passes("OtelEndpoint=http://secret --json").await,
    ];
    for (outcome, code) in [
        (Outcome::Refuses("the value 'http://secret' is not allowed"), 2),
        (Outcome::Fails("UPDATE_ROLLBACK_COMPLETE"), 1),
    ] {
        stack.state().outcome = outcome;
        outputs.push(stack.scripted("set OtelEndpoint=http://secret", code).await);
    }
    for output in outputs.iter().map(Finished::text) {
        let shown = ["secret", "missing", "discard"].map(|value| output.contains(value));
        assert_eq!(shown, [false; 3], "{output}");
    }
}

#[tokio::test]
async fn hidden_value_can_be_repeated_or_pasted() {
    let stack = Stack::start().await;
    stack.state().hidden = ["BatchSize"].into();
    stack.scripted("set BatchSize=****", 0).await;
    assert!(stack.state().updates.is_empty());

    stack.state().outcome = Outcome::Refuses("No updates are to be performed.");
    stack.scripted("set BatchSize=100", 0).await;
    stack.scripted("set BatchSize=200", 5).await;
}
