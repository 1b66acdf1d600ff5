//! A message without a payload, whose large record is only in the stream.

use std::assert_matches;

use super::*;

#[tokio::test]
async fn expiring_message_is_stored_again_and_then_delivered() {
    let incident = Incident::start(1).await;
    let large = format!("{}7", "0".repeat(250_000));
    let sequence = crate::processes::put(&incident.world, large.as_bytes()).await;
    let batch = incident.batch(0, &[1], &[]);
    let record = Record { sequence: sequence.parse().unwrap(), ..batch.records[0].clone() };
    let message = without_payload(&FailedBatch { records: [record].into(), ..batch });
    incident.store_text(message.clone());
    incident.storage().expiring.insert(1);

    let line = format!("leasehold redrive {QUEUE} --apply --out-of-order --keep-going");
    incident.handler.lock().unwrap().is_broken = true;
    incident.scripted_in_shell(&line, 1).await;
    let stored = Vec::from_iter(incident.storage().documents.values().cloned());
    assert_matches!(&stored[..], [new] if *new != message && new.contains("payloadOmitted"));

    incident.end_faults();
    incident.scripted_in_shell(&line, 0).await;
    assert_eq!(incident.applied().await, [7]);
}
