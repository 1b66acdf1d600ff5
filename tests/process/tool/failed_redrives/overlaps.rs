//! Batches without receipts that share records, in a redrive with transactions that fails and is repeated.

use super::*;

const APPLY: &str = "leasehold redrive --include-mapping --apply --out-of-order --yes";

/// A mapping has given up these ranges of the records 1, 2 and 3. The handler fails on the record 3.
async fn given_up(ranges: [[usize; 2]; 3]) -> Incident {
    let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let mut sequences = Vec::new();
    for number in ["1", "2", "3"] {
        sequences.push(crate::processes::put(&incident.world, number.as_bytes()).await);
    }
    let arn = incident.world.kinesis.arn(STREAM);
    for [first, last] in ranges {
        let range = [first, last].map(|number| sequences[number - 1].as_str());
        incident.store_text(incident.range_document(&arn, range, last - first + 1).to_string());
    }
    incident.fail_calls(|numbers| {
        numbers.contains(&3).then(|| (0, Reply::function_error("ValueError", "three")))
    });
    incident
}

#[tokio::test]
async fn range_within_an_earlier_one_doubles_nothing() {
    for from in [QUEUE, BUCKET] {
        let incident = given_up([[1, 2], [1, 1], [2, 3]]).await;
        incident.scripted_in_shell(&format!("{APPLY} {from}"), 1).await;
        assert_eq!(incident.applied().await, [1, 2]);

        incident.end_faults();
        incident.scripted_in_shell(&format!("{APPLY} {from}"), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3]);
        assert!(incident.storage().documents.is_empty());
    }
}

#[tokio::test]
async fn batches_before_a_separate_range_are_deleted() {
    let incident = given_up([[1, 2], [1, 1], [3, 3]]).await;
    incident.scripted_in_shell(APPLY, 1).await;
    assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [3]);
}

#[tokio::test]
async fn readers_batch_without_a_receipt_needs_yes() {
    for from in [QUEUE, FILE] {
        let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
        incident.store(&incident.batch(0, &[1], &[]));
        let line = format!("leasehold redrive {from} --apply --out-of-order");
        let error = incident.scripted_in_shell(&line, 5).await.error();
        assert!(
            incident.printed().contains("1 batch without a receipt") && error.contains("--yes"),
            "{error}"
        );
        assert!(incident.applied().await.is_empty() && incident.storage().hidden.is_empty());

        incident.scripted_in_shell(&format!("{line} --yes"), 0).await;
        assert_eq!(incident.applied().await, [1]);
    }
}
