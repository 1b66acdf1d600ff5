//! Redrives of records that the handler declares invalid (§invalid-records).

use super::bank::{increments, text};
use super::receipts::{failing_on, fixed, giving_up_to, paying, payments};
use super::*;
use crate::handler::HandlerError;

/// Declares a batch with the payment 3 invalid.
async fn validating(batch: Batch) -> Result<crate::Writes, HandlerError> {
    if batch.iter().any(|record| text(record) == "3") {
        return Err(HandlerError::invalid("no amount"));
    }
    Ok(increments(&batch))
}

/// §redrive-once
#[seeded::test]
async fn an_invalid_record_is_owed_until_it_is_redriven_once() {
    let (site, bank) = payments(10);
    site.pay(&bank, giving_up_to(bank.clone()), validating).await;
    assert_eq!((site.owed().await.records(), bank.histogram()), (1, vec![(1, 9)]));

    assert_eq!(site.repay(bank.documents(), paying(fixed())).await, [1, 0, 0]);
    assert_eq!(site.repay(bank.documents(), paying(fixed())).await, [0, 1, 0]);
    assert_eq!((site.owed().await.records(), bank.histogram()), (0, vec![(1, 10)]));
}

#[seeded::test]
async fn a_redrive_stops_at_an_invalid_batch_without_halving_it() {
    let (site, bank) = payments(10);
    site.pay(&bank, giving_up_to(bank.clone()), failing_on("3")).await;
    let result = site.outcomes(bank.documents().path(), paying(validating), None).await;
    assert_fails(result, Exit::Failed, "the handler failed on 10 records");
    assert_eq!((site.owed().await.records(), bank.histogram()), (10, vec![]));
}
