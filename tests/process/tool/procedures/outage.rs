//! *An outage with a retry or age limit*, for a handler that upserts and deletes.

use serde_json::{Value, json};

use super::history::{History, Objection};
use super::new_stream::commands;
use super::overtaken::drop_or_correct_waiting_records;
use super::page::Section;
use super::parked::assert_has;
use super::shop::{Shop, cents, overwrite};
use super::site::Site;
use crate::moto_destinations::{bucket, queue};
use crate::processes::STREAM;
use crate::tool::SHARD;

fn section() -> Section {
    Section::of("operations", "An outage with a retry or age limit")
}

/// The only command of a step.
pub(super) fn command_of_step(number: u32) -> String {
    let [command] = section().whole_step(number).commands().try_into().unwrap();
    command
}

/// The commands of step 4, each for its case.
pub(super) struct Redrives {
    pub(super) unpark: String,
    pub(super) out_of_order: String,
    pub(super) replay: String,
}

pub(super) fn redrives() -> Redrives {
    let [unpark, out_of_order, replay] = section().whole_step(4).commands().try_into().unwrap();
    Redrives { unpark, out_of_order, replay }
}

/// Types a redrive without any of step 4's options. It must stop, and offer the page's commands.
async fn stop_at_overtaken_records(site: &Site) {
    let before = site.handled();
    let error = site.agreeing("redrive --apply", 5).await.stderr;
    assert_eq!(site.handled(), before);

    assert_has(&error, &["the reader has gone past these records", "\"Repair without a replay\""]);
    let Redrives { out_of_order, replay, .. } = redrives();
    for command in [out_of_order, replay] {
        assert!(commands(&error).contains(&command.as_str()), "{error}");
    }
}

/// Step 4 for a handler that only upserts or deletes. Returns the standard error of its last command.
async fn redrive_with_a_replay(site: &Site) -> String {
    stop_at_overtaken_records(site).await;
    site.agreeing_then_tick(&redrives().replay).await.stderr
}

/// Step 5, before which the operator's pause must still hold.
async fn resume(site: &Site) {
    assert_has(&site.agreeing("status", 0).await.stdout, &["PAUSED"]);
    site.agreeing_then_tick(&command_of_step(5)).await;
}

/// A stack of *Before production* that has a retry limit and does not park keys, with a stream that has a past.
struct Outage {
    site: Site,
    history: History,
}

impl Outage {
    async fn start(destination: &str) -> Self {
        let mut site = Site::start().await;
        let history = History::of(&site);
        site.go_to_production(destination);
        // Ten retries would take a minute for each batch.
        site.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        Self { site, history }
    }

    /// The producer writes these changes, which seem so many hours old, and a run reads them.
    async fn write_and_run(&mut self, hours_ago: i64, changes: impl IntoIterator<Item = Value>) {
        for mut change in changes {
            change["hours_ago"] = hours_ago.into();
            self.site.write(change).await;
        }
        self.site.tick().await;
    }

    /// Like [`Self::write_and_run`], while the database is down.
    async fn give_up(&mut self, hours_ago: i64, changes: impl IntoIterator<Item = Value>) {
        self.site.set_database_down(true);
        self.write_and_run(hours_ago, changes).await;
        self.site.set_database_down(false);
    }

    /// Step 1, after which the producer goes on.
    async fn pause(&mut self) {
        self.history.seek_by_age(&self.site).await;
        assert_has(&self.site.agreeing("status", 0).await.stdout, &["A REDRIVE"]);
        self.site.agreeing(&command_of_step(1), 0).await;
        self.write_and_run(0, [put("in-the-pause", 1)]).await;
    }

    async fn assert_repaired(&self) {
        assert_eq!(self.site.handled().copy, self.site.written().copy);
        self.site.assert_nothing_waits().await;
    }
}

fn put(key: &str, value: u64) -> Value {
    json!({ "key": key, "value": value })
}

fn delete(key: &str) -> Value {
    json!({ "key": key, "value": null })
}

/// The ledger has this change as the operator corrects it.
fn malformed(key: &str, value: u64) -> Value {
    json!({ "key": key, "value": value, "bad": true })
}

/// The keys `a` and `b` are in different shards. The oldest given-up record is that of `b`, whose shard is listed last.
async fn overtaken_records_in_two_shards(destination: &str) {
    let mut outage = Outage::start(destination).await;
    outage.site.world.kinesis.split(STREAM, SHARD).await;
    outage.write_and_run(6, [put("before", 1), put("kept", 1), put("gone", 1)]).await;
    outage.give_up(5, [put("b", 1)]).await;
    outage.write_and_run(4, [delete("b")]).await;
    outage.give_up(3, [put("a", 1), delete("kept"), delete("gone"), put("new", 1)]).await;
    outage.write_and_run(2, [put("a", 2), put("kept", 2)]).await;
    outage.pause().await;

    let site = &outage.site;
    redrive_with_a_replay(site).await;
    let copy = site.handled().copy;
    assert_eq!((copy["a"], copy["b"], copy.get("kept")), (1, 1, None), "the old values are back");

    resume(site).await;
    outage.assert_repaired().await;
    assert_eq!(
        site.handled().totals["before"],
        1,
        "the replay must begin just before the oldest batch"
    );
}

/// §replay-follows-redrive
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_with_a_replay_leaves_the_newest_values() {
    let queue = queue("outage-of-upserts").await;
    let bucket = bucket("outage-of-upserts").await;
    tokio::join!(
        Box::pin(overtaken_records_in_two_shards(&queue.arn)),
        Box::pin(overtaken_records_in_two_shards(&bucket.arn))
    );
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_out_of_order_gives_a_handler_that_counts_exact_totals() {
    let mut outage = Outage::start(&queue("outage-of-counts").await.arn).await;
    outage.give_up(3, [put("a", 1), put("b", 1)]).await;
    outage.write_and_run(2, [put("a", 2), delete("b")]).await;
    outage.pause().await;

    let site = &outage.site;
    stop_at_overtaken_records(site).await;
    site.agreeing_then_tick(&redrives().out_of_order).await;
    resume(site).await;
    assert_eq!(site.handled().totals, site.written().totals);
    site.assert_nothing_waits().await;
}

/// The malformed record of `newest` is its key's last. That of `overtaken` has a later one.
fn changes_with_malformed_records() -> [Value; 4] {
    [put("newest", 1), malformed("newest", 2), malformed("overtaken", 1), put("overtaken", 2)]
}

fn malformed_records() -> Section {
    Section::of("repairs", "A malformed record in a replay")
}

/// Follows the page after a replay that has reached the malformed originals.
async fn repair_the_replayed_originals(mut outage: Outage) {
    let paragraph = malformed_records();
    paragraph.assert_says("its item may go back to an older value");
    assert_eq!(outage.site.handled().copy["newest"], 1);
    assert_has(&outage.site.agreeing("status", 0).await.stdout, &["A REDRIVE"]);

    paragraph.assert_says("Once the reader has caught up, [repair that record without a replay]");
    assert_eq!(drop_or_correct_waiting_records(&mut outage.site).await, ["overtaken"]);
    outage.assert_repaired().await;
}

async fn edit_before_the_outage() {
    let mut outage = Outage::start(&queue("edited-before-the-outage").await.arn).await;
    outage.write_and_run(2, changes_with_malformed_records()).await;
    drop_or_correct_waiting_records(&mut outage.site).await;
    outage.assert_repaired().await;

    outage.give_up(2, [put("a", 1)]).await;
    outage.write_and_run(1, [put("a", 2)]).await;
    outage.pause().await;
    redrive_with_a_replay(&outage.site).await;
    resume(&outage.site).await;
    repair_the_replayed_originals(outage).await;
}

async fn malformed_records_in_the_redrive() {
    let mut outage = Outage::start(&bucket("malformed-in-the-redrive").await.arn).await;
    outage.give_up(2, [put("a", 1)]).await;
    outage.write_and_run(2, changes_with_malformed_records()).await;
    outage.write_and_run(1, [put("a", 2)]).await;
    outage.pause().await;
    stop_at_overtaken_records(&outage.site).await;

    let replay = redrives().replay;
    let page = malformed_records();
    let option = page.code_after("stops at a malformed record,** add");
    assert_has(&outage.site.agreeing(&replay, 1).await.stderr, &[option]);
    page.assert_says("and exits with 1. Do not repeat it, but resume the stream.");
    outage.site.agreeing(&format!("{replay} {option}"), 1).await;
    resume(&outage.site).await;
    repair_the_replayed_originals(outage).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn malformed_records_are_repaired_after_the_replay() {
    tokio::join!(Box::pin(edit_before_the_outage()), Box::pin(malformed_records_in_the_redrive()));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn expired_start_stops_the_steps_before_the_redrive() {
    let mut outage = Outage::start(&queue("outage-long-ago").await.arn).await;
    outage.give_up(30, [put("a", 1)]).await;
    outage.write_and_run(29, [put("a", 2)]).await;
    outage.history.expire(&outage.site, Objection::Refusal).await;
    outage.pause().await;

    let replay = redrives().replay;
    assert_has(
        &outage.site.agreeing(&replay, 5).await.stderr,
        &["expired", "\"Repair without a replay\""],
    );
    assert_eq!(outage.site.handled().copy["a"], 2);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn parked_keys_are_released_within_the_pause() {
    let mut outage = Outage::start(&bucket("outage-with-parking").await.arn).await;
    outage.site.set("LEASEHOLD_PARK_FAILING_KEYS", true);
    outage.give_up(3, [put("a", 1), put("b", 1)]).await;
    outage.write_and_run(2, [put("a", 2), delete("b"), put("healthy", 1)]).await;
    outage.pause().await;

    let case = section().passage("**`status` says `PARKED`.**", "- **");
    case.assert_says("delivers them all in order");
    assert_eq!(case.commands(), [redrives().unpark]);
    assert_has(&outage.site.agreeing("status", 0).await.stdout, &["PARKED"]);
    outage.site.agreeing_then_tick(&redrives().unpark).await;
    assert!(!outage.site.handled().copy.contains_key("in-the-pause"));

    resume(&outage.site).await;
    outage.write_and_run(0, [put("a", 3)]).await;
    outage.assert_repaired().await;
    outage.site.assert_right();
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn view_of_a_table_is_repaired_with_transactions() {
    let mut shop = Shop::start(|_| None).await;
    shop.site.go_to_production(&queue("outage-of-a-view").await.arn);
    shop.order("overtaken", 1).await;
    shop.order("missing", 1).await;
    shop.site.tick().await;
    shop.deploy(|change| Some(overwrite(change, cents(&change["NewImage"])?)));
    shop.roll_over();
    shop.order("overtaken", 2).await;
    shop.site.tick().await;

    let site = &shop.site;
    site.agreeing_then_tick(&command_of_step(1)).await;
    let notices = redrive_with_a_replay(site).await;
    assert_eq!(shop.view().await["overtaken"], 1);
    Section::of("repairs", "Overtaken records").assert_says("applied again, and asks once");
    assert_has(&notices, &["AGAIN"]);
    assert_eq!(notices.matches("[y/N]").count(), 1, "{notices}");

    resume(site).await;
    assert_eq!(shop.view().await, [("missing".into(), 1), ("overtaken".into(), 2)].into());
    site.assert_nothing_waits().await;
}
