//! An export that is redriven after its queue or bucket delivers nothing twice (§risks-need-consent).

use aws_sdk_dynamodb::types::AttributeValue::N;
use leasehold_testkit::proxy::{Error, Rule};

use super::*;
use crate::moto_destinations::{bucket, queue};
use crate::processes::now_ms;

const EXPORT: &str = "redrive --export copy";

impl Reader {
    /// The keys of the lease table's rows that have this attribute.
    async fn rows_with(&self, attribute: &str) -> Vec<String> {
        let rows = self.world.dynamo.rows(TABLE).await.into_iter();
        rows.filter(|(_, row)| row.contains_key(attribute)).map(|(key, _)| key).collect()
    }
}

async fn export_stops_after_the_redrive_of(destination: &str) {
    let reader = Reader::start(destination).await;
    let exported = reader.give_up().await;
    assert!(!reader.scripted(EXPORT, 0).await.stderr.contains("warning"));
    let later = reader.give_up().await;
    reader.scripted(&format!("redrive {APPLY}"), 0).await;

    let redrive = format!("redrive --from copy {APPLY} --yes");
    assert_has(&reader.scripted(&redrive, 5).await.stderr, "found 1 marked record in 1 batch");
    assert_eq!(reader.applied(), [exported.as_str(), &later]);
    // The later batch has no copy, and so needs no row.
    assert_eq!(reader.rows_with("marked").await, reader.rows_with("exported_at").await);
    reader.scripted("status --exit-code", 0).await;

    // The operator may know that the first redrive reached the wrong database.
    reader.scripted(&format!("{redrive} --unconfirmed apply"), 0).await;
    assert_eq!(reader.applied(), [exported.as_str(), &later, &exported]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn export_is_not_repeated_after_its_queue_or_bucket() {
    let standard = queue("export-after").await.arn;
    let fifo = queue("export-after.fifo").await.arn;
    let bucket = bucket("export-after").await.arn;
    tokio::join!(
        Box::pin(export_stops_after_the_redrive_of(&standard)),
        Box::pin(export_stops_after_the_redrive_of(&fifo)),
        Box::pin(export_stops_after_the_redrive_of(&bucket)),
    );
}

/// A program's marks are in rows of their own, whereas the export's note is in the row of the handler function.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn program_that_emptied_the_bucket_stops_only_programs() {
    let reader = Reader::start(&bucket("export-to-program").await.arn).await;
    let record = reader.give_up().await;
    reader.scripted(EXPORT, 0).await;
    reader.scripted(&format!("redrive {APPLY} --yes -- tee -a events"), 0).await;

    let redrive = format!("redrive --from copy {APPLY} --yes");
    let refusal = reader.scripted(&format!("{redrive} -- tee -a events"), 5).await.stderr;
    assert_has(&refusal, "found 1 marked record");
    assert_eq!(reader.read("events").lines().count(), 1);

    reader.scripted(&redrive, 0).await;
    assert_eq!(reader.applied(), [record]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn export_without_its_notes_succeeds_with_a_warning() {
    let reader = Reader::start(&bucket("export-denied").await.arn).await;
    let record = reader.give_up().await;
    let denial = Rule::on("UpdateItem").answer(Error::denied_dynamo("dynamodb:UpdateItem"));
    let denial = reader.world.dynamo_proxy.rule(denial);

    let warning = reader.scripted(EXPORT, 0).await.stderr;
    assert_has(&warning, "delete this export if you redrive arn:aws:s3:::export-denied");
    assert_has(&warning, "dynamodb:UpdateItem");
    assert_has(&reader.read("copy"), &record);

    // The export is noted this time, but the redrive cannot write its marks.
    denial.remove();
    reader.scripted("redrive --export second", 0).await;
    let denial = Rule::on("UpdateItem").answer(Error::denied_dynamo("dynamodb:UpdateItem"));
    reader.world.dynamo_proxy.rule(denial);
    let warning = reader.scripted(&format!("redrive {APPLY}"), 0).await.stderr;
    assert_has(&warning, "so delete any export of them");
    assert_eq!(reader.applied(), [record]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn clean_removes_an_exports_note_after_14_days() {
    const DAY_MS: i64 = 86_400_000;
    let reader = Reader::start(&bucket("export-cleaned").await.arn).await;
    reader.give_up().await;
    reader.scripted(EXPORT, 0).await;
    let key = reader.rows_with("exported_at").await.pop().expect("a note");

    for (days, notes_left) in [(13, 1), (15, 0)] {
        let note = [("exported_at".to_owned(), N((now_ms() - days * DAY_MS).to_string()))];
        reader.world.dynamo.put_row(TABLE, &key, note.into()).await;
        reader.scripted("clean --apply", 0).await;
        assert_eq!(reader.rows_with("exported_at").await.len(), notes_left, "{days} days");
    }
}
