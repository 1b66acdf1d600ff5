//! The manual's redrives of records whose keys have had later ones since (§redrive-not-overtaken).

use serde_json::json;

use super::dead_letters::command_of_case;
use super::ledger;
use super::page::{Section, command_in};
use super::parked::{assert_has, parking_in};
use super::redrives::{blocked_by_one_record, give_up_old_values};
use super::site::Site;
use crate::moto_destinations::{bucket, queue};

/// The records `a=1` and `b=1` wait in this queue, and later ones have overtaken them.
async fn overtaken_in(name: &str) -> Site {
    let mut site = Site::start().await;
    site.go_to_production(&queue(name).await.arn);
    give_up_old_values(&mut site).await;
    site
}

/// The reader gives up a malformed `a=1`, and then reads `a=2` and the deletion of `b`.
async fn give_up_a_malformed_record(site: &mut Site) {
    site.write(json!({ "key": "a", "value": 1, "bad": true })).await;
    site.write_new_values().await;
    site.tick().await;
    site.edit_with("s/true/false/");
}

const ONE_APPLIED: &str = "Handled and deleted 1 batch with 1 record: 1 record applied.";

async fn assert_totals_are_right(site: &Site) {
    assert_eq!(site.handled().totals, site.written().totals);
    site.assert_nothing_waits().await;
}

async fn handler_that_adds() {
    let mut site = Site::start().await;
    site.go_to_production(&queue("late-and-added").await.arn);
    site.reject(|change| change["value"] == 1);
    site.write(json!({ "key": "a", "value": 1 })).await;
    site.write_new_values().await;
    site.tick().await;
    site.reject(|_| false);

    let section = Section::of("repairs", "Redrive");
    let redrive = command_in(section.code_after("| counts or appends,")).unwrap();
    assert_has(&site.agreeing_then_tick(&redrive).await.stderr, &[ONE_APPLIED]);
    assert_totals_are_right(&site).await;
    assert_eq!(site.handled().copy["a"], 1, "the option does bring an old value back");
}

async fn wrong_record_of_a_handler_that_adds() {
    let mut site = Site::start().await;
    site.go_to_production(&queue("wrong-and-added").await.arn);
    give_up_a_malformed_record(&mut site).await;

    let redrive = command_of_case("The handler only counts or appends,");
    assert_has(&site.agreeing_then_tick(&redrive).await.stderr, &[ONE_APPLIED]);
    assert_totals_are_right(&site).await;
}

async fn record_is_skipped_now_and_redriven_later() {
    let mut site = blocked_by_one_record().await;
    let commands = Section::of("operations", "A poison record blocks a shard").commands();
    let command = |name| commands.iter().find(|it| it.starts_with(name)).unwrap();
    let section = Section::of("repairs", "Skip now and redrive later");
    section.assert_says("run only `skip`, without a pause");
    site.agreeing_then_tick(command("skip")).await;

    site.edit_with("s/true/false/");
    let option = section.code_after("command later, and add");
    site.agreeing(&format!("{} {option}", command("redrive")), 0).await;
    assert_totals_are_right(&site).await;
}

async fn dropped_record_is_corrected_later() {
    let mut site = blocked_by_one_record().await;
    site.edit_with("/^1:/d");
    for command in
        ["pause --wait", "skip 0 --output file", "redrive --from file --edit --apply", "resume"]
    {
        site.agreeing_then_tick(command).await;
    }
    assert_eq!(site.handled().totals["a"], 1);

    site.edit_with("s/true/false/");
    let section = Section::of("reference/rare-cases", "You dropped a record by mistake");
    let options = section.code_after("redrive the original file with");
    site.agreeing(&format!("redrive --from file {options}"), 0).await;
    assert_totals_are_right(&site).await;
}

async fn last_step_of_wrong_totals() {
    let site = overtaken_in("late-after-wrong-totals").await;
    let section = Section::of("wrong-data", "Wrong totals");
    for command in [1, 7].into_iter().flat_map(|step| section.whole_step(step).commands()) {
        site.agreeing_then_tick(&command).await;
    }
    site.agreeing(&format!("redrive --apply {}", section.step(7).code()), 0).await;
    assert_totals_are_right(&site).await;
}

async fn records_of_a_window_go_to_another_function() {
    let mut site = overtaken_in("late-for-a-window").await;
    site.set("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", 60);
    let section = Section::of("guides/windows", "Repairs");
    let option = section.code_after("With either of those two, also add");
    site.agreeing(&format!("redrive --apply --handler lambda:other {option}"), 0).await;
    assert_totals_are_right(&site).await;
}

/// A rewind has applied `a=1` after it was given up.
async fn record_in_doubt_is_deleted() {
    let mut site = Site::start().await;
    site.go_to_production(&queue("late-and-in-doubt").await.arn);
    ledger::turn_on(&mut site).await;
    site.reject(|_| true);
    site.write(json!({ "key": "a", "value": 1 })).await;
    site.tick().await;
    site.reject(|_| false);
    site.agreeing("reset --to trim_horizon --apply", 0).await;
    site.write_new_values().await;
    site.tick().await;

    let section = Section::of("exactly-once", "Redrives");
    site.agreeing(section.code_after("Wait until the reader has caught up, and then run"), 0).await;
    assert_eq!(ledger::committed(&site).await, site.written());
    site.assert_nothing_waits().await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn late_records_are_counted_once() {
    tokio::join!(
        Box::pin(handler_that_adds()),
        Box::pin(wrong_record_of_a_handler_that_adds()),
        Box::pin(record_is_skipped_now_and_redriven_later()),
        Box::pin(dropped_record_is_corrected_later()),
        Box::pin(last_step_of_wrong_totals()),
        Box::pin(records_of_a_window_go_to_another_function()),
        Box::pin(record_in_doubt_is_deleted())
    );
}

async fn parked_keys_are_released() {
    let mut site = parking_in(&bucket("late-and-parked").await.arn).await;
    give_up_old_values(&mut site).await;
    for command in Section::of("repairs", "Parked keys").commands() {
        site.agreeing_then_tick(&command).await;
    }
    site.assert_right();
    site.assert_nothing_waits().await;
}

async fn wrong_record_of_a_parked_key() {
    let mut site = parking_in(&bucket("wrong-and-parked").await.arn).await;
    site.set("LEASEHOLD_BATCH_SIZE", 1);
    give_up_a_malformed_record(&mut site).await;

    let redrive = command_of_case("`status` says `PARKED`.");
    assert_has(
        &site.agreeing_then_tick(&redrive).await.stderr,
        &[
            "Handled and deleted 2 batches with 2 records: 2 records applied.",
            "Released 1 parked key.\nResumed orders: the next run reads it.",
        ],
    );
    site.assert_right();
    site.assert_nothing_waits().await;
}

/// The records wait in a queue, or in a file to which they were moved.
async fn overtaken_records_are_replayed(is_in_a_file: bool) {
    let site = overtaken_in(&format!("late-and-replayed-{is_in_a_file}")).await;
    let section = Section::of("repairs", "Overtaken records");
    let [pause, mut redrive, resume] = section.commands().try_into().unwrap();
    if is_in_a_file {
        site.agreeing("redrive --export FILE", 0).await;
        site.agreeing("redrive --apply --handler jsonl:moved", 0).await;
        redrive = format!("{redrive} {}", section.code_after("If the records are in a file, add"));
    }

    site.agreeing_then_tick(&pause).await;
    assert_has(&site.agreeing_then_tick(&redrive).await.stderr, &["2 records applied"]);
    section.assert_says("Your data can have old values until the LAG");
    site.assert_old_values();
    section.assert_shows(&resume, &site.agreeing(&resume, 0).await.text());
    site.tick().await;
    site.assert_replayed();
    site.assert_nothing_waits().await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn late_records_leave_the_newest_values() {
    tokio::join!(
        Box::pin(parked_keys_are_released()),
        Box::pin(wrong_record_of_a_parked_key()),
        Box::pin(overtaken_records_are_replayed(false)),
        Box::pin(overtaken_records_are_replayed(true))
    );
}
