//! The backlogs of which `check` warns, given a maximum record age.

use super::*;
use crate::cli::operator::check::record_age::lag_that_reaches;
use crate::lease::Checkpoint;

/// The reported lag, rounded to minutes.
async fn minutes(site: &Site, limit: u64, start_at: Position) -> Option<u64> {
    let lag = lag_that_reaches(&site.context, secs(limit), start_at).await.unwrap();
    lag.map(|lag| (lag.as_secs() + 30) / 60)
}

#[seeded::test]
async fn before_the_first_run_the_start_position_gives_the_lag() {
    for name in ["orders", "dynamodb:orders"] {
        let site = Site::named(name, 2);
        sleep(DAY * 2).await;
        let gap = Position::AtTimestamp(site.table.now() - secs(180));
        assert_eq!(minutes(&site, 120, gap).await, Some(3));
        assert_eq!(minutes(&site, 200, gap).await, Some(3), "the first tick is yet to come");
        assert_eq!(minutes(&site, 600, gap).await, None);
        assert_eq!(minutes(&site, 600, Position::TrimHorizon).await, Some(24 * 60));
        assert_eq!(minutes(&site, 60, Position::Latest).await, None);
    }
}

#[seeded::test]
async fn a_stream_that_has_caught_up_has_the_lag_of_its_next_record() {
    let site = Site::new(2);
    site.put(0, "a");
    sleep(secs(3_600)).await;
    site.run(Position::TrimHorizon).await;
    assert_eq!(minutes(&site, 120, Position::TrimHorizon).await, None);

    // The rows' times are beyond the limit by now, but no record waits.
    sleep(secs(300)).await;
    assert_eq!(minutes(&site, 120, Position::TrimHorizon).await, None);

    // The first shard has a checkpoint, and the second has never had a record.
    for (shard, lag) in [(0, 5), (1, 10)] {
        let site = Site::new(2);
        site.put(0, "a");
        site.run(Position::TrimHorizon).await;
        sleep(secs(3_600)).await;
        site.put(shard, "b");
        sleep(secs(lag * 60)).await;
        assert_eq!(minutes(&site, 120, Position::TrimHorizon).await, Some(lag));
    }
}

#[seeded::test]
async fn a_checkpoint_without_a_time_has_the_lag_of_its_next_record() {
    let site = Site::new(1);
    let checkpoint = Edit::Set(Checkpoint::At(site.put(0, "a")));
    let change = Change { checkpoint, ..Change::default() };
    site.table.update(&site.key(0), &Condition::Always, &change).await.unwrap();
    sleep(secs(3_600)).await;
    assert_eq!(minutes(&site, 120, Position::TrimHorizon).await, None);

    site.put(0, "b");
    sleep(secs(180)).await;
    assert_eq!(minutes(&site, 120, Position::TrimHorizon).await, Some(3));
}
