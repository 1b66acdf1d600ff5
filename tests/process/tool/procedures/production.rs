//! The first settings of *Let shards pass bad records*, with which an outage needs no repair.

use leasehold_testkit::dynamo::Row;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;
use serde_json::json;

use super::page::Section;
use super::parked::assert_has;
use super::site::Site;
use crate::moto_destinations::{bucket, queue};
use crate::processes::{STREAM, TABLE, final_output, number, secs};
use crate::tool::SHARD;

/// The parameters and values of a section's first command, which is a `set`.
fn parameters_of(heading: &str) -> Vec<(String, String)> {
    let command = Section::of("production", heading).commands().remove(0);
    let words = command.strip_prefix("set ").expect(&command).split(' ');
    let parameters = words.filter_map(|word| word.split_once('='));
    parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The variable that the stack sets for a `parameter`.
fn variable_for(parameter: &str) -> String {
    let mut variable = "LEASEHOLD".to_owned();
    for letter in parameter.chars() {
        if letter.is_ascii_uppercase() {
            variable.push('_');
        }
        variable.push(letter.to_ascii_uppercase());
    }
    variable
}

/// A reader with the settings for every reader, and those under this `heading`.
async fn deployed_as_in(heading: &str, destination: &str) -> Site {
    let mut site = Site::start().await;
    // A stack has this default, although the variable does not.
    site.set("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", true);
    for (name, value) in [parameters_of("For every reader"), parameters_of(heading)].concat() {
        match name.as_str() {
            "AlarmTopicArn" => {}
            "OnFailure" => site.set_destination(destination),
            _ => site.set(&variable_for(&name), value),
        }
    }
    site
}

fn failed_attempts(row: &Row) -> Option<i64> {
    number(row.get("attempts")?.as_m().ok()?, "tries")
}

/// The handler fails with an ordinary error, until the page's optional retry limit would have given a record up.
async fn outlast_the_retry_limit(site: &Site) {
    let [(_, retries)] = &parameters_of("A retry limit")[..] else { panic!("one parameter") };
    let retries: i64 = retries.parse().unwrap();

    site.set_database_down(true);
    let reader = site.reader(&[]).await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    until("more failed attempts than a retry limit allows", async || {
        let row = site.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
        row.and_then(|row| failed_attempts(&row)) > Some(retries)
    })
    .await;
    let log = final_output(&reader).await;
    assert!(!log.contains("records_given_up"), "{log}");
    site.set_database_down(false);
}

async fn outage_needs_no_repair(heading: &str, destination: &str) {
    let mut site = deployed_as_in(heading, destination).await;
    site.write_old_values().await;
    outlast_the_retry_limit(&site).await;
    site.write_new_values().await;
    site.tick_and_assert_right().await;
    site.assert_nothing_waits().await;
    assert_has(&site.agreeing("redrive", 0).await.text(), &["0 batches with 0 records"]);

    // The same settings do let the shard pass a record that the handler reports as invalid.
    site.write(json!({ "key": "malformed", "value": 1, "bad": true })).await;
    site.write(json!({ "key": "a", "value": 3 })).await;
    site.tick().await;
    assert_eq!(site.handled().copy, [("a".to_owned(), 3)].into());
    assert_has(&site.agreeing("redrive", 0).await.text(), &["1 batch with 1 record"]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unreported_outage_gives_no_record_up() {
    let queue = queue("without-a-retry-limit").await;
    let bucket = bucket("without-a-retry-limit").await;
    tokio::join!(
        Box::pin(outage_needs_no_repair("If your handler adds", &queue.arn)),
        Box::pin(outage_needs_no_repair("If your handler overwrites", &bucket.arn))
    );
}
