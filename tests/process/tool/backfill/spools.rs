//! What becomes of the spool of a backfill that is interrupted, and not continued.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

/// A backfill that was interrupted during its delivery. The handler has recovered since.
async fn interrupted(options: &str) -> Orders {
    let is_up = Arc::new(AtomicBool::new(false));
    let seen = is_up.clone();
    let handler = move |event: Value| match seen.load(Ordering::SeqCst) {
        true => count_items(&event),
        false => Reply::function_error("LeaseholdUnavailable", "no database"),
    };
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.fill([AttributeValue::Bool(true)]).await;
    orders.tool.interrupt_after(&format!("{APPLY_INEXACT} {options}"), "no database").await;
    is_up.store(true, Ordering::SeqCst);
    orders
}

fn files_in(folder: &TempDir) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[tokio::test]
async fn discarded_spool_is_deleted_or_named() {
    let elsewhere = async |discard: &str| {
        let folder = tempfile::tempdir().unwrap();
        let orders = interrupted(&format!("--spool {}", folder.path().display())).await;
        let [_, notes] = orders.tool.run(discard, 0).await;
        assert_has(&notes, ["note: a plain copy", files_in(&folder).iter().min().unwrap()]);
    };
    let at_hand = async |discard: &str| {
        let orders = interrupted("").await;
        let [_, notes] = orders.tool.run(discard, 0).await;
        assert!(files_in(&orders.spools).is_empty() && !notes.contains("a plain copy"), "{notes}");
    };
    let restart = format!("{APPLY_INEXACT} --restart");
    tokio::join!(
        Box::pin(elsewhere("resume --force")),
        Box::pin(elsewhere(&restart)),
        Box::pin(at_hand("resume --force")),
        Box::pin(at_hand(&restart))
    );
}

#[tokio::test]
async fn second_operator_must_end_the_first_process_before_emptying_the_view() {
    let folder = tempfile::tempdir().unwrap();
    let orders = interrupted(&format!("--spool {}", folder.path().display())).await;
    orders.tool.fails(APPLY, 5, "its process has ended, and only then empty the view").await;
}
