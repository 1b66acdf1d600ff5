//! *The handler is broken or its database is down*, for a handler that upserts and deletes.

use serde_json::{Value, json};

use super::history::{History, Objection};
use super::listing::waiting_records;
use super::new_stream::commands;
use super::operator::EXPIRED;
use super::overtaken::drop_or_correct_waiting_records;
use super::page::{Section, command_in};
use super::parked::assert_has;
use super::shop::{Shop, cents, overwrite};
use super::site::Site;
use crate::moto_destinations::{bucket, queue};
use crate::processes::{STREAM, secs};
use crate::tool::SHARD;

fn section() -> Section {
    Section::of("operations", "The handler is broken or its database is down")
}

/// The only command of a step.
fn command_of_step(number: u32) -> String {
    let [command] = section().whole_step(number).commands().try_into().unwrap();
    command
}

/// Step 3, and the dry run of step 4. Returns the step's redrive and its rewind.
///
/// # Errors
/// The standard error of the dry run, if the page says to stop there.
async fn plan_the_rewind(site: &Site) -> Result<[String; 2], String> {
    section().step(3).assert_says("note the time of the oldest one");
    let [list, _] = site.run(&command_of_step(3), 0).await;
    let oldest = waiting_records(&list).iter().map(|record| record.arrived_at).min().expect(&list);

    let case = section().passage("**The handler only upserts or deletes", "**Any other handler");
    case.assert_says("at least a minute before the oldest record from step 3");
    let case = case.replace("2026-12-29T08:59:00Z", &(oldest - secs(60)).to_string());
    let [dry_run, redrive, rewind] = case.commands().try_into().unwrap();

    case.assert_says("refuses that time, or warns that records have expired, stop here");
    let (code, [_, notices]) = site.attempt(&dry_run).await;
    if code != Some(0) || notices.contains(EXPIRED) {
        return Err(notices);
    }
    Ok([redrive, rewind])
}

/// The end of step 4, and step 5. Returns the rewind's standard error.
async fn rewind_and_resume(site: &Site, rewind: &str) -> String {
    let notices = site.notices_and_tick(rewind).await;
    section().assert_says("None of the commands in between lifts your pause.");
    assert_has(&site.run("status", 0).await[0], &["PAUSED"]);
    site.notices_and_tick(&command_of_step(5)).await;
    notices
}

/// A stack of *Before production* that does not park keys, with a stream that has a past.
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
        assert_has(&self.site.run("status", 0).await[0], &["A REDRIVE"]);
        self.site.notices(&command_of_step(1)).await;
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
    let [redrive, rewind] = plan_the_rewind(site).await.unwrap();
    let note = "later records may have overtaken these";
    section().assert_says(note);
    assert_has(&site.notices_and_tick(&redrive).await, &[note]);
    let copy = site.handled().copy;
    assert_eq!((copy["a"], copy["b"], copy.get("kept")), (1, 1, None), "the old values are back");

    rewind_and_resume(site, &rewind).await;
    outage.assert_repaired().await;
    assert_eq!(site.handled().totals["before"], 1, "the replay must begin at the chosen time");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn redrive_and_rewind_leave_the_newest_values() {
    let queue = queue("outage-of-upserts").await;
    let bucket = bucket("outage-of-upserts").await;
    tokio::join!(
        Box::pin(overtaken_records_in_two_shards(&queue.arn)),
        Box::pin(overtaken_records_in_two_shards(&bucket.arn))
    );
}

/// The malformed record of `newest` is its key's last. That of `overtaken` has a later one.
fn changes_with_malformed_records() -> [Value; 4] {
    [put("newest", 1), malformed("newest", 2), malformed("overtaken", 1), put("overtaken", 2)]
}

/// Follows the page's paragraph on `--edit`, after a replay that has reached the malformed originals.
async fn repair_the_replayed_originals(mut outage: Outage) {
    let paragraph = section().passage("**If you have corrected a record", "**Any other handler");
    paragraph.assert_says("its item goes back to an older value");
    assert_eq!(outage.site.handled().copy["newest"], 1);
    assert_has(&outage.site.run("status", 0).await[0], &["A REDRIVE"]);

    paragraph.assert_says("Once the reader has caught up, follow [Overtaken records]");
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
    let [redrive, rewind] = plan_the_rewind(&outage.site).await.unwrap();
    outage.site.notices_and_tick(&redrive).await;
    rewind_and_resume(&outage.site, &rewind).await;
    repair_the_replayed_originals(outage).await;
}

async fn edit_during_the_repair() {
    let mut outage = Outage::start(&bucket("edited-in-the-repair").await.arn).await;
    outage.give_up(2, [put("a", 1)]).await;
    outage.write_and_run(2, changes_with_malformed_records()).await;
    outage.write_and_run(1, [put("a", 2)]).await;
    outage.pause().await;
    let [redrive, rewind] = plan_the_rewind(&outage.site).await.unwrap();

    section().assert_says("If a redrive's error suggests another command, run that one");
    let [_, error] = outage.site.run(&redrive, 1).await;
    let edit = commands(&error).into_iter().find(|it| it.contains("--edit")).expect(&error);
    outage.site.edit_with("s/true/false/");
    outage.site.notices_and_tick(edit).await;
    rewind_and_resume(&outage.site, &rewind).await;
    repair_the_replayed_originals(outage).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn edited_records_are_repaired_after_the_rewind() {
    tokio::join!(Box::pin(edit_before_the_outage()), Box::pin(edit_during_the_repair()));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn expired_start_stops_the_steps_before_the_redrive() {
    let mut outage = Outage::start(&queue("outage-long-ago").await.arn).await;
    outage.give_up(30, [put("a", 1)]).await;
    outage.write_and_run(29, [put("a", 2)]).await;
    outage.history.expire(&outage.site, Objection::Refusal).await;
    outage.pause().await;

    assert_has(&plan_the_rewind(&outage.site).await.unwrap_err(), &[EXPIRED]);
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

    outage.site.notices(&command_of_step(3)).await;
    let case =
        section().passage("Run `leasehold --function order-counts redrive --apply --un", "\n");
    section().assert_says("**The stack has `ParkFailingKeys=true`.** Run `leasehold");
    outage.site.notices_and_tick(&command_in(case.code()).unwrap()).await;
    assert!(!outage.site.handled().copy.contains_key("in-the-pause"));

    outage.site.notices_and_tick(&command_of_step(5)).await;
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
    site.notices_and_tick(&command_of_step(1)).await;
    let [redrive, rewind] = plan_the_rewind(site).await.unwrap();
    site.notices_and_tick(&redrive).await;
    assert_eq!(shop.view().await["overtaken"], 1);

    section().assert_says("With transactions, `reset` warns that records count twice.");
    assert_has(&rewind_and_resume(site, &rewind).await.to_lowercase(), &["twice"]);
    assert_eq!(shop.view().await, [("missing".into(), 1), ("overtaken".into(), 2)].into());
    site.assert_nothing_waits().await;
}
