//! Variables that were edited outside the stack (§set-checks-first).

use super::*;

const RETRIES: &str = "MAXIMUM_RETRY_ATTEMPTS";

impl Stack {
    /// As in Lambda's console. An empty value removes the variable.
    fn edit(&self, variable: &str, value: &str) {
        self.state().edits.insert(format!("LEASEHOLD_{variable}"), value.to_owned());
    }
}

#[tokio::test]
async fn value_that_the_function_contradicts_fails_until_it_is_restored() {
    let stack = Stack::start().await;
    stack.edit("FILTER", TEA);
    for arguments in ["Filter=", "Filter= --yes", "Filter= --dry-run"] {
        let refused = stack.assert_stops(arguments, 5, "Filter is not in effect").await;
        assert!(refused.stderr.contains("change another setting, such as PollMs"), "{refused}");
    }
    stack.assert_stops("Filter= ScheduleState=DISABLED --dry-run", 5, "not in effect").await;
    let updated = stack.scripted("set Filter= ScheduleState=DISABLED", 5).await;
    assert!(
        updated.stdout.contains("Updated") && updated.error().contains("not in effect"),
        "{updated}"
    );
    stack.scripted("set BatchSize=100", 0).await;

    stack.agreeing("set PollMs=1001", 0).await;
    assert_eq!(stack.scripted("set Filter=", 0).await.text(), "Filter is already ''.\n");
}

#[tokio::test]
async fn update_asks_before_it_undoes_an_edit() {
    let stack = Stack::start().await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    stack.give("MaximumRetryAttempts", RETRIES, "3");
    assert_eq!(stack.scripted("set", 0).await.stderr, "");

    for (value, text) in
        [("-1", "has LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS=-1"), ("", "has no LEASEHOLD_MAX")]
    {
        stack.edit(RETRIES, value);
        let listed = stack.scripted("set", 0).await;
        assert!(listed.stderr.starts_with("warning: ") && listed.stderr.contains(text), "{listed}");
        let asked = stack.assert_asks("BatchSize=500", text).await;
        assert!(asked.stderr.contains("give its value to MaximumRetryAttempts"), "{asked}");
        stack.assert_passes("MaximumRetryAttempts=-1").await;
    }
    stack.assert_passes("Schedule='rate(5 minutes)' ScheduleState=DISABLED").await;
}

#[tokio::test]
async fn value_in_the_template_is_an_edit_only_if_it_has_a_parameter() {
    let stack = Stack::start().await;
    stack.read_a_record().await;
    stack.write_in("MEMORY_MB", "256");
    // The template leaves this value out, which means the same.
    stack.write_in("STANDBY", "false");
    stack.write_in("ON_FAILURE", QUEUE);
    stack.give("MaximumRetryAttempts", RETRIES, "3");
    stack.assert_asks("BatchSize=500", "differs from the stack's OnFailure").await;
    assert!(!stack.state().other_calls.iter().any(|call| call.contains("Drift")));

    for written_in in ["OnFailure", "StreamName", "TargetFunctionName", "HandlerSetting"] {
        stack.state().parameters.remove(written_in);
    }
    stack.assert_passes("BatchSize=500").await;
}

#[tokio::test]
async fn value_that_the_stack_does_not_show_is_no_edit() {
    let stack = Stack::start().await;
    stack.give("OnFailure", "ON_FAILURE", "arn:aws:s3:::failed");
    stack.write_in("ON_FAILURE_BUCKET_OWNER", ACCOUNT);
    stack.state().hidden = ["OnFailure", "RelayMs", "PollMs"].into();
    stack.give("Filter", "FILTER", &TEA.replace("tea", "th?"));
    stack.write_in("FILTER", &TEA.replace("tea", "thé"));
    stack.state().parameters.insert("StreamName".to_owned(), "/streams/orders".to_owned());
    stack.state().resolved.insert("StreamName".to_owned(), STREAM.to_owned());

    let listed = stack.scripted("set", 0).await;
    assert_eq!(listed.stderr, "");
    stack.scripted_in_shell(&format!("set {}", listed.stdout.replace('\n', " ")), 0).await;
    assert!(stack.state().updates.is_empty());
    stack.assert_passes("BatchSize=500").await;
    stack.assert_asks("StreamName=/streams/refunds", "comes from Parameter Store").await;
}
