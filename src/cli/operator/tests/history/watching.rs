//! The reads of `status --watch`.

use std::slice::from_ref;

use super::*;
use crate::cli::operator::status::LeaseState;
use crate::cli::operator::watch::Watch;

/// Shows a frame each second, and returns the number of finished shards in the last.
async fn finished_after(watch: &mut Watch<'_>, seconds: usize) -> usize {
    for _ in 0..seconds {
        sleep(secs(1)).await;
        watch.refresh().await.unwrap();
    }
    watch.statuses().await[0].shards.iter().filter(|it| it.state == LeaseState::Finished).count()
}

#[seeded::test]
async fn finished_rows_are_read_once_a_minute() {
    for rounds in [2, 20] {
        let mut site = Site::aged("orders", rounds).await;
        site.table.delete(&site.key(0));
        let table = site.count_calls();
        let mut watch = Watch::start(from_ref(&site.context), None).await.unwrap();
        table.take();
        assert_eq!(finished_after(&mut watch, 59).await, 3 * rounds);
        assert_eq!(table.take().rows_read, 59 * 2, "the stream's row and the open shard's");
        finished_after(&mut watch, 60).await;
        assert_eq!(table.take().rows_read, 60 * 2 + 3 * rounds);
    }
}

#[seeded::test]
async fn reopened_shard_shows_when_its_reset_ends() {
    let site = Site::aged("orders", 1).await;
    let mut watch = Watch::start(from_ref(&site.context), None).await.unwrap();
    let shown = tokio::join!(site.reset(&[1], HORIZON), finished_after(&mut watch, 9));
    assert_eq!(shown, (Ok(()), 2));

    // This one falls between two frames.
    site.reset(&[2], HORIZON).await.unwrap();
    assert_eq!(finished_after(&mut watch, 60).await, 1);
}

#[seeded::test]
async fn one_scan_finds_the_owed_records_of_all_streams() {
    for others in [2, 10] {
        let mut site = Site::new(1);
        site.put(0, "abc");
        site.give_up_all().await;
        let table = site.count_calls();
        let other = |number| StreamContext {
            namespace: Some(format!("team{number}")),
            is_transactional: number > 0,
            ..site.context.clone()
        };
        let contexts = Vec::from_iter((0..others).map(other).chain([site.context.clone()]));

        let statuses = Watch::start(&contexts, None).await.unwrap().statuses().await;
        let owed = |index: usize| statuses[index].owed.as_ref().map(|owed| owed.records);
        assert_eq!([0, 1, others].map(owed), [Some(0), Some(0), Some(3)]);
        assert_eq!(table.take().scans, 1);
    }
}
