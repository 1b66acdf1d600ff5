//! What `status` reports of records that await a redrive without transactions (§owed-is-shown).

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S, Ss};
use leasehold::Aggregate;

use super::*;
use crate::tool::typed::block;

impl Incident {
    /// How many records await a redrive by their receipts.
    pub(super) async fn owed(&self) -> u64 {
        let status: Value =
            serde_json::from_str(&self.scripted("status --json", 0).await.stdout).unwrap();
        status["owed"]["records"].as_u64().unwrap()
    }

    /// Stores a batch as a run with transactions does.
    pub(super) async fn store_with_receipt(&self, numbers: &[u64], wrong: &[u64]) {
        self.store(&self.with_receipt(self.own_batch(0, numbers, wrong)).await);
    }

    /// Issues a receipt for `batch`, which must have a time of its own.
    pub(super) async fn with_receipt(&self, batch: FailedBatch) -> FailedBatch {
        let at = batch.at.as_millis() as usize;
        let id = format!("{at:032x}");
        let records = batch.records.len();
        let issue = [("at", at), ("counter", 1), ("records", records), ("user_records", 0)];
        let issue = M(issue.map(|(name, value)| (name.to_owned(), N(value.to_string()))).into());
        let key = format!("{STREAM}:receipt:{}:{id}", batch.shard);
        self.world.dynamo.put_row(TABLE, &key, [("issued".to_owned(), issue)].into()).await;
        FailedBatch { receipt: Some(id.into()), ..batch }
    }

    /// Pauses the stream while a record with this `data` blocks its shard.
    async fn block_and_pause(&self, data: &[u8]) {
        block(&self.world, data).await;
        self.scripted("pause", 0).await;
    }

    /// Makes the stream's row say that the last run had transactions.
    async fn note_transactions_in_row(&self) {
        let entry =
            [("aggregates", S("whole".into())), ("transaction_tables", Ss(vec!["lists".into()]))];
        let entry = M(entry.map(|(name, value)| (name.to_owned(), value)).into());
        let mut row = self.world.dynamo.row(TABLE, STREAM).await.unwrap();
        row.insert("consumption".to_owned(), entry);
        self.world.dynamo.put_row(TABLE, STREAM, row).await;
    }

    /// Skips the record 7 to the file `saved`, and lets a run go on. Returns what `skip` printed.
    async fn skip_to_a_file(&self) -> String {
        block(&self.world, b"7").await;
        self.scripted_in_shell("leasehold skip 0 --output saved >printed", 0).await;
        let later = put(&self.world, 1).await;
        assert_eq!(handled(&self.world).await, later);
        self.read("printed")
    }
}

#[tokio::test]
async fn skipped_file_is_reported_until_it_is_redriven() {
    let incident = Incident::start(1).await;
    let skipped = incident.skip_to_a_file().await;
    let status = incident.scripted("status --exit-code", 6).await.stdout;
    assert!(status.contains("1 record AWAITS A REDRIVE"), "{status}");
    assert!(!incident.read("saved").contains("receipt"));

    // Neither a copy nor a trial brings the record to the reader's handler.
    for trial in ["--handler jsonl:copy", "-- true"] {
        incident
            .scripted_in_shell(
                &format!("leasehold redrive --from saved --apply --out-of-order {trial}"),
                0,
            )
            .await;
    }
    incident.scripted("status --exit-code", 6).await;

    let redrive = skipped.split('`').find(|it| it.starts_with("leasehold redrive")).unwrap();
    let refusal = incident.scripted_in_shell(redrive, 5).await.error();
    incident.scripted_in_shell(advised(&refusal, "only counts or appends"), 0).await;
    assert_eq!(incident.applied().await, [7]);
    incident.scripted("status --exit-code", 0).await;
}

#[tokio::test]
async fn skipped_record_is_settled_by_an_edit_that_drops_it() {
    let incident = Incident::start(1).await.editing_with("/: 7$/d");
    incident.skip_to_a_file().await;
    assert_eq!(incident.owed().await, 1);
    incident
        .scripted_in_shell("leasehold redrive --from saved --edit --apply --out-of-order --yes", 0)
        .await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![]));
}

#[tokio::test]
async fn skip_with_windows_needs_no_receipt_and_no_transaction() {
    let incident = Incident::start(1).await.with("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "60");
    block(&incident.world, b"7").await;
    incident.scripted_in_shell("leasehold skip 0 --output saved --yes", 0).await;
    assert_eq!(incident.owed().await, 0);
    assert_eq!(incident.world.dynamo_proxy.count("TransactWriteItems"), 0);
}

#[tokio::test]
async fn shard_does_not_move_until_the_receipt_is_issued() {
    let incident = Incident::start(1).await;
    block(&incident.world, b"7").await;
    let denial = Error::denied_dynamo("UpdateItem");
    incident.world.dynamo_proxy.rule(Rule::on("TransactWriteItems").answer(denial));
    let error = incident.scripted_in_shell("leasehold skip 0 --output saved", 4).await.error();
    assert!(error.contains("may still block the shard"), "{error}");
    assert_eq!(handled(&incident.world).await.len(), 1);
}

#[tokio::test]
async fn skip_that_cannot_move_the_shard_leaves_no_receipt() {
    let incident = Incident::start(1).await;
    incident.block_and_pause(b"7").await;
    let key = format!("{STREAM}:{SHARD}");
    let row = incident.world.dynamo.row(TABLE, &key).await.unwrap();
    let sequence = row["blocked"].as_m().unwrap()["last"].as_s().unwrap();
    let the_move = Rule::any().containing(&key).containing(sequence);
    incident.world.dynamo_proxy.rule(the_move.answer(Error::denied_dynamo("UpdateItem")));
    let error = incident.scripted_in_shell("leasehold skip 0 --output first", 4).await.error();
    incident.end_faults();
    assert_eq!(incident.owed().await, 0);

    assert!(error.contains("do not redrive the saved copy"), "{error}");
    let status = incident.scripted("status", 0).await.stdout;
    assert!(status.contains("BLOCKED") && !status.contains("A REDRIVE"), "{status}");

    // The second attempt lands, but the tool gets no reply.
    incident.world.dynamo_proxy.rule(Rule::on("TransactWriteItems").once().drop_reply());
    incident.scripted_in_shell("leasehold skip 0 --output second >printed", 0).await;
    assert_eq!(incident.owed().await, 1);
    let skipped = incident.read("printed");
    let redrive = skipped.split('`').find(|it| it.starts_with("leasehold redrive")).unwrap();
    incident.scripted_in_shell(redrive, 0).await;
    incident.scripted("resume", 0).await;
    assert!(handled(&incident.world).await.is_empty());
    assert_eq!(incident.applied().await, [7]);
    incident.scripted("status --exit-code", 0).await;
}

/// A reader with transactions was blocked by the record 7, which is now in the file `saved`. The tool knows only the
/// reader's table.
async fn skipped_with_transactions() -> Incident {
    let incident = Incident::start(1).await.without("LEASEHOLD_HANDLER");
    incident.block_and_pause(b"7").await;
    incident.note_transactions_in_row().await;
    incident.scripted_in_shell("leasehold skip 0 --output saved", 0).await;
    incident
}

#[tokio::test]
async fn trial_without_transactions_leaves_the_real_receipt_open() {
    let incident = skipped_with_transactions().await;
    let redrive = "leasehold redrive --from saved --apply";
    let refusal = incident.scripted_in_shell(&format!("{redrive} -- tee trial"), 5).await.error();
    assert!(refusal.contains("--unconfirmed apply"), "{refusal}");
    incident.scripted_in_shell(&format!("{redrive} --unconfirmed apply -- tee trial"), 0).await;
    assert_eq!(incident.read("trial").lines().count(), 1);
    assert_eq!(incident.owed().await, 1);

    let incident = incident.with("LEASEHOLD_HANDLER", "lambda:worker").with(TABLES, "lists");
    incident.scripted_in_shell(redrive, 0).await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![7]));
}

/// A deployment has turned transactions off, and no run has updated the stream's row since.
#[tokio::test]
async fn deployed_settings_let_a_program_settle_the_receipt() {
    let incident = skipped_with_transactions().await;
    let variables = json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE });
    let arn = "arn:aws:lambda:us-east-1:000000000000:function:reader";
    let function = json!({ "FunctionArn": arn, "Environment": { "Variables": variables } });
    let lambda = serve(axum::Router::new().fallback(async move || function.to_string())).await;
    let incident = incident.with("AWS_ENDPOINT_URL_LAMBDA", &lambda);

    let redrive = "leasehold --function reader redrive --from saved --apply --unconfirmed apply";
    incident.scripted_in_shell(&format!("{redrive} -- tee events"), 0).await;
    assert_eq!((incident.owed().await, incident.read("events").lines().count()), (0, 1));
}

#[tokio::test]
async fn aggregate_with_a_receipt_is_settled_by_its_corrected_user_records() {
    // The source, the user records, and the transaction tables of the two redrives.
    let play = async |from: &str, users: [&'static str; 2], tables: [&str; 2]| {
        let case = format!("{from}, {users:?}, {tables:?}");
        let incident = Incident::start(1).await.with(TABLES, "lists");
        let incident = incident.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
        let aggregate = users.iter().fold(Aggregate::default(), |all, it| all.user("key", *it));
        incident.block_and_pause(&aggregate.seal()).await;
        let output = if from == FILE { "--output skipped" } else { "" };
        incident.scripted_in_shell(&format!("leasehold skip 0 {output}"), 0).await;

        let consent = |tables: &str| if tables.is_empty() { "--unconfirmed apply" } else { "" };
        let incident = incident.with(TABLES, tables[0]);
        let options = format!("--deaggregate --keep-going --batch-size 1 {}", consent(tables[0]));
        let error = incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply {options}"), 1)
            .await
            .error();
        assert_eq!(incident.owed().await, 1, "{case}");

        let incident = incident.with(TABLES, tables[1]);
        let added = if tables[0] == tables[1] { "" } else { consent(tables[1]) };
        incident.scripted_in_shell(&format!("{} {added}", advised(&error, "correct it")), 0).await;
        assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2]), "{case}");
    };
    for from in [FILE, QUEUE] {
        for users in [["1", "2?"], ["1?", "2?"]] {
            Box::pin(play(from, users, ["lists", "lists"])).await;
        }
        Box::pin(play(from, ["1", "2?"], ["lists", ""])).await;
        Box::pin(play(from, ["1?", "2?"], ["", ""])).await;
    }
}

#[tokio::test]
async fn skipped_aggregate_is_settled_by_the_file_of_its_failed_user_records() {
    for users in [["1", "2?"], ["1?", "2?"]] {
        let incident = Incident::start(1).await;
        let aggregate = users.iter().fold(Aggregate::default(), |all, it| all.user("key", *it));
        block(&incident.world, &aggregate.seal()).await;
        incident.scripted_in_shell("leasehold skip 0 --output saved", 0).await;
        assert_eq!(incident.owed().await, 1);

        let unpacking = "leasehold redrive --from saved --apply --out-of-order --deaggregate --keep-going --batch-size 1";
        let error = incident.scripted_in_shell(unpacking, 1).await.error();
        assert_eq!(incident.owed().await, 1);
        incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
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
    let warnings = incident.scripted("reset --to trim_horizon", 0).await.stderr;
    assert!(warnings.contains("DELETES the receipts of 1 record"), "{warnings}");
}

#[tokio::test]
async fn queue_does_not_repeat_its_export_after_transactions_were_turned_off() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[]).await;
    incident
        .scripted_in_shell(
            &format!("leasehold redrive {FILE} --apply --out-of-order --unconfirmed apply"),
            0,
        )
        .await;
    incident.store_with_receipt(&[3], &[]).await;

    let redrive = format!("leasehold redrive {QUEUE} --apply --out-of-order");
    let refusal = incident.scripted_in_shell(&redrive, 5).await.error();
    // No mark settles the second batch, so that still needs transactions or consent.
    let refusal =
        incident.scripted_in_shell(advised(&refusal, "ALL marked records"), 5).await.error();
    assert!(refusal.contains("given up with transactions on"), "{refusal}");
    assert_eq!(incident.applied().await, [1, 2]);
    incident.scripted_in_shell(&format!("{redrive} --unconfirmed apply"), 0).await;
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

        let redrive = format!("leasehold redrive {from} --apply --out-of-order");
        assert!(
            incident.scripted_in_shell(&redrive, 5).await.error().contains("--unconfirmed apply")
        );
        incident.scripted_in_shell(&format!("{redrive} --unconfirmed apply"), 0).await;
        assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 2, 3]), "{from}");
    }
}

#[tokio::test]
async fn receipt_counts_the_records_that_stay_in_a_queue() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[2]).await;
    let redrive = format!("leasehold redrive {QUEUE} --apply --out-of-order --unconfirmed apply");
    incident.scripted_in_shell(&redrive, 1).await;
    assert_eq!(incident.owed().await, 2, "the batch stays whole");

    let error = incident.scripted_in_shell(&format!("{redrive} --keep-going"), 1).await.error();
    assert_eq!(incident.owed().await, 1);
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!((incident.owed().await, incident.applied().await), (0, vec![1, 1, 2]));
}

#[tokio::test]
async fn receipt_that_cannot_be_settled_only_warns() {
    let incident = Incident::start(1).await;
    incident.store_with_receipt(&[1, 2], &[]).await;
    incident.deny_marks();
    incident
        .scripted_in_shell("leasehold redrive --apply --out-of-order --unconfirmed apply", 0)
        .await;
    assert!(incident.printed().contains("status keeps reporting"), "{}", incident.printed());
    assert_eq!((incident.owed().await, incident.applied().await), (2, vec![1, 2]));
    assert!(incident.storage().documents.is_empty());
}
