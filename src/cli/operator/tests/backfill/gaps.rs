//! Which backfills clear a gap (§gap-is-stored).

use super::*;

impl Orders {
    /// Lets a change expire unread, and has a run find that.
    async fn lose_a_change(&self) {
        self.site.stream.retain(DAY, true);
        self.write(0, false);
        self.run(Subscription::new(STREAM).start_at(Position::TrimHorizon)).await;
        sleep(secs(600)).await;
        self.write(1, false);
        sleep(2 * DAY).await;
        assert_eq!(self.gaps_of_run(secs(600), Subscription::new(STREAM)).await, Ok(1));
    }

    async fn has_gap(&self) -> bool {
        self.site.survey().await.gap_at.is_some()
    }
}

#[seeded::test]
async fn only_a_finished_backfill_clears_the_gap() {
    let orders = Orders::new(1, 20);
    orders.lose_a_change().await;
    orders.empty_view();

    orders.interrupt_delivery().await;
    assert!(orders.has_gap().await);
    orders.resume_by_force().await;
    assert!(orders.has_gap().await, "an abandoned backfill has repaired nothing");

    orders.empty_view();
    orders.restart().await.unwrap();
    assert!(orders.is_exact().await);
    assert!(!orders.has_gap().await, "the run after the backfill finds no gap again");
}

#[seeded::test]
async fn gap_after_a_backfill_is_stored() {
    let orders = Orders::new(1, 20);
    orders.site.stream.retain(DAY, true);
    orders.backfill().await.unwrap();

    // No run follows the backfill in time.
    orders.write(1, false);
    sleep(2 * DAY).await;
    assert_eq!(orders.gaps_of_run(secs(600), Subscription::new(STREAM)).await, Ok(1));
    assert!(orders.has_gap().await);
}
