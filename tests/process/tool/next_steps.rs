//! What a command or a failed run tells the operator about the next step. Each printed command is run.

use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::Reply;
use leasehold_testkit::wait::{until, within};
use serde_json::Value;

use super::SHARD;
use super::fixture::{Fixture, scripted};
use super::typed::block;
use crate::processes::{STREAM, TABLE, secs, text};

const COUNTS_AGAIN: &str = "it will count or append the replayed records again";

async fn start() -> Fixture {
    Fixture::with_handler(1, |_| Reply::ok(Value::Null)).await
}

/// The first command in `text` that has `part`.
#[track_caller]
fn printed<'a>(text: &'a str, part: &str) -> &'a str {
    let mut commands = text.split('`').skip(1).step_by(2);
    commands.find(|command| command.contains(part)).unwrap_or_else(|| panic!("no {part} in {text}"))
}

async fn checkpoint(fixture: &Fixture) -> Option<String> {
    let row = fixture.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await?;
    text(&row, "checkpoint").map(str::to_owned)
}

#[tokio::test]
async fn skip_without_a_pause_ends_with_two_ways_that_both_work() {
    for only_counts in [true, false] {
        let fixture = start().await;
        block(&fixture.world, b"poison").await;
        let advice = fixture.scripted("skip 0 --output skipped", 0).await.stdout;
        let lines = Vec::from_iter(advice.lines());
        let [.., counts, otherwise] = lines[..] else { panic!("{advice}") };
        let mut redrive = printed(&advice, "redrive").to_owned();

        if only_counts {
            assert!(
                counts.contains("only counts") && counts.contains("add --out-of-order"),
                "{advice}"
            );
            redrive.push_str(" --out-of-order");
        } else {
            scripted(fixture.shell(printed(otherwise, "pause --wait")), 0).await;
        }
        let report = scripted(fixture.shell(&redrive), 0).await.text();
        assert!(report.contains("1 record applied"), "{report}");
    }
}

#[tokio::test]
async fn skip_during_a_pause_asks_for_no_further_step() {
    let fixture = start().await;
    block(&fixture.world, b"poison").await;
    fixture.scripted("pause --wait", 0).await;
    let advice = fixture.scripted("skip 0 --output skipped", 0).await.stdout;
    assert!(!advice.contains("--out-of-order") && !advice.contains("not paused"), "{advice}");
    scripted(fixture.shell(printed(&advice, "redrive")), 0).await;
}

#[tokio::test]
async fn command_that_positions_prints_restores_them() {
    let fixture = start().await;
    let saved = fixture.put_record("tea", "1").await;
    fixture.tick().await;
    let report = fixture.scripted("positions --output before.json", 0).await.stdout;
    let later = fixture.put_record("tea", "2").await;
    fixture.tick().await;
    assert_eq!(checkpoint(&fixture).await, Some(later));

    scripted(fixture.shell(printed(&report, "reset")), 0).await;
    assert_eq!(checkpoint(&fixture).await, Some(saved));
}

#[tokio::test]
async fn rewind_without_transactions_says_that_records_count_again_and_asks_nothing() {
    let mut fixture = start().await;
    fixture.put_record("tea", "1").await;
    fixture.tick().await;
    let rewind = "reset --to trim_horizon";
    assert!(!fixture.scripted("reset --to latest", 0).await.text().contains(COUNTS_AGAIN));

    // Transactions have their own warning.
    fixture.set("LEASEHOLD_TRANSACTION_TABLES", "counts");
    assert!(!fixture.scripted(rewind, 0).await.text().contains(COUNTS_AGAIN));
    fixture.unset("LEASEHOLD_TRANSACTION_TABLES");

    assert!(fixture.scripted(rewind, 0).await.stdout.contains(COUNTS_AGAIN));
    let applied = fixture.declining(&format!("{rewind} --apply"), 0).await.stdout;
    assert!(applied.contains(COUNTS_AGAIN) && applied.contains("Moved 1 shard"), "{applied}");
}

#[tokio::test]
async fn error_of_a_run_names_a_deleted_row_once() {
    let fixture = start().await;
    let sequence = fixture.put_record("tea", "1").await;
    let reader = fixture.reader(&[]).await;
    let run = reader.invoke(Invocation::default().within(secs(900)));
    let deletion = async {
        until("a checkpoint", async || checkpoint(&fixture).await.as_ref() == Some(&sequence))
            .await;
        fixture.world.dynamo.delete_row(TABLE, &format!("{STREAM}:{SHARD}")).await;
    };
    let (outcome, ()) = tokio::join!(within("the run", run), deletion);

    // The summary is data, in which each failed shard has its error.
    let error = outcome.unwrap_err().message;
    let (message, _summary) = error.split_once("\nsummary: ").unwrap();
    assert_eq!(message.matches("was deleted from the lease table").count(), 1, "{message}");
    assert!(message.contains("Follow \"Deleted rows\""), "{message}");
}
