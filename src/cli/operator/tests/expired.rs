//! Restores of positions that real runs have stored, after some of the stream's records have expired.

use super::*;
use crate::cli::operator::expired::expired_period;
use crate::cli::operator::reset_request::{ResetRequest, ResetTarget};
use crate::cli::operator::snapshot::Snapshot;

const HOUR: Duration = Duration::from_secs(3_600);

impl Site {
    /// Makes a run every 12 hours.
    async fn read_for_days(&self, days: u32) {
        let subscription =
            Subscription::new(self.context.stream.clone()).start_at(Position::TrimHorizon);
        let broker = Broker::new(self.stream.clone(), TableLink::to(&self.table))
            .clock(self.clock.clone())
            .subscribe(subscription, |_: Batch| std::future::ready(()));
        for _ in 0..2 * days {
            sleep(12 * HOUR).await;
            broker.run(Run::lasting(secs(60))).await.unwrap();
        }
    }

    pub(super) async fn save(&self) -> Snapshot {
        Snapshot::of(&self.context, &self.survey().await, false).unwrap()
    }

    /// For how many whole hours a restore would lack records.
    pub(super) async fn hours_expired(&self, saved: &Snapshot) -> Option<u64> {
        let survey = self.survey().await;
        let target = ResetTarget::Saved(saved);
        let request = ResetRequest { context: &self.context, target, shards: &[] };
        let moves = request.plan(&survey).await.unwrap().moves;
        let period = expired_period(&survey, &request, &moves)?;
        Some(period.end.since(period.start).as_secs() / HOUR.as_secs())
    }
}

#[seeded::test]
async fn restored_quiet_shard_has_no_gap_after_a_raised_retention() {
    let site = Site::new(1);
    site.put(0, "a");
    site.read_for_days(3).await;
    let saved = site.save().await;
    site.put(0, "b");
    site.stream.retain(7 * DAY, false);
    assert_eq!(site.run(Position::Latest).await, "b");

    let survey = site.survey().await;
    let moves = saved.moves(&survey).unwrap();
    moves::apply(&site.context, &survey, &moves, Unwritten::default()).await.unwrap();
    assert_eq!(site.run(Position::Latest).await, "b");
}

/// One shard has an old checkpoint, one has none, and one has just been split.
#[seeded::test]
async fn quiet_shards_lack_nothing_until_their_file_is_too_old() {
    // On Kinesis, the last hour of a silence proves nothing.
    for (stream, hours) in [("orders", 49), ("dynamodb:orders", 48)] {
        let site = Site::named(stream, 3);
        site.reset(&[], ResetTo::Position(Position::AtTimestamp(site.clock.wall()))).await.unwrap();
        site.put(0, "a");
        site.read_for_days(3).await;
        site.stream.split(&id(2));
        let saved = site.save().await;

        sleep(22 * HOUR).await;
        assert_eq!(site.hours_expired(&saved).await, None, "{stream}");
        sleep(50 * HOUR + secs(1)).await;
        assert_eq!(site.hours_expired(&saved).await, Some(hours), "{stream}");
    }
}

#[seeded::test]
async fn lagging_shard_lacks_records_although_its_file_is_recent() {
    for has_checkpoint in [false, true] {
        let site = Site::new(1);
        let first = site.put(0, "a");
        let position = if has_checkpoint { ResetTo::After(first) } else { LATEST };
        site.reset(&[0], position).await.unwrap();
        sleep(20 * HOUR).await;
        let saved = site.save().await;
        assert_eq!(site.hours_expired(&saved).await, None);

        sleep(10 * HOUR + secs(5)).await;
        assert_eq!(site.hours_expired(&saved).await, Some(6), "checkpoint: {has_checkpoint}");
    }
}

#[seeded::test]
async fn raised_retention_keeps_only_the_records_that_were_left() {
    let site = Site::new(1);
    site.read_for_days(1).await;
    let too_old = site.save().await;
    site.read_for_days(2).await;
    let in_time = site.save().await;

    site.stream.retain(7 * DAY, false);
    site.run(Position::Latest).await;
    sleep(3 * DAY).await;
    assert_eq!(site.hours_expired(&too_old).await, Some(25));
    assert_eq!(site.hours_expired(&in_time).await, None);
}

#[seeded::test]
async fn unfinished_parent_counts_after_it_has_left_the_stream() {
    let site = Site::new(1);
    site.reset(&[0], ResetTo::After(site.put(0, "a"))).await.unwrap();
    site.put(0, "b");
    site.stream.split(&id(0));
    sleep(20 * HOUR).await;
    let saved = site.save().await;

    sleep(10 * HOUR + secs(5)).await;
    site.stream.forget(&id(0));
    assert_eq!(site.hours_expired(&saved).await, Some(6));
}
