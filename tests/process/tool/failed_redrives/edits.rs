//! What becomes of the edits of a redrive that stops.

use super::*;

impl Incident {
    /// `deleted` and `repeated` of the JSON in the file `report`.
    fn reported_drops(&self) -> [u64; 2] {
        let report: Value = serde_json::from_str(&self.read("report")).unwrap();
        ["deleted", "repeated"].map(|field| report[field].as_u64().unwrap())
    }
}

fn edit(from: &str) -> String {
    format!("leasehold redrive {from} --edit --apply --out-of-order --yes --json >report")
}

#[tokio::test]
async fn drop_counts_only_once_its_batch_is_deleted() {
    for from in [QUEUE, BUCKET, UNPARK] {
        let incident = Incident::start(1).await.editing_with("/: [13]$/d");
        incident.store(&incident.batch(0, &[1, 2], &[]));
        incident.store(&incident.batch(0, &[3, 4], &[4]));
        let error = incident.scripted_in_shell(&edit(from), 1).await.error();
        println!("{error}");
        assert_eq!(incident.reported_drops(), [1, 1], "{error}");
        assert!(error.contains("1 record applied, 1 deleted unapplied;"), "{error}");
        assert_eq!(error.matches("repeat your corrections and drops").count(), 1, "{error}");

        let incident = incident.editing_with("/: [13]$/d; s/?$//");
        incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
        assert_eq!(incident.applied().await, [2, 4]);
    }
}

#[tokio::test]
async fn drop_is_unsaved_if_the_deletion_fails_or_still_waits() {
    for (fault, code) in [(Some(("Delete", "AccessDenied")), 4), (None, 1)] {
        let incident = Incident::start(1).await.editing_with("/: 1$/d");
        incident.store(&incident.batch(0, &[1, 2], &[]));
        // With `--unpark`, the first batch is deleted only after this copy is handled.
        incident.store(&incident.batch(0, &[2, 3], &[3]));
        incident.storage().fault = fault;
        let error = incident
            .scripted_in_shell(&edit(if fault.is_some() { QUEUE } else { UNPARK }), code)
            .await
            .error();
        assert_eq!(incident.storage().documents.len(), 2);
        assert_eq!(incident.reported_drops()[0], 0, "{error}");
        assert!(error.contains("repeat your corrections and drops"), "{error}");
    }
}

#[tokio::test]
async fn with_transactions_a_drop_is_saved_at_once() {
    let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let incident = incident.editing_with("/: 1$/d");
    incident.store(&incident.batch(0, &[1, 2], &[2]));
    let error = incident.scripted_in_shell(&edit(QUEUE), 1).await.error();
    assert_eq!(incident.reported_drops(), [1, 1], "{error}");

    let incident = incident.editing_with("s/?$//");
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, [2]);
}

#[tokio::test]
async fn only_the_rest_of_an_edited_file_is_advised() {
    let incident = Incident::start(1).await.editing_with("s/: 2?/: 2/");
    let all = Vec::from_iter(1..=40);
    incident.store(&incident.batch(0, &all, &[2, 36]));
    let error = incident.scripted_in_shell(&edit(FILE), 1).await.error();
    let printed = incident.printed();
    println!("{printed}");
    assert_eq!(printed.matches("--from").count(), printed.matches("--from kept-").count());
    let edited = &serde_json::from_str::<Value>(&incident.read("report")).unwrap()["edited_file"];
    for old in ["skipped", edited.as_str().unwrap()] {
        let refusal = incident
            .scripted_in_shell(&format!("leasehold redrive --from {old} --apply --out-of-order"), 5)
            .await
            .error();
        assert!(refusal.contains("found 35 marked records"), "{refusal}");
    }

    let incident = incident.editing_with("s/?$//");
    incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
    assert_eq!(incident.applied().await, all);
}
