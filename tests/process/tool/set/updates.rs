//! The request that `set` sends, the outcomes that it reports, and its waits.

use leasehold_testkit::wait::within;

use super::aws::MODIFIED_MS;
use super::*;

/// §set-keeps-the-rest
#[tokio::test]
async fn update_keeps_the_template_and_the_other_parameters() {
    let stack = Stack::start().await;
    stack.give("IdleExitMs", "IDLE_EXIT_MS", "60000");
    let mut expected = stack.state().parameters.clone();
    let line =
        "leasehold --function reader set Schedule='rate(5 minutes)' IdleExitMs= BatchSize=100";
    let finished = scripted(stack.shell(line), 0).await;
    assert_eq!(
        finished.stdout,
        "BatchSize is already 100.\nIdleExitMs: 60000 -> ''\nSchedule: 'rate(1 minute)' -> 'rate(5 minutes)'\n\
         Updated the stack reader.\n"
    );

    let state = stack.state();
    expected.insert("Schedule".to_owned(), "rate(5 minutes)".to_owned());
    expected.insert("IdleExitMs".to_owned(), String::new());
    assert_eq!(state.parameters, expected);
    let [request] = &state.updates[..] else { panic!("{:?}", state.updates) };
    let kept =
        request.iter().filter(|(it, value)| it.ends_with("PreviousValue") && *value == "true");
    assert_eq!(kept.count(), expected.len() - 2);
    assert_eq!(request["UsePreviousTemplate"], "true");
    assert!(!request.keys().any(|field| field.starts_with("Tags")), "{request:?}");
}

#[tokio::test]
async fn listed_lines_are_arguments_that_change_nothing() {
    let stack = Stack::start().await;
    stack.give("Filter", "FILTER", r#"{"data": {"name": ["Jo's $HOME"]}}"#);
    let parameters = stack.state().parameters.clone();
    assert_eq!(stack.scripted("set --json", 0).await.json(), json!(parameters));

    let listed = stack.scripted("set", 0).await.stdout;
    assert_eq!(listed.lines().count(), parameters.len());
    let line = format!("leasehold --function reader set {}", listed.replace('\n', " "));
    scripted(stack.shell(&line), 0).await;
    assert!(stack.state().updates.is_empty());
}

#[tokio::test]
async fn failure_gives_the_first_reason_and_says_which_values_apply() {
    let stack = Stack::start().await;
    for (status, state) in [
        ("UPDATE_ROLLBACK_COMPLETE", "the old values apply again"),
        ("UPDATE_ROLLBACK_FAILED", "some of its resources may have the old values"),
    ] {
        stack.state().outcome = Outcome::Fails(status);
        let failed = stack.scripted("set MemorySize=9000", 1).await;
        assert!(failed.stderr.contains("failed: Function: Lambda refuses 9000\n"), "{failed}");
        assert!(failed.stderr.contains(state) && !failed.stdout.contains("Updated"), "{failed}");
    }
}

#[tokio::test]
async fn update_without_its_effect_fails() {
    let stack = Stack::start().await;
    for (outcome, code, text) in [
        (Outcome::Refuses("No updates are to be performed."), 5, "AWS::LanguageExtensions"),
        (Outcome::Refuses("Give StreamName"), 2, "Give StreamName\n  note: nothing was changed"),
        (Outcome::Refuses("Stack is in UPDATE_IN_PROGRESS state"), 1, "repeat this command"),
        (Outcome::IsOverwritten, 1, "does not have the new value of LogLevel"),
        (Outcome::ReplacesCode, 1, "CODE has changed"),
    ] {
        stack.state().outcome = outcome;
        let failed = stack.scripted("set LogLevel=debug", code).await;
        assert!(failed.stderr.contains(text), "{failed}");
    }
}

#[tokio::test]
async fn repeat_reports_the_outcome_of_the_update_under_way() {
    let stack = Stack::start().await;
    let mut new = stack.state().parameters.clone();
    new.insert("BatchSize".to_owned(), "500".to_owned());

    // The first update is rolled back, and so is the repeat's.
    stack.state().in_progress = Some(new.clone());
    stack.state().status = "UPDATE_ROLLBACK_COMPLETE";
    stack.state().outcome = Outcome::Fails("UPDATE_ROLLBACK_COMPLETE");
    let failed = stack.scripted("set BatchSize=500", 1).await;
    assert!(failed.stderr.contains("Waiting for an earlier update"), "{failed}");

    stack.state().in_progress = Some(new);
    stack.state().status = "UPDATE_COMPLETE";
    stack.give("BatchSize", "BATCH_SIZE", "500");
    assert_eq!(stack.scripted("set BatchSize=500", 0).await.stdout, "BatchSize is already 500.\n");
    assert_eq!(stack.state().updates.len(), 1);
}

/// §set-waits-for-old-runs
#[tokio::test]
async fn wait_lasts_until_a_newer_run_holds_the_shard() {
    let stack = Stack::start().await;
    stack.read_a_record().await;
    stack.hold_shard(MODIFIED_MS - 1).await;
    // A stream that does not exist has no run to wait for.
    stack.give("StreamName", "STREAMS", "mistyped,orders");
    stack.world.kinesis_proxy.reset_counts();

    let take_over = async {
        // A command that did not wait would end after its second read.
        within("a third read", stack.world.kinesis_proxy.reached("ListShards", 3)).await;
        stack.hold_shard(MODIFIED_MS + 1).await;
    };
    let (finished, ()) = tokio::join!(stack.scripted("set --wait BatchSize=100", 0), take_over);
    assert!(
        finished.stdout.ends_with("No run with the old settings holds a shard.\n"),
        "{finished}"
    );
}

/// §set-waits-for-old-runs
#[tokio::test]
async fn wait_with_a_disabled_schedule_lasts_until_no_run_holds_the_shard() {
    let stack = Stack::start().await;
    stack.read_a_record().await;
    stack.hold_shard(MODIFIED_MS + 1).await;
    stack.world.kinesis_proxy.reset_counts();

    let release = async {
        within("a third read", stack.world.kinesis_proxy.reached("ListShards", 3)).await;
        stack.edit_shard("lease_expiry", AttributeValue::N("0".to_owned())).await;
    };
    let (finished, ()) =
        tokio::join!(stack.scripted("set --wait ScheduleState=DISABLED", 0), release);
    assert!(finished.stdout.ends_with("holds a shard.\n"), "{finished}");
}

#[tokio::test]
async fn stale_replies_do_not_end_the_wait_for_the_update() {
    let stack = Stack::start().await;
    stack.state().stale_replies = 2;
    assert_eq!(stack.scripted("set BatchSize=500 --json", 0).await.json()["BatchSize"], "500");
    assert_eq!(stack.state().stale_replies, 0);
}

#[tokio::test]
async fn dry_run_changes_nothing_and_exits_as_a_script_would() {
    let stack = Stack::start().await;
    let risky = "set --dry-run ReportBatchItemFailures=false";
    let passed = stack.scripted("set --dry-run --wait BatchSize=500", 0).await;
    assert_eq!(passed.stdout, "BatchSize: 100 -> 500\nDry run: nothing was changed.\n");
    stack.scripted("set --dry-run --yes StreamName=missing", 2).await;
    stack.scripted(&format!("{risky} --yes"), 0).await;

    let on_terminal = stack.agreeing(risky, 5).await;
    assert!(on_terminal.questions.is_empty(), "{on_terminal}");
    assert!(on_terminal.stderr.contains("count as handled"), "{on_terminal}");
    assert!(stack.state().updates.is_empty());
}

#[tokio::test]
async fn new_filter_is_stored_in_ascii() {
    let stack = Stack::start().await;
    stack.put_record("key", r#"{"größe":"🍵"}"#).await;
    let filter = r#"{"data":{"größe":["🍵"]}}"#;
    let updated = stack.scripted(&format!("set Filter={filter}"), 0).await;
    assert!(updated.stdout.contains("The filter matches 1 of 1 record"), "{updated}");
    let escaped = r#"{"data":{"gr\u00f6\u00dfe":["\ud83c\udf75"]}}"#;
    assert_eq!(stack.state().parameters["Filter"], escaped);

    // Neither a repeat changes the stack, nor the listed value of a filter that was deployed without escapes.
    stack.scripted(&format!("set Filter={filter}"), 0).await;
    stack.give("Filter", "FILTER", filter);
    stack.scripted(&format!("set Filter={filter}"), 0).await;
    assert_eq!(stack.state().updates.len(), 1);
}
