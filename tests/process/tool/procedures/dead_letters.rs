//! *Records are in the dead-letter queue or bucket*, with a standard queue, which the page's command refuses.

use serde_json::json;

use super::listing::waiting_records;
use super::new_stream::commands;
use super::overtaken::drop_or_correct_waiting_records;
use super::page::{Section, command_in};
use super::parked::{assert_has, parking_in};
use super::redrives::give_up_old_values;
use super::site::Site;
use crate::moto_destinations::queue;

const NOTE: &str = "later records may have overtaken these";

fn section() -> Section {
    Section::of("operations", "Records are in the dead-letter queue or bucket")
}

/// What the operator has seen when the page's redrive refuses.
struct Refusal {
    status: String,
    /// Both outputs of the command that lists the records.
    list: String,
    error: String,
}

/// Types the section's commands. The operator adds `--edit` if the list has a malformed record.
async fn follow_until_refused(site: &Site) -> Refusal {
    let section = section();
    let [status, list, mut redrive] = section.commands().try_into().unwrap();
    let [status, _] = site.run(&status, 0).await;
    assert_has(&status, &["A REDRIVE"]);

    let list = site.run(&list, 0).await.concat();
    section.assert_says("If a record is malformed, add `--edit` when you redrive");
    if waiting_records(&list).iter().any(|record| record.payload.contains(r#""bad":true"#)) {
        redrive += " --edit";
    }

    section.assert_says("The command always refuses a standard SQS queue");
    let before = site.handled();
    let [_, error] = site.run(&redrive, 2).await;
    assert_eq!(site.handled(), before);
    Refusal { status, list, error }
}

async fn confirm_the_fix(site: &Site) {
    section().assert_says("`redrive` without options finds `0 batches with 0 records`");
    site.assert_nothing_waits().await;
    assert_has(&site.run("redrive", 0).await.concat(), &["0 batches with 0 records"]);
}

/// Does what the error says. After each command, the producer changes the key `live`, which is parked, and a run starts.
async fn release_the_keys(mut site: Site) {
    site.write(json!({ "key": "live", "value": 0 })).await;
    site.reject(|change| change["value"] == 0);
    site.tick().await;
    site.reject(|_| false);

    let Refusal { status, list, error } = follow_until_refused(&site).await;
    assert!(status.contains("PARKED") && !list.contains(NOTE), "{status}{list}");
    section().assert_says("**If `status` says `PARKED`,** do what the error says");
    let [pause, redrive, release, resume] = commands(&error)[..] else { panic!("{error}") };

    assert_eq!([pause, resume], ["pause --wait", "resume"]);

    let mut lines = vec![pause.to_owned()];
    lines.push(match error.contains("put --edit before --apply") {
        true => redrive.replace("--apply", "--edit --apply"),
        false => redrive.to_owned(),
    });
    let [parked, _] = site.run("parked", 0).await;
    let keys = parked.lines().skip(1).map(|line| line.split_whitespace().nth(1).expect(line));
    lines.extend(keys.map(|key| release.replace("KEY", key)));
    lines.push(resume.to_owned());

    for (value, line) in (1..).zip(lines) {
        site.notices(&line).await;
        site.write(json!({ "key": "live", "value": value })).await;
        site.tick().await;
    }
    site.assert_right();
    confirm_the_fix(&site).await;
}

async fn valid_records_of_parked_keys() {
    let mut site = parking_in(&queue("parked-and-valid").await.arn).await;
    give_up_old_values(&mut site).await;
    release_the_keys(site).await;
}

async fn malformed_record_of_a_parked_key() {
    let mut site = parking_in(&queue("parked-and-malformed").await.arn).await;
    site.write(json!({ "key": "a", "value": 1, "bad": true })).await;
    site.write_new_values().await;
    site.edit_with("s/true/false/");
    release_the_keys(site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn parked_keys_in_a_standard_queue_are_delivered_in_order() {
    tokio::join!(
        Box::pin(valid_records_of_parked_keys()),
        Box::pin(malformed_record_of_a_parked_key())
    );
}

/// The records `a=1` and `b=1` wait in this queue, and later ones have overtaken them.
async fn refused_without_parking(name: &str) -> Site {
    let mut site = Site::start().await;
    site.go_to_production(&queue(name).await.arn);
    give_up_old_values(&mut site).await;
    let Refusal { status, list, .. } = follow_until_refused(&site).await;
    assert!(!status.contains("PARKED") && list.contains(NOTE), "{status}{list}");
    site
}

async fn handler_that_counts() {
    let site = refused_without_parking("unparked-and-counted").await;
    let case = section().passage("**If the handler only counts or appends,**", "\n");
    site.notices_and_tick(&command_in(case.code()).unwrap()).await;
    assert_eq!(site.handled().totals, site.written().totals);
    confirm_the_fix(&site).await;
}

async fn handler_that_upserts() {
    let mut site = refused_without_parking("unparked-and-upserted").await;
    let case = section().passage("**If the handler upserts or deletes by key,**", "\n");
    case.assert_says("Follow [Overtaken records]");
    assert_eq!(drop_or_correct_waiting_records(&mut site).await, ["a", "b"]);
    assert_eq!(site.handled().copy, site.written().copy);
    confirm_the_fix(&site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn without_parked_keys_each_kind_of_handler_has_its_case() {
    tokio::join!(Box::pin(handler_that_counts()), Box::pin(handler_that_upserts()));
}
