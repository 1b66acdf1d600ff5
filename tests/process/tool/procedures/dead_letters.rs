//! *Records are in the dead-letter queue or bucket*, with a standard queue, which `--unpark` refuses.

use serde_json::json;

use super::WOULD_STOP;
use super::listing::waiting_records;
use super::new_stream::commands;
use super::outage::{command_of_step, redrives};
use super::overtaken::drop_or_correct_waiting_records;
use super::page::Section;
use super::parked::{assert_has, parking_in};
use super::redrives::give_up_old_values;
use super::site::Site;
use crate::moto_destinations::queue;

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

/// The commands that show the problem, and that list the records.
fn status_and_list() -> [String; 2] {
    section().passage("```console", "\n2. ").commands().try_into().unwrap()
}

/// The command of the case for malformed records that begins with these `words`.
pub(super) fn command_of_case(words: &str) -> String {
    let [command] = section().whole_step(3).passage(words, "- **").commands().try_into().unwrap();
    command
}

/// Types the section's commands for parked keys. For valid records, the section leads to the steps for an outage.
async fn follow_until_refused(site: &Site) -> Refusal {
    let [status, list] = status_and_list();
    let status = site.agreeing(&status, 0).await.stdout;
    assert_has(&status, &["A REDRIVE"]);

    let list = site.agreeing(&list, 0).await.text();
    let is_malformed =
        waiting_records(&list).iter().any(|record| record.payload.contains(r#""bad":true"#));
    let redrive = if is_malformed {
        command_of_case("`status` says `PARKED`.")
    } else {
        section().assert_says("follow [An outage with a retry or age limit]");
        site.agreeing(&command_of_step(1), 0).await;
        redrives().unpark
    };

    Section::of("repairs", "Parked keys")
        .assert_says("refuses a standard SQS queue, and prints the commands to use instead");
    let before = site.handled();
    let error = site.agreeing(&redrive, 2).await.stderr;
    assert_eq!(site.handled(), before);
    Refusal { status, list, error }
}

async fn confirm_the_fix(site: &Site) {
    section().assert_says("`redrive` without options finds `0 batches with 0 records`");
    site.assert_nothing_waits().await;
    assert_has(&site.agreeing("redrive", 0).await.text(), &["0 batches with 0 records"]);
}

/// Does what the error says. After each command, the producer changes the key `live`, which is parked, and a run starts.
async fn release_the_keys(mut site: Site) {
    site.write(json!({ "key": "live", "value": 0 })).await;
    site.reject(|change| change["value"] == 0);
    site.tick().await;
    site.reject(|_| false);

    let Refusal { status, list, error } = follow_until_refused(&site).await;
    assert!(status.contains("PARKED") && !list.contains(WOULD_STOP), "{status}{list}");
    // During a pause, a note before the help names `resume` too.
    let (_, help) = error.split_once("help:").expect(&error);
    let [pause, redrive, release, resume] = commands(help)[..] else { panic!("{error}") };

    assert_eq!([pause, resume], ["pause --wait", "resume"]);

    let mut lines = vec![pause.to_owned()];
    lines.push(match error.contains("put --edit before --apply") {
        true => redrive.replace("--apply", "--edit --apply"),
        false => redrive.to_owned(),
    });
    let parked = site.agreeing("parked", 0).await.stdout;
    let keys = parked.lines().skip(1).map(|line| line.split_whitespace().nth(1).expect(line));
    lines.extend(keys.map(|key| release.replace("KEY", key)));
    lines.push(resume.to_owned());

    for (value, line) in (1..).zip(lines) {
        site.agreeing(&line, 0).await;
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

/// The records `a=1` and `b=1` wait in this queue, and later ones have overtaken them. Types the section's commands, and
/// then a plain redrive. Also returns that redrive, and the commands in its `help:` lines.
async fn refused_without_parking(name: &str) -> (Site, String, [String; 2]) {
    let mut site = Site::start().await;
    site.go_to_production(&queue(name).await.arn);
    give_up_old_values(&mut site).await;

    let [status, list] = status_and_list();
    let redrive = "redrive --apply".to_owned();
    let status = site.agreeing(&status, 0).await.stdout;
    assert!(status.contains("A REDRIVE") && !status.contains("PARKED"), "{status}");
    assert_eq!(waiting_records(&site.agreeing(&list, 0).await.stdout).len(), 2);
    let error = site.agreeing(&redrive, 5).await.stderr;
    assert_has(&error, &["the stream is not paused, so newer records could reach the handler"]);
    assert_eq!(site.handled().copy, site.written().copy);

    let helps = Vec::from_iter(commands(&error).into_iter().map(str::to_owned));
    (site, redrive, helps.try_into().unwrap())
}

async fn handler_that_counts() {
    let (site, _, [out_of_order, _]) = refused_without_parking("unparked-and-counted").await;
    site.agreeing_then_tick(&out_of_order).await;
    assert_eq!(site.handled().totals, site.written().totals);
    confirm_the_fix(&site).await;
}

async fn malformed_record_for_a_handler_that_counts() {
    let mut site = Site::start().await;
    site.go_to_production(&queue("unparked-and-malformed").await.arn);
    site.write(json!({ "key": "a", "value": 1, "bad": true })).await;
    site.write_new_values().await;
    site.tick().await;

    site.edit_with("s/true/false/");
    site.agreeing_then_tick(&command_of_case("The handler only counts or appends,")).await;
    assert_eq!(site.handled().totals, site.written().totals);
    confirm_the_fix(&site).await;
}

/// Follows the error's second help. Returns the site, and the error of the repeated redrive.
async fn refused_in_a_pause(name: &str) -> (Site, String) {
    let (site, redrive, [_, pause]) = refused_without_parking(name).await;
    site.agreeing_then_tick(&pause).await;
    let error = site.agreeing(&redrive, 5).await.stderr;
    (site, error)
}

async fn handler_that_upserts() {
    let (site, error) = refused_in_a_pause("unparked-and-upserted").await;
    let help = error.lines().find(|line| line.contains("only upserts")).expect(&error);
    site.agreeing_then_tick(commands(help)[0]).await;
    site.agreeing_then_tick("resume").await;
    site.assert_replayed();
    confirm_the_fix(&site).await;
}

async fn handler_that_does_both() {
    let (mut site, error) = refused_in_a_pause("unparked-and-dropped").await;
    assert_has(&error, &["\"Repair without a replay\""]);
    for key in drop_or_correct_waiting_records(&mut site).await {
        site.add_to_total(&key);
    }
    site.assert_right();
    confirm_the_fix(&site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn without_parked_keys_each_kind_of_handler_has_its_case() {
    tokio::join!(
        Box::pin(handler_that_counts()),
        Box::pin(malformed_record_for_a_handler_that_counts()),
        Box::pin(handler_that_upserts()),
        Box::pin(handler_that_does_both())
    );
}
