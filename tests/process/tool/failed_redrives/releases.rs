//! The releases of parked keys that would overtake stored records, and those that would not (§release-after-redrive,
//! §unpark-after-redrive).

use super::*;

/// In the stream's account, where the tool looks for a handler that is given by name.
const FUNCTION: &str = "arn:aws:lambda:us-east-1:000000000000:function";
const ROW: &str = "orders:shardId-000000000000";

/// The stream is paused, with the parked keys `key` and `idle`.
async fn paused() -> Incident {
    let incident = Incident::start(1).await;
    let parked = AttributeValue::Ss(vec!["key".into(), "idle".into()]);
    incident.world.dynamo.put_row(TABLE, ROW, [("parked".to_owned(), parked)].into()).await;
    incident.scripted("pause", 0).await;
    incident
}

async fn is_parked(incident: &Incident, key: &str) -> bool {
    let row = incident.world.dynamo.row(TABLE, ROW).await.unwrap();
    row.get("parked").is_some_and(|keys| keys.as_ss().unwrap().iter().any(|it| it == key))
}

async fn assert_release_asks(tool: &Tool, reason: &str) {
    let [_, notices] = tool.run("parked --release key", 5).await;
    assert!(notices.contains(reason) && notices.contains("--yes"), "{notices}");
}

fn store_in_old_table(incident: &Incident, function: Option<&str>) {
    let function = function.map(|name| format!("{FUNCTION}:{name}").into());
    incident.store(&FailedBatch {
        function,
        table: Some("old".into()),
        ..incident.batch(0, &[1], &[])
    });
}

#[tokio::test]
async fn release_asks_only_about_its_own_key_and_hides_no_message() {
    for from in [QUEUE, BUCKET] {
        let incident =
            paused().await.with("LEASEHOLD_ON_FAILURE", from.trim_start_matches("--from "));
        incident.store(&incident.batch(0, &[1], &[]));
        incident.scripted("parked --release idle", 0).await;

        let typed = incident.declining("parked --release key", 5).await;
        assert_eq!(typed.questions.len(), 1, "{typed:?}");
        assert!(typed.stderr.contains("some wait in arn:"), "{typed:?}");
        assert!(is_parked(&incident, "key").await && incident.storage().hidden.is_empty());

        incident.scripted("parked --release key --yes", 0).await;
        assert!(!is_parked(&incident, "key").await);
    }
}

#[tokio::test]
async fn release_asks_if_it_cannot_rule_waiting_records_out() {
    let incident = paused().await;
    incident.storage().fault = Some(("List", "AccessDenied"));
    assert_release_asks(&incident.tool, "s3:ListBucket").await;
    incident.end_faults();

    let mut unknown = incident.tool.clone();
    unknown.0.retain(|(name, _)| name != "LEASEHOLD_ON_FAILURE");
    assert_release_asks(&unknown, "cannot look for those without --function").await;

    store_in_old_table(&incident, Some("worker"));
    assert_release_asks(&incident.tool, "first redrive with --table old").await;
    assert_release_asks(&incident.tool, "Overtaken records").await;
    incident.storage().documents.clear();

    let free = incident.world.dynamo.row(TABLE, ROW).await.unwrap();
    let mut held = free.clone();
    held.insert("lease_owner".into(), AttributeValue::S("slow".into()));
    let expiry = crate::processes::now_ms() + 600_000;
    held.insert("lease_expiry".into(), AttributeValue::N(expiry.to_string()));
    incident.world.dynamo.put_row(TABLE, ROW, held).await;
    assert_release_asks(&incident.tool, "a run has not stopped yet").await;
    assert!(is_parked(&incident, "key").await);

    incident.world.dynamo.put_row(TABLE, ROW, free).await;
    incident.scripted("parked --release key", 0).await;
    assert!(!is_parked(&incident, "key").await);
}

#[tokio::test]
async fn release_asks_while_messages_are_delayed() {
    let incident = paused().await.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
    incident.store(&incident.batch(0, &[1], &[]));
    incident.storage().delayed.insert(1);
    assert_release_asks(&incident.tool, "wait for its delivery delay, and redrive first").await;
    assert!(is_parked(&incident, "key").await);

    let warning = incident.scripted("parked --release idle --yes", 0).await.stderr;
    assert!(warning.contains("would OVERTAKE"), "{warning}");

    incident.storage().delayed.clear();
    incident.scripted("redrive --apply", 0).await;
    assert_eq!(
        incident.scripted("parked --release key", 0).await.stderr.matches("warning").count(),
        0
    );
    assert!(!is_parked(&incident, "key").await);
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn release_asks_if_the_stream_is_resumed_during_its_search() {
    let incident = paused().await.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
    let queue = FaultProxy::start(&serve_storage(incident.storage.clone()).await).await;
    let gate = Gate::new();
    let search = queue.rule(Rule::on("ReceiveMessage").nth(1).hold_reply(&gate));
    let resume = async {
        search.hit(1).await;
        incident.scripted("resume", 0).await;
        gate.open();
    };
    let tool = incident.tool.clone().with("AWS_ENDPOINT_URL_SQS", queue.url());
    tokio::join!(assert_release_asks(&tool, "pause --wait"), resume);
    assert!(is_parked(&incident, "key").await);
}

#[tokio::test]
async fn redrive_waits_for_the_older_batches_of_a_renamed_table() {
    let incident = paused().await.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
    let incident = incident.with("LEASEHOLD_PARK_FAILING_KEYS", "true");
    incident.world.dynamo.create_lease_table("old").await;
    store_in_old_table(&incident, Some("worker"));
    incident.store(&FailedBatch {
        function: Some(format!("{FUNCTION}:worker").into()),
        table: Some(TABLE.into()),
        at: leasehold::time::Timestamp::from_secs(60),
        ..incident.batch(0, &[2], &[])
    });

    let error = incident.scripted_in_shell("leasehold redrive --apply", 5).await.error();
    // The old table has no rows, so nothing shows that the batch's key is parked.
    let of_old_table = format!("{} --yes", advised(&error, "older table"));
    let error = incident.scripted_in_shell(&of_old_table, 5).await.error();
    incident.scripted_in_shell(advised(&error, "--out-of-order"), 0).await;
    incident.scripted_in_shell("leasehold redrive --apply", 0).await;
    incident.scripted("parked --release key", 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
}

#[tokio::test]
async fn unpark_passes_another_stacks_batches() {
    let incident = paused().await;
    store_in_old_table(&incident, Some("billing"));
    store_in_old_table(&incident, None);
    incident.scripted_in_shell("leasehold redrive --apply --unpark", 0).await;
    assert!(!is_parked(&incident, "key").await);
    assert_eq!(incident.storage().documents.len(), 2);
}

/// A Rust handler's batches name no function.
#[tokio::test]
async fn unpark_to_a_program_leaves_an_unnamed_handlers_batches_only_with_yes() {
    let incident = paused().await.with("LEASEHOLD_HANDLER", "count");
    store_in_old_table(&incident, None);
    let error =
        incident.scripted_in_shell("leasehold redrive --apply --unpark -- cat", 5).await.error();
    assert_eq!(advised(&error, "older table"), "leasehold redrive --table old --apply -- cat");
    assert!(is_parked(&incident, "key").await);

    incident.scripted_in_shell("leasehold redrive --apply --unpark --yes -- cat", 0).await;
    assert!(!is_parked(&incident, "key").await);
}
