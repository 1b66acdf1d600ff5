//! *Deleted rows*, after somebody has deleted rows under a live run (§deleted-row-pauses).

use std::collections::BTreeMap;

use leasehold::time::Timestamp;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;
use serde_json::{Value, json};

use super::ledger;
use super::page::{OMISSION, Section, fits};
use super::parked::{assert_has, parking_in};
use super::redrives::give_up_old_values;
use super::site::Site;
use crate::moto_destinations::bucket;
use crate::processes::{STREAM, TABLE, final_output, now_ms, secs, text};
use crate::tool::SHARD;

const PAGE: &str = "lost-lease-table";
const SHARD_END: &str = "SHARD_END";
const SAMPLE_CHECKPOINT: &str = "17985348509220000000007";

/// These keys belong to different halves of the hash range.
const KEYS: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    /// The row of one of two shards.
    OneRow,
    /// All rows, in a stream of two shards.
    EmptiedTable,
    /// All rows, in a stream whose only shard was split, and has been read to its end.
    FinishedShard,
    /// All rows, in a stream of two shards, of which one has had no record.
    IdleShard,
}

/// Each shard's checkpoint, if it has one.
type Checkpoints = BTreeMap<String, Option<String>>;

fn section() -> Section {
    Section::of(PAGE, "Deleted rows")
}

fn command_of(steps: &Section, number: u32) -> String {
    let [command] = steps.whole_step(number).commands().try_into().unwrap();
    command
}

/// Whether each shard is finished, or is held with a checkpoint at its last record.
async fn is_held_and_caught_up(site: &Site) -> bool {
    let rows = site.world.dynamo.rows(TABLE).await;
    site.world.kinesis.records(STREAM).await.iter().all(|(shard, records)| {
        let Some(row) = rows.get(&format!("{STREAM}:{shard}")) else { return false };
        let last = records.last().map(|record| record.sequence_number.as_str());
        let checkpoint = text(row, "checkpoint");
        checkpoint == Some(SHARD_END) || (checkpoint == last && row.contains_key("lease_owner"))
    })
}

/// Starts a run, and deletes rows once it has caught up. The producer then writes these `changes`, before the run has
/// noticed. Returns the run's log.
async fn delete_under_a_run(site: &mut Site, loss: Loss, changes: Vec<Value>) -> String {
    let reader = site.reader(&[]).await;
    let outcome = reader.invoke(Invocation::default().within(secs(900)));
    until("a run that has caught up", async || is_held_and_caught_up(site).await).await;

    for key in site.world.dynamo.rows(TABLE).await.keys() {
        if loss != Loss::OneRow || key.ends_with(SHARD) {
            site.world.dynamo.delete_row(TABLE, key).await;
        }
    }
    for change in changes {
        site.write(change).await;
    }
    assert_has(&outcome.await.unwrap_err().message, &["\"Deleted rows\""]);
    final_output(&reader).await
}

/// The lines of the `log` that the page's search finds, oldest first.
fn ended_leases(log: &str) -> Vec<Value> {
    let step =
        section().whole_step(2).replace(SAMPLE_CHECKPOINT, OMISSION).replace(SHARD, OMISSION);
    step.assert_says(r#"--filter-pattern '{ $.event = "lease_ended" }'"#);
    let sample = step.lines().map(str::trim).find(|line| line.starts_with(OMISSION)).unwrap();
    assert!(log.lines().any(|line| fits(sample, line)), "no line is like {sample}:\n{log}");

    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["event"] == "lease_ended").collect()
}

/// Step 2: the checkpoint of each shard that has lost its row.
async fn find_lost_checkpoints(site: &Site, log: &str) -> Checkpoints {
    let step = section().whole_step(2);
    let phrase = step.code_after("take the newest line that says");
    step.assert_says("but `status` shows no CHECKPOINT for it, take its newest line");
    let status = site.agreeing("status --json", 0).await.stdout;
    let status: Value = serde_json::from_str(&status).unwrap();

    let lines = ended_leases(log);
    let mut lost = Checkpoints::new();
    for shard in status["shards"].as_array().unwrap() {
        let mut own = lines.iter().filter(|line| line["shard"] == shard["shard"]);
        let deletion = own.clone().rfind(|line| line.to_string().contains(phrase));
        if deletion.is_some() || shard["checkpoint"].is_null() {
            let line = deletion.or(own.next_back()).expect(log);
            let checkpoint = line["checkpoint"].as_str().map(str::to_owned);
            lost.insert(shard["shard"].as_str().unwrap().to_owned(), checkpoint);
        }
    }
    lost
}

/// A step's command for this shard.
fn reset_to(steps: &Section, number: u32, shard: &str, checkpoint: &str) -> String {
    let steps = steps.replace(SAMPLE_CHECKPOINT, checkpoint);
    command_of(&steps, number).replace("--shard 0", &format!("--shard {shard}"))
}

/// Steps 3 and 4 of *Rebuild the positions*.
async fn rebuild(site: &Site, lost: &Checkpoints, lost_at: Timestamp) {
    // The reader had caught up, so its lag was a few seconds.
    let time = lost_at - secs(5);
    let steps = Section::of(PAGE, "Rebuild the positions").replace("'2h ago'", &time.to_string());
    site.agreeing_then_tick(&command_of(&steps, 3)).await;

    let known = lost.iter().filter_map(|(shard, it)| Some((shard, it.as_deref()?)));
    let (finished, open): (Vec<_>, Vec<_>) = known.partition(|(_, it)| *it == SHARD_END);
    let to_its_end = steps.code_after("were read to their end. Run");
    for (shard, _) in finished {
        site.agreeing_then_tick(&to_its_end.replace("SHARD", shard)).await;
    }
    for (shard, checkpoint) in open {
        site.agreeing_then_tick(&reset_to(&steps, 4, shard, checkpoint)).await;
    }
}

/// Follows the section up to step 3, with a tick after each command. Returns whether step 3's own command was enough.
async fn set_the_positions(site: &Site, log: &str, lost_at: Timestamp) -> bool {
    let section = section();
    site.tick().await;
    section.assert_shows("status", &site.agreeing("status", 0).await.stdout);
    section.assert_says("`resume` refuses while a shard has no row");
    assert_has(&site.agreeing("resume", 5).await.stderr, &["\"Deleted rows\""]);

    section.step(1).assert_says("Expect a warning that the stream is already paused");
    assert_has(&site.agreeing_then_tick(&command_of(&section, 1)).await.stderr, &["already"]);
    let lost = find_lost_checkpoints(site, log).await;

    section.whole_step(3).assert_says(
        "**If finished shards lost their rows too, or you found no checkpoint for a shard,** take steps 3 and 4 of \
         [Rebuild the positions]",
    );
    let has_finished = lost.values().any(|it| it.as_deref() == Some(SHARD_END));
    if has_finished {
        section.assert_says("the command above refuses its children, and names their ancestor");
        let (child, checkpoint) = lost.last_key_value().unwrap();
        let reset = reset_to(&section, 3, child, checkpoint.as_ref().unwrap());
        assert_has(&site.agreeing(&reset, 5).await.stderr, &["ancestor", SHARD]);
    }
    if has_finished || lost.values().any(Option::is_none) {
        rebuild(site, &lost, lost_at).await;
        return false;
    }

    for (shard, checkpoint) in &lost {
        let reset = reset_to(&section, 3, shard, checkpoint.as_ref().unwrap());
        let printed = site.agreeing(&reset, 0).await.text();
        section.assert_shows(&command_of(&section, 3), &printed);
        site.tick().await;
    }
    true
}

async fn resume(site: &Site) {
    let resume = command_of(&section(), 4);
    section().assert_shows(&resume, &site.agreeing(&resume, 0).await.text());
}

fn changes(keys: &[&str], value: u64) -> Vec<Value> {
    keys.iter().map(|key| json!({ "key": key, "value": value })).collect()
}

async fn write(site: &mut Site, keys: &[&str], value: u64) {
    for change in changes(keys, value) {
        site.write(change).await;
    }
}

/// The reader starts at `latest`, so a shard that began again would skip records, or repeat them.
async fn repair(loss: Loss, has_transactions: bool) {
    let mut site = Site::with_shards(if loss == Loss::FinishedShard { 1 } else { 2 }).await;
    site.set("LEASEHOLD_START_AT", "latest");
    if has_transactions {
        ledger::turn_on(&mut site).await;
    }
    site.tick().await;
    site.next_second().await;

    let busy = if loss == Loss::IdleShard { &KEYS[..1] } else { &KEYS[..] };
    write(&mut site, busy, 1).await;
    if loss == Loss::FinishedShard {
        site.world.kinesis.split(STREAM, SHARD).await;
    }
    write(&mut site, busy, 2).await;
    let mut log = site.tick().await;
    write(&mut site, busy, 3).await;

    // Without transactions, the page says that records repeat if the run has handled them since its last checkpoint.
    let unnoticed = if has_transactions { changes(&KEYS, 4) } else { Vec::new() };
    let lost_at = Timestamp::from_millis(now_ms());
    log += &delete_under_a_run(&mut site, loss, unnoticed).await;
    write(&mut site, &KEYS, 5).await;

    let is_plain = set_the_positions(&site, &log, lost_at).await;
    assert_eq!(is_plain, matches!(loss, Loss::OneRow | Loss::EmptiedTable), "{loss:?}");
    resume(&site).await;
    write(&mut site, &KEYS, 6).await;
    if has_transactions {
        site.tick().await;
        assert_eq!(ledger::committed(&site).await, site.written(), "{loss:?}");
    } else {
        site.tick_and_assert_right().await;
    }
    site.assert_nothing_waits().await;
}

async fn repair_each_loss(has_transactions: bool) {
    tokio::join!(
        Box::pin(repair(Loss::OneRow, has_transactions)),
        Box::pin(repair(Loss::EmptiedTable, has_transactions)),
        Box::pin(repair(Loss::FinishedShard, has_transactions)),
        Box::pin(repair(Loss::IdleShard, has_transactions))
    );
}

#[tokio::test]
async fn each_record_is_handled_once() {
    repair_each_loss(false).await;
}

#[tokio::test]
async fn each_record_is_committed_once() {
    repair_each_loss(true).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn records_of_parked_keys_keep_their_order() {
    let mut site = parking_in(&bucket("parked-in-a-deleted-row").await.arn).await;
    give_up_old_values(&mut site).await;
    let lost_at = Timestamp::from_millis(now_ms());
    let log = delete_under_a_run(&mut site, Loss::OneRow, Vec::new()).await;
    write(&mut site, &KEYS, 3).await;

    assert!(set_the_positions(&site, &log, lost_at).await);
    section().step(4).assert_says("[what else the rows held](#what-else-the-rows-held)");
    let lost = Section::of(PAGE, "What else the rows held");
    site.agreeing_then_tick(lost.code_after("| [Parked keys]")).await;
    resume(&site).await;
    site.tick_and_assert_right().await;
    site.assert_nothing_waits().await;
}
