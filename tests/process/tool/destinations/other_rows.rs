//! A redrive with `--table` or `--namespace` leaves another reader's record in a shared queue (§redrive-own-records).

use leasehold_testkit::function::Function;

use super::*;
use crate::moto_destinations::queue;
use crate::processes::{final_output, holders, secs};

const OTHER_TABLE: &str = "other-leases";

/// The reader of a `queue` in which another reader has given one record up. That one has this `value` of a `setting`.
async fn beside_another_reader(queue: &str, setting: &str, value: &str) -> (Reader, String) {
    let reader = Reader::start(queue).await;
    reader.world.dynamo.create_lease_table(OTHER_TABLE).await;
    let record = reader.put_record("key", "order").await;
    reader.set_broken(true);
    reader.tick_with(&[(setting, value)]).await;
    reader.set_broken(false);
    (reader, record)
}

/// The runtime's stand-in gives this function another name than `reader`.
async fn other_reader_with_a_lease(reader: &Reader, setting: &str, value: &str) -> Function {
    let other = reader.reader(&[(setting, value)]).await;
    let _ = other.runtime().queue(Invocation::default().within(secs(900)));
    let table = if setting == "LEASEHOLD_TABLE" { value } else { TABLE };
    let is_held = async || !holders(&reader.world.dynamo.rows(table).await).is_empty();
    wait::until("the other reader's lease", is_held).await;
    other
}

async fn record_stays(name: &str, option: &str, setting: &str, value: &str) {
    let (reader, record) = beside_another_reader(&queue(name).await.arn, setting, value).await;
    let redrive = format!("redrive {option} {value} {APPLY}");

    let other = other_reader_with_a_lease(&reader, setting, value).await;
    for options in ["--yes", "--yes --handler jsonl:moved"] {
        let refusal = reader.scripted(&format!("{redrive} {options}"), 5).await.stderr;
        assert_has(&refusal, "ANOTHER function reads");
        assert_has(&refusal, "help: to redrive them, name that reader in --function");
    }

    // Between its runs, nothing tells that reader from one that was replaced.
    final_output(&other).await;
    assert_has(&reader.scripted(&redrive, 5).await.stderr, "this needs --yes");
    let declined = reader.declining(&redrive, 5).await;
    assert_has(&declined.stderr, "or has replaced the one that did");
    assert!(reader.applied().is_empty());

    // The record is still in the queue.
    assert_eq!(reader.agreeing(&redrive, 0).await.questions.len(), 1);
    assert_eq!(reader.applied(), [record]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn other_readers_record_stays_unless_that_reader_was_replaced() {
    tokio::join!(
        Box::pin(record_stays("other-table", "--table", "LEASEHOLD_TABLE", OTHER_TABLE)),
        Box::pin(record_stays("other-namespace", "--namespace", "LEASEHOLD_NAMESPACE", "billing")),
    );
}

/// A service has no function, and its operator has its variables in the shell.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn variables_in_the_shell_also_say_whose_rows_are_meant() {
    let shared = queue("other-of-service").await;
    let (reader, _) = beside_another_reader(&shared.arn, "LEASEHOLD_TABLE", OTHER_TABLE).await;

    let [_, warning] = reader.tool.run(&format!("redrive --table {TABLE} {APPLY}"), 0).await;
    assert_has(&warning, &format!("redrive with --table {OTHER_TABLE}"));
    assert_has(&warning, "OLD values back");

    let [_, error] = reader.tool.run(&format!("redrive --table {OTHER_TABLE} {APPLY}"), 5).await;
    assert_has(&error, "If ANOTHER reader still does");

    let _other = other_reader_with_a_lease(&reader, "LEASEHOLD_TABLE", OTHER_TABLE).await;
    let redrive = format!("redrive --table {OTHER_TABLE} {APPLY} --yes");
    let [_, refusal] = reader.tool.run(&redrive, 5).await;
    assert_has(&refusal, "ANOTHER function reads");
    assert!(reader.applied().is_empty());
    assert_has(&shared.bodies().await.concat(), OTHER_TABLE);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn reader_whose_table_is_set_in_code_leaves_a_running_functions_record() {
    let shared = queue("other-of-code").await;
    let (mut reader, _) = beside_another_reader(&shared.arn, "LEASEHOLD_TABLE", OTHER_TABLE).await;
    let _other = other_reader_with_a_lease(&reader, "LEASEHOLD_TABLE", OTHER_TABLE).await;
    reader.unset("LEASEHOLD_TABLE");

    let redrive = format!("redrive --table {OTHER_TABLE} {APPLY} --yes");
    assert_has(&reader.scripted(&redrive, 5).await.stderr, "ANOTHER function reads");
    assert!(reader.applied().is_empty());
    assert_has(&shared.bodies().await.concat(), OTHER_TABLE);
}
