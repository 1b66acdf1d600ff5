//! *A renamed, recreated or copied stack* (§other-table-refused).

use serde_json::json;

use super::ledger;
use super::page::Section;
use super::parked::assert_has;
use super::site::{Data, Site};
use crate::moto_destinations::queue;
use crate::processes::{STREAM, TABLE, final_output, lost_leases};
use crate::tool::SHARD;
use crate::tool::emptied_table::catch_up;

/// These keys belong to different halves of the hash range.
const KEYS: [&str; 2] = ["a", "b"];

const REFUSAL: &str = "ANOTHER lease table";

/// A name by which a new reader finds the table.
const OLD: &str = "old-LeaseTable";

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

async fn give_new_table(site: &mut Site, table: &str) {
    site.world.dynamo.create_lease_table(table).await;
    site.set("LEASEHOLD_TABLE", table);
}

/// A reader with the table `old` has left records unread, and a reader with an empty table has replaced it.
async fn replace_the_reader(old: &str, shard: Shard, start_at: &str) -> Site {
    let mut site = Site::start().await;
    if old != TABLE {
        give_new_table(&mut site, old).await;
    }
    site.set("LEASEHOLD_START_AT", start_at);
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
    give_new_table(&mut site, "renamed").await;
    site
}

fn copying(old: &str) -> Section {
    Section::of("renamed-stack", "Copy the positions").replace("OLD", old)
}

/// Types the page's commands for a reader without a destination. A record and a run follow each. Returns the runs' log.
async fn copy_the_positions(site: &mut Site, old: &str) -> String {
    let section = copying(old);
    let mut commands = section.commands();
    commands.retain(|command| !command.starts_with("redrive"));

    let mut notices = String::new();
    let mut log = String::new();
    for (value, command) in (1..).zip(commands) {
        notices += &site.agreeing(&command, 0).await.stderr;
        site.write(json!({ "key": "live", "value": value })).await;
        let reader = site.reader(&[]).await;
        if let Err(error) = catch_up(&reader).await {
            assert_has(&error.message, &[REFUSAL]);
        }
        log += &final_output(&reader).await;
    }
    section.assert_says("`reset` warns that the file has the positions of another lease table");
    assert_has(&notices, &["warning", old]);
    site.assert_nothing_waits().await;
    log
}

#[track_caller]
fn assert_handled(site: &Site, expected: &Data, log: &str) {
    assert_eq!(site.handled().copy, expected.copy);
    // A stalled machine loses leases, and records then repeat.
    if lost_leases(log) == 0 {
        assert_eq!(site.handled().totals, expected.totals);
    }
}

#[tokio::test]
async fn refused_reader_gets_every_record_once() {
    let repair = async |shard: Shard, start_at: &str| {
        let mut site = replace_the_reader(OLD, shard, start_at).await;
        assert_has(&site.failing_tick().await, &[REFUSAL, OLD]);
        let log = copy_the_positions(&mut site, OLD).await;
        assert_handled(&site, &site.written(), &log);
    };
    tokio::join!(
        Box::pin(repair(Shard::StaysOpen, "trim_horizon")),
        Box::pin(repair(Shard::WasIdle, "latest")),
        Box::pin(repair(Shard::SplitsBetweenTheReaders, "latest"))
    );
}

/// The old table's name lacks `-LeaseTable`, so the new reader is not refused.
#[tokio::test]
async fn skipped_records_arrive_and_only_the_new_readers_repeat() {
    let repair = async |shard: Shard| {
        let mut site = replace_the_reader(TABLE, shard, "latest").await;
        let mut log = site.tick().await;
        site.next_second().await;
        write(&mut site, 4).await;
        log += &site.tick().await;
        assert_eq!(site.handled().copy, KEYS.map(|key| (key.to_owned(), 4)).into(), "{shard:?}");

        log += &copy_the_positions(&mut site, TABLE).await;
        copying(TABLE).assert_says("the new reader has already handled are then delivered again");
        let mut expected = site.written();
        for key in KEYS {
            *expected.totals.get_mut(key).unwrap() += 1;
        }
        assert_handled(&site, &expected, &log);
    };
    tokio::join!(
        Box::pin(repair(Shard::StaysOpen)),
        Box::pin(repair(Shard::WasIdle)),
        Box::pin(repair(Shard::SplitsBetweenTheReaders))
    );
}

#[tokio::test]
async fn twin_leaves_the_totals_exact() {
    let mut site = Site::start().await;
    ledger::turn_on(&mut site).await;
    give_new_table(&mut site, OLD).await;
    write(&mut site, 1).await;
    site.tick().await;

    give_new_table(&mut site, "twin").await;
    write(&mut site, 2).await;
    assert_has(&site.failing_tick().await, &[REFUSAL, OLD]);
    site.tick_with(&[("LEASEHOLD_TABLE", OLD)]).await;
    assert_eq!(ledger::committed(&site).await, site.written());
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn old_readers_given_up_records_are_redriven_before_the_copy() {
    let mut site = Site::start().await;
    ledger::turn_on(&mut site).await;
    site.set_destination(&queue("renamed-stack").await.arn);
    site.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
    give_new_table(&mut site, OLD).await;
    site.reject(|_| true);
    write(&mut site, 1).await;
    site.tick().await;
    site.reject(|_| false);

    write(&mut site, 2).await;
    give_new_table(&mut site, "renamed").await;
    site.deploy().await;
    for command in copying(OLD).commands() {
        let finished = site.agreeing(&command, 0).await;
        if command.starts_with("redrive") {
            assert_has(&finished.text(), &["2 records"]);
            let redrive = site.agreeing(&format!("{command} --apply --out-of-order"), 0).await;
            assert_has(&redrive.stderr, &["has replaced the one that did"]);
        }
    }
    site.tick().await;
    assert_eq!(ledger::committed(&site).await, site.written());
    site.assert_nothing_waits().await;
}
