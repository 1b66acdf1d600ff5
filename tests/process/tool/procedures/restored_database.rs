//! *A restored database* without transactions, where the marks of a file's redrive outlive what it wrote.

use serde_json::json;

use super::history::History;
use super::page::Section;
use super::parked::assert_has;
use super::site::Site;
use crate::moto_destinations::queue;
use crate::processes::secs;

const FILE: &str = "skipped.jsonl";

fn section() -> Section {
    Section::of("wrong-data", "A restored database")
}

/// Adds the options that the page gives to every redrive, unless `redrive` has them.
fn after_a_restore(redrive: &str) -> String {
    let rule = section().passage("**Give `", "\n");
    rule.assert_says(
        "to every redrive of records that were given up or skipped before the restore",
    );
    let options = [rule.code(), rule.code_after("` and")];
    let missing = options.into_iter().filter(|option| !redrive.contains(option));
    missing.fold(redrive.to_owned(), |command, option| format!("{command} {option}"))
}

/// *Replay*, from a minute before the records of this age.
fn replay_from(history: &History, hours_ago: i64) -> Section {
    let start = history.hours_ago(hours_ago) - secs(60);
    Section::of("wrong-data", "Replay").replace("'2h ago'", &start.to_string())
}

async fn write_and_run(site: &mut Site, key: &str, value: u64, hours_ago: i64) {
    site.write(json!({ "key": key, "value": value, "hours_ago": hours_ago })).await;
    site.tick().await;
}

/// The handler rejects `waiting=1`, which the operator skips to [`FILE`]. The handler is then corrected.
async fn skip_a_record(site: &mut Site, hours_ago: i64) {
    site.reject(|_| true);
    site.write(json!({ "key": "waiting", "value": 1, "hours_ago": hours_ago })).await;
    site.tick_until_blocked(&[]).await;
    site.agreeing(&format!("skip 0 --output {FILE}"), 0).await;
    site.reject(|_| false);
}

/// The record that waits `in_a_queue` was redriven from an export. Otherwise it was skipped.
async fn handler_that_counts_with_stored_ids(in_a_queue: bool) {
    let mut site = Site::start().await;
    let history = History::of(&site);
    site.store_ids();
    let redrive_file = format!("redrive --from {FILE} --apply");
    let redrive = if in_a_queue {
        site.go_to_production(&queue("exported-before-a-restore").await.arn);
        site.reject(|_| true);
        write_and_run(&mut site, "waiting", 1, 5).await;
        site.reject(|_| false);
        site.agreeing(&format!("redrive --export {FILE}"), 0).await;
        "redrive --apply"
    } else {
        skip_a_record(&mut site, 5).await;
        section().assert_says("you can redrive that file again");
        &redrive_file
    };
    write_and_run(&mut site, "a", 1, 3).await;
    let backup = site.back_up_database();
    site.agreeing(&format!("{redrive_file} --out-of-order"), 0).await;
    write_and_run(&mut site, "a", 2, 1).await;
    site.assert_right();

    site.agreeing("pause --wait", 0).await;
    site.restore_database(backup);
    history.seek_by_age(&site).await;
    section().assert_says("(steps 3, 5 and 7 of [Replay](#replay))");
    for step in [3, 5, 7] {
        for command in replay_from(&history, 3).whole_step(step).commands() {
            site.agreeing_then_tick(&command).await;
        }
    }
    section().assert_says("**The replay misses an older record");
    assert_eq!(site.handled().totals, [("a".to_owned(), 2)].into());

    assert_has(&site.agreeing(redrive, 5).await.stderr, &["--unconfirmed apply"]);
    site.agreeing(&after_a_restore(redrive), 0).await;
    site.assert_right();
    site.assert_nothing_waits().await;
}

#[tokio::test]
async fn skipped_file_is_redriven_into_the_restored_database() {
    handler_that_counts_with_stored_ids(false).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn queue_is_redriven_although_its_export_was() {
    handler_that_counts_with_stored_ids(true).await;
}

/// The file was skipped and redriven after the backup, so step 4 of *Replay* meets its mark.
#[tokio::test]
async fn replay_of_upserts_passes_the_marks() {
    let mut site = Site::start().await;
    let history = History::of(&site);
    write_and_run(&mut site, "before", 1, 5).await;
    let backup = site.back_up_database();
    skip_a_record(&mut site, 2).await;
    site.agreeing(&format!("redrive --from {FILE} --apply --out-of-order"), 0).await;
    write_and_run(&mut site, "waiting", 2, 1).await;

    site.agreeing("pause --wait", 0).await;
    site.restore_database(backup);
    history.seek_by_age(&site).await;
    section().assert_says("those duplicates do no harm. Follow [Replay](#replay).");
    for mut command in replay_from(&history, 3).commands() {
        if command.starts_with("redrive") {
            command += &format!(" --from {FILE}");
            site.agreeing(&command, 5).await;
            command = after_a_restore(&command);
        }
        site.agreeing_then_tick(&command).await;
    }
    assert_eq!(site.handled().copy, site.written().copy);
    site.assert_nothing_waits().await;
}
