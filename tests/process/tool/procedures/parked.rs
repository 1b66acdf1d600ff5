//! The repair of parked keys, as the operator types and sees it. Races, transactions and a table's stream are tested in
//! `src/cli/operator/tests/unpark`.

use serde_json::{Value, json};

use super::page::Section;
use super::site::Site;
use crate::moto_destinations::{bucket, queue};
use crate::processes::TABLE;

const UNPARK: &str = "redrive --apply --unpark";

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:#?} are not all in:\n{text}");
}

pub(super) async fn parking_in(arn: &str) -> Site {
    let mut site = Site::start().await;
    site.go_to_production(arn);
    site.set("LEASEHOLD_PARK_FAILING_KEYS", true);
    site
}

/// The keys `a` and `b` are parked, and the handler is mended.
async fn after_a_bad_release(arn: &str) -> Site {
    let mut site = parking_in(arn).await;
    super::redrives::give_up_old_values(&mut site).await;
    site
}

async fn assert_repaired(site: &mut Site) {
    site.write(json!({ "key": "a", "value": 1_000 })).await;
    site.tick().await;
    site.assert_right();
}

async fn wrong_record_is_corrected(arn: &str, healthy: u32, batch_size: u32) {
    let mut site = parking_in(arn).await;
    site.set("LEASEHOLD_BATCH_SIZE", batch_size);
    for value in 0..=healthy {
        site.write(json!({ "key": "a", "value": value, "bad": value == 0 })).await;
    }
    site.tick().await;

    site.edit_with("s/:0/:77/");
    let error = site.agreeing(&format!("{UNPARK} --edit"), 1).await.stderr;
    assert_has(&error, &["no key was released", "`leasehold redrive --edit --apply --unpark`"]);
    assert!(!error.contains("--from") && !error.contains("Pausing"), "{error}");
    let typed = error.rsplit('"').nth(1).unwrap();
    assert_has(&std::fs::read_to_string(typed).unwrap(), &[":77"]);

    site.edit_with("s/true/false/");
    let notices = site.agreeing(&format!("{UNPARK} --edit"), 0).await.stderr;
    let applied = format!("{} records applied", healthy + 1);
    assert_has(
        &notices,
        &[&applied, "delivered unchanged", "Released 1 parked key.\nResumed orders"],
    );
    assert_repaired(&mut site).await;
}

async fn operators_pause_stays() {
    let mut site = after_a_bad_release(&bucket("rolled-back").await.arn).await;
    site.agreeing("pause", 0).await;
    let plan = site.agreeing("redrive --unpark", 0).await.stdout;
    assert_has(&plan, &["add --apply", "release all parked keys"]);
    let notices = site.agreeing(UNPARK, 0).await.stderr;
    assert!(notices.ends_with("orders stays PAUSED until `leasehold resume`.\n"), "{notices}");
    assert_eq!(site.agreeing("resume", 0).await.stderr, "");
    assert_repaired(&mut site).await;
}

async fn redrive_and_resume_name_the_command() {
    let mut site = after_a_bad_release(&bucket("still-parked").await.arn).await;
    for line in ["status", "redrive"] {
        let out = site.agreeing(line, 0).await.stdout;
        assert!(
            out.contains(&format!("run `leasehold {UNPARK}`")) && !out.contains("add --apply"),
            "{out}"
        );
    }
    site.agreeing("pause", 0).await;
    for line in ["parked", "redrive --apply", "resume"] {
        let command = format!("run `leasehold {UNPARK}`");
        assert_has(
            &site.agreeing(line, 0).await.stderr,
            &["2 keys of orders are still parked", &command],
        );
    }
    let json = site.agreeing(&format!("{UNPARK} --json"), 0).await.stdout;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["released_keys"], 2);
    assert_repaired(&mut site).await;
}

async fn ctrl_c_ends_the_pause_and_a_kill_leaves_it_named() {
    let mut site = after_a_bad_release(&bucket("signalled").await.arn).await;
    let error = site.signal_during_pause(UNPARK, "INT").await;
    assert_has(&error, &["no key was released", "pause has ended"]);
    assert!(!site.agreeing("status", 0).await.stdout.contains("PAUSED"));

    site.signal_during_pause(UNPARK, "KILL").await;
    assert_has(&site.agreeing("status", 0).await.stdout, &["PAUSED by redrive --unpark"]);
    assert_has(
        &site.agreeing(UNPARK, 0).await.stderr,
        &["Ended the pause", "Released 2 parked keys"],
    );
    assert_repaired(&mut site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn one_command_repairs_parked_keys() {
    let queue = queue("wrong-record.fifo").await;
    let bucket = bucket("wrong-record").await;
    tokio::join!(
        Box::pin(wrong_record_is_corrected(&queue.arn, 29, 1)),
        Box::pin(wrong_record_is_corrected(&bucket.arn, 120, 100)),
        Box::pin(operators_pause_stays()),
        Box::pin(redrive_and_resume_name_the_command()),
        Box::pin(ctrl_c_ends_the_pause_and_a_kill_leaves_it_named())
    );
    assert!(queue.bodies().await.is_empty() && bucket.objects().await.is_empty());
}

async fn keep_going_does_not_reorder_a_fifo_queue() {
    let mut site = parking_in(&queue("kept-in-place.fifo").await.arn).await;
    site.set("LEASEHOLD_BATCH_SIZE", 1);
    site.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
    site.reject(|change| change["value"] == 1);
    for value in [json!(1), json!(null)] {
        for key in 0..30 {
            site.write(json!({ "key": key.to_string(), "value": value })).await;
            site.write(json!({ "key": "healthy", "value": 2 })).await;
        }
    }
    site.tick().await;
    let error = site.agreeing("redrive --apply --keep-going", 1).await.stderr;
    assert_has(&error, &["--keep-going has no effect", "30 keys of orders are still parked"]);
    site.reject(|_| false);
    site.agreeing("redrive --apply", 0).await;
    site.assert_right();
}

async fn standard_queue_is_edited_and_moved() {
    let queue = queue("edited").await;
    let mut site = parking_in(&queue.arn).await;
    site.write(json!({ "key": "a", "value": 1, "bad": true })).await;
    site.tick().await;
    site.edit_with("s/true/false/");
    assert_has(
        &site.agreeing("redrive --edit --apply --keep-going", 2).await.stderr,
        &["its original"],
    );
    let notices = site.agreeing("redrive --edit --apply", 0).await.stderr;
    assert_has(&notices, &["1 record applied", "`leasehold parked --release KEY` for each key"]);
    assert!(queue.bodies().await.is_empty());
    site.assert_right();

    site.write(json!({ "key": "a", "value": 2 })).await;
    site.tick().await;
    let notices = site.agreeing("redrive --apply --handler jsonl:old", 0).await.stderr;
    assert_has(&notices, &[r#"1 record moved to "old", unhandled"#]);
}

/// A script follows each refusal, and needs no `--yes`.
async fn key_is_released_only_after_its_redrive(arn: String) {
    let mut site = after_a_bad_release(&arn).await;
    let release = "parked --release a";
    assert_has(&site.scripted(release, 5).await.stderr, &["OVERTAKE", "`leasehold pause --wait`"]);
    site.scripted("pause --wait", 0).await;
    assert_has(&site.scripted(release, 5).await.stderr, &["wait in", "redrive first"]);
    for line in ["redrive --apply", release, "parked --release b", "resume"] {
        site.scripted(line, 0).await;
    }
    assert_repaired(&mut site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn release_waits_for_the_pause_and_the_redrive() {
    tokio::join!(
        Box::pin(key_is_released_only_after_its_redrive(queue("released").await.arn)),
        Box::pin(key_is_released_only_after_its_redrive(queue("released.fifo").await.arn))
    );
}

/// As after a restore of the lease table under a new name.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unpark_waits_for_the_batches_of_the_old_table() {
    let mut site = after_a_bad_release(&bucket("renamed-table").await.arn).await;
    let dynamo = &site.world.dynamo;
    dynamo.create_lease_table("renamed").await;
    dynamo.put_items("renamed", &dynamo.items(TABLE).await).await;
    site.set("LEASEHOLD_TABLE", "renamed");
    site.write(json!({ "key": "a", "value": 3 })).await;
    site.tick().await;

    let error = site.agreeing(&format!("--table renamed {UNPARK} --yes"), 5).await.stderr;
    assert!(site.handled().totals.is_empty());
    let help = error.lines().find(|line| line.contains("older table")).expect(&error);
    let advised = help.split('`').nth(1).unwrap();
    assert_has(advised, &[&format!("redrive --table {TABLE} --apply")]);
    // The tool asks whether this reader has replaced the one with the old table.
    let redrive = site.agreeing(advised.trim_start_matches("leasehold "), 0).await;
    assert_eq!(redrive.questions, ["Redrive anyway?"]);
    site.scripted(UNPARK, 0).await;
    assert_repaired(&mut site).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn commands_without_unpark_keep_the_order_or_warn() {
    tokio::join!(keep_going_does_not_reorder_a_fifo_queue(), standard_queue_is_edited_and_moved());
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn bulk_write_accepts_parked_records_one_at_a_time() {
    let mut site = after_a_bad_release(&bucket("bulk-write").await.arn).await;
    site.write_old_values().await;
    site.write_new_values().await;
    site.tick().await;
    site.refuse_repeated_keys();
    assert_has(&site.agreeing(UNPARK, 1).await.stderr, &["a repeated key", "no key was released"]);

    Section::of("repairs", "Parked keys").assert_says("add `--batch-size 1`");
    site.agreeing(&format!("{UNPARK} --batch-size 1"), 0).await;
    assert_repaired(&mut site).await;
}

#[tokio::test]
async fn unpark_refuses_what_could_leave_a_record() {
    let mut site = Site::start().await;
    let dynamo = site.world.dynamo.url();
    site.set("AWS_ENDPOINT_URL", dynamo);
    assert_has(
        &site.agreeing(&format!("{UNPARK} --from -"), 2).await.stderr,
        &["LEASEHOLD_ON_FAILURE"],
    );
    let bucket = "arn:aws:s3:::failed";
    let refusals = [
        (bucket, "--from -", "leave --from out"),
        (bucket, "--from arn:aws:s3:::other", "leave --from out"),
        (bucket, "--keep-going", "--keep-going"),
        (bucket, "--shard 0", "--shard"),
        (bucket, "--skip 1", "--skip"),
        (bucket, "--handler jsonl:moved", "only moves them"),
        ("arn:aws:sqs:us-east-1:123456789012:failed", "--yes", "no key is parked"),
        ("arn:aws:sns:us-east-1:123456789012:failed.fifo", "--yes", "--from QUEUE"),
    ];
    for (destination, options, part) in refusals {
        site.set("LEASEHOLD_ON_FAILURE", destination);
        assert_has(
            &site.agreeing(&format!("{UNPARK} {options}"), 2).await.stderr,
            &["--unpark", part],
        );
    }
}
