//! *A renamed reader has skipped records*.

use serde_json::json;

use super::page::Section;
use super::parked::assert_has;
use super::site::Site;
use crate::processes::{STREAM, TABLE, lost_leases};
use crate::tool::SHARD;

/// These keys belong to different halves of the hash range.
const KEYS: [&str; 2] = ["a", "b"];

/// What happens to the stream's only shard.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Shard {
    StaysOpen,
    /// The old reader has handled no record, and so has stored no checkpoint.
    WasIdle,
    /// Only the new reader has seen the children.
    SplitsBetweenTheReaders,
}

async fn write(site: &mut Site, value: u64) {
    for key in KEYS {
        site.write(json!({ "key": key, "value": value })).await;
    }
}

async fn copy_the_old_positions(shard: Shard) {
    let mut site = Site::start().await;
    site.set("LEASEHOLD_START_AT", "latest");
    site.tick().await;
    site.next_second().await;
    if shard != Shard::WasIdle {
        write(&mut site, 1).await;
        site.tick().await;
    }

    write(&mut site, 2).await;
    site.write(json!({ "key": "skipped", "value": 1 })).await;
    if shard == Shard::SplitsBetweenTheReaders {
        site.world.kinesis.split(STREAM, SHARD).await;
        write(&mut site, 3).await;
    }
    // `latest` reaches a second or two back, to allow for the stream's clock.
    site.next_second().await;
    site.next_second().await;
    site.world.dynamo.create_lease_table("renamed").await;
    site.set("LEASEHOLD_TABLE", "renamed");
    let mut log = site.tick().await;
    site.next_second().await;
    write(&mut site, 4).await;
    log += &site.tick().await;
    let copy = site.handled().copy;
    assert_eq!(copy, KEYS.map(|key| (key.to_owned(), 4)).into(), "{shard:?}");

    let section = Section::of("deploy", "A renamed reader has skipped records");
    let mut notices = String::new();
    for (value, command) in (1..).zip(section.replace("OLD", TABLE).commands()) {
        notices += &site.agreeing(&command, 0).await.stderr;
        site.write(json!({ "key": "live", "value": value })).await;
        log += &site.tick().await;
    }
    section.assert_says("`reset` warns that the file has the positions of another lease table");
    assert_has(&notices, &["warning", TABLE]);

    section.assert_says("the new reader has already handled are then delivered again");
    let mut expected = site.written();
    for key in KEYS {
        *expected.totals.get_mut(key).unwrap() += 1;
    }
    assert_eq!(site.handled().copy, expected.copy, "{shard:?}");
    // A stalled machine loses leases, and records then repeat.
    if lost_leases(&log) == 0 {
        assert_eq!(site.handled().totals, expected.totals, "{shard:?}");
    }
    site.assert_nothing_waits().await;
}

#[tokio::test]
async fn skipped_records_arrive_and_only_the_new_readers_repeat() {
    tokio::join!(
        Box::pin(copy_the_old_positions(Shard::StaysOpen)),
        Box::pin(copy_the_old_positions(Shard::WasIdle)),
        Box::pin(copy_the_old_positions(Shard::SplitsBetweenTheReaders))
    );
}
