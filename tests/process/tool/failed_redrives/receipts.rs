//! What `status` reports of records that await a redrive without transactions (§owed-is-shown).

use aws_sdk_dynamodb::types::AttributeValue::{M, N};
use leasehold::Aggregate;

use super::*;
use crate::tool::typed::block;

impl Incident {
    /// How many records await a redrive by their receipts.
    async fn owed(&self) -> u64 {
        let status: Value = serde_json::from_str(&self.tool.ok("status --json").await).unwrap();
        status["owed"]["records"].as_u64().unwrap()
    }

    /// Stores a batch as a run with transactions does.
    async fn store_with_receipt(&self, numbers: &[u64], wrong: &[u64]) {
        let id = format!("{:032x}", self.storage().documents.len());
        let batch = self.own_batch(0, numbers, wrong);
        let at = batch.at.as_millis() as usize;
        let issue = [("at", at), ("counter", 1), ("records", numbers.len()), ("user_records", 0)];
        let issue = M(issue.map(|(name, value)| (name.to_owned(), N(value.to_string()))).into());
        let key = format!("{STREAM}:receipt:{SHARD}:{id}");
        self.world.dynamo.put_row(TABLE, &key, [("issued".to_owned(), issue)].into()).await;
        self.store(&FailedBatch { receipt: Some(id.into()), ..batch });
    }

    /// Skips the record 7 to the file `saved`, and lets a run go on. Returns what `skip` printed.
    async fn skip_to_a_file(&self) -> String {
        block(&self.world, b"7").await;
        self.run("leasehold skip 0 --output saved >printed", 0).await;
        let later = put(&self.world, 1).await;
        assert_eq!(handled(&self.world).await, later);
        self.read("printed")
    }
}

#[tokio::test]
async fn skipped_file_is_reported_until_it_is_redriven() {
    let incident = Incident::start(1).await;
    let skipped = incident.skip_to_a_file().await;
    let [status, _] = incident.tool.run("status --exit-code", 6).await;
    assert!(status.contains("1 record AWAITS A REDRIVE"), "{status}");
    assert!(!incident.read("saved").contains("receipt"));

    // Neither a copy nor a trial brings the record to the reader's handler.
    for trial in ["--handler jsonl:copy", "-- true"] {
        incident.run(&format!("leasehold redrive --from saved --apply {trial}"), 0).await;
    }
    incident.tool.run("status --exit-code", 6).await;

    let redrive = skipped.split('`').find(|it| it.starts_with("leasehold redrive")).unwrap();
    incident.run(redrive, 0).await;
    assert_eq!(incident.applied().await, [7]);
    incident.tool.ok("status --exit-code").await;
}

#[tokio::test]
async fn skipped_record_is_settled_by_an_edit_that_drops_it() {
    let incident = Incident::start(1).await.editing_with("/: 7$/d");
    incident.skip_to_a_file().await;
    assert_eq!(incident.owed().await, 1);
    incident.run("leasehold redrive --from saved --edit --apply --yes", 0).await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![]));
}

#[tokio::test]
async fn skip_with_windows_issues_no_receipt() {
    let incident = Incident::start(1).await.with("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "60");
    block(&incident.world, b"7").await;
    incident.run("leasehold skip 0 --output saved --yes", 0).await;
    assert_eq!(incident.owed().await, 0);
}

#[tokio::test]
async fn shard_does_not_move_until_the_receipt_is_issued() {
    let incident = Incident::start(1).await;
    block(&incident.world, b"7").await;
    let denial = Error::denied_dynamo("UpdateItem");
    incident.world.dynamo_proxy.rule(Rule::on("UpdateItem").containing(":receipt:").answer(denial));
    let error = incident.run("leasehold skip 0 --output saved", 4).await;
    assert!(error.contains("nothing was skipped"), "{error}");
    assert_eq!(handled(&incident.world).await.len(), 1);
}

#[tokio::test]
async fn skipped_aggregate_is_settled_by_the_file_of_its_failed_user_records() {
    for users in [["1", "2?"], ["1?", "2?"]] {
        let incident = Incident::start(1).await;
        let aggregate = users.iter().fold(Aggregate::default(), |all, it| all.user("key", *it));
        block(&incident.world, &aggregate.seal()).await;
        incident.run("leasehold skip 0 --output saved", 0).await;
        assert_eq!(incident.owed().await, 1);

        let unpacking =
            "leasehold redrive --from saved --apply --deaggregate --keep-going --batch-size 1";
        let error = incident.run(unpacking, 1).await;
        assert_eq!(incident.owed().await, 1);
        incident.run(advised(&error, "correct it"), 0).await;
        assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2]));
    }
}

#[tokio::test]
async fn reset_of_a_recreated_stream_warns_of_a_skipped_file() {
    let incident = Incident::start(1).await;
    incident.skip_to_a_file().await;
    incident.world.kinesis.delete_stream(STREAM).await;
    // Creation times have whole seconds.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    incident.world.kinesis.create_stream(STREAM, 1).await;
    let [_, warnings] = incident.tool.run("reset --to trim_horizon", 0).await;
    assert!(warnings.contains("DELETES the receipts of 1 record"), "{warnings}");
}

#[tokio::test]
async fn queue_does_not_repeat_its_export_after_transactions_were_turned_off() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[]).await;
    incident.run(&format!("leasehold redrive {FILE} --apply --unconfirmed apply"), 0).await;
    incident.store_with_receipt(&[3], &[]).await;

    let redrive = format!("leasehold redrive {QUEUE} --apply");
    let refusal = incident.run(&redrive, 5).await;
    // No mark settles the second batch, so that still needs transactions or consent.
    let refusal = incident.run(advised(&refusal, "ALL marked records"), 5).await;
    assert!(refusal.contains("given up with transactions on"), "{refusal}");
    assert_eq!(incident.applied().await, [1, 2]);
    incident.run(&format!("{redrive} --unconfirmed apply"), 0).await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2, 3]));
}

#[tokio::test]
async fn receipts_are_settled_after_transactions_were_turned_off() {
    for from in [QUEUE, BUCKET, UNPARK, FILE] {
        let incident = Incident::start(1).await;
        incident.store_with_receipt(&[1, 2, 3], &[]).await;
        // A replay has given this record up again. A queue or bucket deletes such a copy ahead of its turn.
        incident.store_with_receipt(&[2], &[]).await;
        assert_eq!(incident.owed().await, 4);

        let redrive = format!("leasehold redrive {from} --apply");
        assert!(incident.run(&redrive, 5).await.contains("--unconfirmed apply"));
        incident.run(&format!("{redrive} --unconfirmed apply"), 0).await;
        assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2, 3]), "{from}");
    }
}

#[tokio::test]
async fn receipt_counts_the_records_that_stay_in_a_queue() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[2]).await;
    let redrive = format!("leasehold redrive {QUEUE} --apply --unconfirmed apply");
    incident.run(&redrive, 1).await;
    assert_eq!(incident.owed().await, 2, "the batch stays whole");

    let error = incident.run(&format!("{redrive} --keep-going"), 1).await;
    assert_eq!(incident.owed().await, 1);
    incident.run(advised(&error, "correct it"), 0).await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 1, 2]));
}

#[tokio::test]
async fn receipt_that_cannot_be_settled_only_warns() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[]).await;
    incident.deny_marks();
    incident.run("leasehold redrive --apply --unconfirmed apply", 0).await;
    assert!(incident.printed().contains("status keeps reporting"), "{}", incident.printed());
    assert_eq!((incident.owed().await, incident.applied().await), (2, vec![1, 2]));
    assert!(incident.storage().documents.is_empty());
}
