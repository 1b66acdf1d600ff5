//! A redrive that stops between a batch and the copy that an owner's crash has left of its records (§redrive-in-order).

use super::*;

/// Interrupts a redrive during its first call, and continues it. Returns the first command's report.
async fn interrupt_and_continue(incident: &Incident, options: &str) -> Value {
    let line = format!("leasehold redrive --apply --out-of-order --json {options} >report");
    let error = incident.scripted_until_call(&line, 1, 1, incident.press_ctrl_c()).await.error();
    incident.scripted_in_shell(advised(&error, "continue with"), 0).await;
    assert!(incident.storage().documents.is_empty());
    serde_json::from_str(&incident.read("report")).unwrap()
}

/// Each list is a batch of one key's records.
async fn stored(batches: &[&[u64]]) -> Incident {
    let incident = Incident::start(1).await;
    batches.iter().for_each(|numbers| incident.store(&incident.batch(0, numbers, &[])));
    incident
}

#[tokio::test]
async fn applied_copy_is_deleted_with_its_batch_and_reported() {
    for from in [QUEUE, BUCKET] {
        let incident = stored(&[&[2, 3, 4], &[3]]).await;
        incident.store(&incident.batch(1, &[9], &[]));
        let report = interrupt_and_continue(&incident, from).await;
        assert_eq!(incident.applied().await, [2, 3, 4, 9], "{from}");

        let ids = Vec::from_iter(report["batches"].as_array().unwrap().iter().map(|it| &it["id"]));
        assert_eq!(ids, ["1", "2"], "{report}");
        assert_eq!([&report["repeated"], &report["not_reached"]], [1, 1], "{report}");
    }
}

#[tokio::test]
async fn batch_within_the_range_stays_unless_its_records_are_applied() {
    let incident = stored(&[&[2, 4], &[3], &[4, 5]]).await;
    interrupt_and_continue(&incident, BUCKET).await;
    assert_eq!(incident.applied().await, [2, 4, 3, 4, 5]);
}

/// The second batch has a record of another key too, so it stays, and brings 3 back.
#[tokio::test]
async fn copy_stays_behind_an_earlier_one_of_its_key() {
    let incident = stored(&[&[3, 6]]).await;
    let mixed = incident.batch(0, &[3, 5], &[]);
    let other = Record { partition_key: Some("other".into()), ..mixed.records[1].clone() };
    incident.store(&FailedBatch { records: [mixed.records[0].clone(), other].into(), ..mixed });
    incident.store(&incident.batch(0, &[6], &[]));
    interrupt_and_continue(&incident, BUCKET).await;
    assert_eq!(incident.applied().await, [3, 6, 3, 5, 6]);
}

#[tokio::test]
async fn copy_of_a_corrected_record_is_deleted_too() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[2, 3, 4], &[3]));
    incident.store(&incident.batch(0, &[3], &[3]));
    incident.store(&incident.batch(1, &[9], &[]));
    let line = "leasehold redrive --apply --out-of-order --edit";
    incident.scripted_until_call(line, 1, 1, incident.press_ctrl_c()).await;
    incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 0).await;
    assert_eq!(incident.applied().await, [2, 3, 4, 9]);
}
