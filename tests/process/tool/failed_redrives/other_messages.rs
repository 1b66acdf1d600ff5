//! A queue or bucket that also holds something which no reader wrote.

use super::*;

#[tokio::test]
async fn message_that_is_no_failure_document_is_counted_apart() {
    let foreign = "; left alone: 2 (not a failure document)";
    let unselected = "; left alone: 1 (not selected, too new, or not of this stream and namespace)";
    for from in [QUEUE, BUCKET] {
        let incident = Incident::at_rest(1).await;
        incident.store(&incident.batch(0, &[1], &[]));
        incident.store_text("a test from the console".to_owned());
        incident.store_text(json!({ "Event": "s3:TestEvent" }).to_string());
        let plan = incident.scripted(&format!("redrive {from}"), 0).await.stdout;
        assert!(plan.contains(&format!("1 batch with 1 record{foreign}")), "{plan}");

        let other = FailedBatch { namespace: Some("other".into()), ..incident.batch(0, &[2], &[]) };
        incident.store(&other);
        incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply --json >report"), 0)
            .await;
        let printed = incident.printed();
        assert!(printed.contains(&format!("applied{unselected}{foreign}.")), "{printed}");
        let report: Value = serde_json::from_str(&incident.read("report")).unwrap();
        assert_eq!([&report["left_alone"], &report["left_not_documents"]], [3, 2]);
        assert_eq!(incident.applied().await, [1]);
        assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [2, 3, 4]);
    }
}
