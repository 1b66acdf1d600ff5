//! Redrives of writes to an item that others write too (§redrive-once).

use std::sync::atomic::AtomicU32;

use super::bank::{Bank, COUNTS};
use super::receipts::{failing_on, paying};
use super::*;

/// One payment that was given up.
async fn given_up() -> (Site, Bank) {
    let mut site = Site::new(1);
    let bank = Bank::over(&site.table);
    site.context.store = Arc::new(bank.clone());
    site.stream.put(&id(0), "key", "payment".to_owned()).unwrap();
    let subscription =
        Subscription::new("orders").start_at(Position::TrimHorizon).transaction_tables([COUNTS]);
    let subscription = subscription.maximum_retry_attempts(0).on_failure(bank.clone());
    site.pay(&bank, subscription, failing_on("payment")).await;
    (site, bank)
}

/// A handler whose first `races` reads are outdated before it returns.
fn losing(bank: &Bank, races: u32) -> impl Handler + use<> {
    let bank = bank.clone();
    let calls = AtomicU32::new(0);
    move |batch: Batch| {
        let bank = bank.clone();
        let loses = calls.fetch_add(1, Ordering::SeqCst) < races;
        async move {
            let writes = bank.versioned_increments(&batch);
            if loses {
                bank.interfere(Duration::ZERO).await;
            }
            writes
        }
    }
}

#[seeded::test]
async fn a_redrive_retries_ten_lost_races() {
    let (site, bank) = given_up().await;
    let always_losing = paying(losing(&bank, u32::MAX));
    let stopped = site.outcomes(bank.documents().path(), always_losing, None).await;
    assert_fails(stopped.map(drop), Exit::Failed, "the handler failed on the record");
    assert_eq!((bank.lost_races(), bank.histogram()), (11, vec![]));
    assert_eq!(site.repay(bank.documents(), paying(losing(&bank, 10))).await, [1, 0, 0]);
    assert_eq!(bank.histogram(), [(1, 1)]);
}

#[seeded::test]
async fn a_redrive_commits_soon_after_conflicts_end() {
    let (site, bank) = given_up().await;
    let began = tokio::time::Instant::now();
    let redrive = site.repay(bank.documents(), paying(losing(&bank, 0)));
    let ((), totals) = tokio::join!(biased; bank.interfere(secs(40)), redrive);
    assert_eq!((totals, bank.histogram()), ([1, 0, 0], vec![(1, 1)]));
    assert!(began.elapsed() < Duration::from_millis(40_300), "{:?}", began.elapsed());
}
