//! The manual's `set` commands, each in the state that its page describes. A false question would teach scripts to add
//! `--yes` (§set-checks-first).

use super::*;
use crate::processes::now_ms;
use crate::tool::procedures::page::{Section, command_in};

const ORDER: &str = r#"{"product":"tea"}"#;

/// The arguments of each `set` in the section's blocks, for a shell. There must be `N`.
#[track_caller]
fn changes_in<const N: usize>(section: &Section) -> [String; N] {
    let text = Vec::from_iter(section.lines()).join("\n").replace("\\\n", "");
    let changes = text.lines().filter_map(|line| {
        let change = command_in(line)?.strip_prefix("set ")?.to_owned();
        // The pages' day may be in the future, in which no reader can start.
        Some(change.replace("2026-12-01T", "2020-12-01T"))
    });
    Vec::from_iter(changes).try_into().expect("the section has that many `set` commands")
}

/// The page's cut, whose time `example` is in an hour.
fn cut(page: &str, example: &str) -> Section {
    Section::of(page, "With a cut").replace(example, &(now_ms() / 1_000 + 3_600).to_string())
}

impl Stack {
    /// A reader that reads a live stream.
    async fn in_production() -> Self {
        let stack = Self::start().await;
        stack.read_a_record().await;
        stack.put_record("key", ORDER).await;
        stack
    }

    /// A new reader, beside a mapping that sends the stream to the same handler.
    async fn beside_a_mapping() -> Self {
        let stack = Self::start().await;
        stack.put_record("key", ORDER).await;
        stack.disable_schedule();
        stack.add_mapping(STREAM, "handle");
        stack
    }

    /// Asserts that the change is made without a warning, and keeps it.
    async fn follow(&self, change: &str) {
        let finished = self.scripted_in_shell(&format!("set {change}"), 0).await;
        assert!(finished.stdout.contains("Updated the stack"), "{change}:\n{finished}");
        assert!(!finished.stderr.contains("warning:"), "{change}:\n{finished}");
    }

    fn stop_the_mapping(&self) {
        self.state().mappings[0]["State"] = "Disabled".into();
    }
}

#[tokio::test]
async fn migration_with_an_overlap_asks_only_if_the_mapping_still_runs() {
    let [enable] = changes_in(&Section::of("guides/migration", "With an overlap"));
    let stack = Stack::beside_a_mapping().await;
    stack.assert_asks(&enable, "records arrive TWICE").await;
    stack.stop_the_mapping();
    stack.follow(&enable).await;
}

#[tokio::test]
async fn migration_with_a_cut_asks_only_about_its_filter() {
    let [filter, enable] = changes_in(&cut("guides/migration", "1796126400"));
    let stack = Stack::beside_a_mapping().await;
    let asked = stack.assert_asks(&filter, "matches no sampled record").await;
    assert_eq!(asked.stderr.matches("warning:").count(), 1, "{asked}");
    stack.scripted_in_shell(&format!("set {filter} --yes"), 0).await;
    stack.stop_the_mapping();
    stack.follow(&enable).await;
}

#[tokio::test]
async fn migration_at_checkpoints_asks_nothing() {
    let [enable] = changes_in(&Section::of("guides/migration", "At the KCL's checkpoints"));
    let stack = Stack::start().await;
    stack.disable_schedule();
    let sequence = stack.put_record("key", ORDER).await;
    stack.world.dynamo.create_table("kcl", "leaseKey", None).await;
    let lease = [("leaseKey", SHARD), ("checkpoint", &sequence)]
        .map(|(name, value)| (name.to_owned(), AttributeValue::S(value.to_owned())));
    stack.world.dynamo.put_items("kcl", &[lease.into()]).await;
    stack.agreeing("import --from kcl --apply", 0).await;
    stack.follow(&enable).await;
}

#[tokio::test]
async fn leaving_with_a_cut_asks_nothing() {
    let [filter] = changes_in(&cut("guides/leaving", "1796127600"));
    let stack = Stack::in_production().await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    stack.scripted("pause --wait", 0).await;
    stack.follow(&filter).await;
}

#[tokio::test]
async fn production_asks_nothing() {
    for handler in ["If your handler adds", "If your handler overwrites"] {
        let stack = Stack::in_production().await;
        for heading in ["For every reader", handler, "A retry limit", "Protect the stack"] {
            let [change] = changes_in(&Section::of("production", heading));
            stack.follow(&change).await;
        }
    }
}

#[tokio::test]
async fn end_of_a_trial_asks_nothing() {
    let [change] = changes_in(&Section::of("deploy", "From a trial to your handler"));
    let stack = Stack::in_production().await;
    stack.give_trial_handler();
    stack.scripted("pause --wait", 0).await;
    stack.follow(&change).await;
    stack.scripted("check --strict", 0).await;
}

#[tokio::test]
async fn new_timeouts_ask_nothing() {
    let [raise] = changes_in(&Section::of("handlers", "Raise the timeout"));
    let [lower] = changes_in(&Section::of("handlers", "Lower the timeout"));
    let stack = Stack::in_production().await;
    stack.give("TargetTimeoutMs", "TARGET_TIMEOUT_MS", "30000");
    // At both commands, the handler has its lower timeout.
    stack.state().handler_timeout = 30;
    stack.follow(&raise).await;
    stack.follow(&lower).await;
}

#[tokio::test]
async fn nightly_job_asks_nothing() {
    let [change] = changes_in(&Section::of("guides/cost", "A nightly job"));
    Stack::in_production().await.follow(&change).await;
    Stack::start().await.follow(&format!("{change} StartAt=trim_horizon")).await;
}

#[tokio::test]
async fn new_namespace_asks_only_about_the_old_checkpoints() {
    let stack = Stack::in_production().await;
    stack.scripted("pause --wait", 0).await;
    stack.agreeing("reset --namespace NEW --to trim_horizon --apply", 0).await;
    let asked = stack.assert_asks("Namespace=NEW --wait", "leads away from the rows").await;
    assert_eq!(asked.stderr.matches("warning:").count(), 1, "{asked}");
}
