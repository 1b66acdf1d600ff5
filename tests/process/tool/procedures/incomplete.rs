//! A redrive that cannot see or show all records does not succeed, and its advice completes the repair.

use leasehold::Aggregate;
use serde_json::json;

use super::parked::{assert_has, parking_in};
use super::site::Site;
use crate::moto_destinations::{bucket, queue};
use crate::processes::put;

/// So many `keys` are given up in batches of this `size`, and then deleted.
async fn overtaken_records_are_dropped_in_rounds(arn: &str, keys: u32, size: u32, rounds: usize) {
    let mut site = Site::start().await;
    site.go_to_production(arn);
    site.set("LEASEHOLD_BATCH_SIZE", size);
    site.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
    site.set("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", false);
    site.reject(|change| change["value"] == 1);
    for value in [json!(1), json!(null)] {
        for key in 0..keys {
            site.write(json!({ "key": key.to_string(), "value": value })).await;
        }
        site.tick().await;
    }
    site.reject(|_| false);

    site.edit_with("/^[0-9]/d");
    for _ in 1..rounds {
        let error = site.agreeing("redrive --edit --apply --out-of-order", 1).await.stderr;
        assert_has(&error, &["which the editor did not show", "repeat this command"]);
    }
    site.agreeing("redrive --edit --apply --out-of-order", 0).await;
    assert!(site.handled().copy.is_empty(), "{:?}", site.handled().copy);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn drop_ends_the_redrive_where_the_editor_ended() {
    let queue = queue("overtaken-keys.fifo").await;
    let bucket = bucket("overtaken-keys").await;
    tokio::join!(
        Box::pin(overtaken_records_are_dropped_in_rounds(&queue.arn, 25, 1, 3)),
        Box::pin(overtaken_records_are_dropped_in_rounds(&bucket.arn, 130, 7, 2))
    );
    assert!(queue.bodies().await.is_empty() && bucket.objects().await.is_empty());
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unpark_refuses_a_dead_letter_queue_before_it_receives() {
    let dead = queue("dead-letters.fifo").await;
    let queue = queue("with-policy.fifo").await;
    let policy = json!({ "deadLetterTargetArn": dead.arn, "maxReceiveCount": 1 });
    queue.set_redrive_policy(&policy.to_string()).await;
    let mut site = parking_in(&queue.arn).await;
    site.set("LEASEHOLD_BATCH_SIZE", 1);
    for value in 0..14 {
        site.write(json!({ "key": "a", "value": value, "bad": value == 0 })).await;
    }
    site.tick().await;
    site.edit_with("s/true/false/");
    site.agreeing("redrive", 0).await;
    for line in ["redrive --unpark", "redrive --unpark --edit --apply"] {
        assert_has(
            &site.agreeing(line, 5).await.stderr,
            &["RedrivePolicy", "remove the policy", "dead letters"],
        );
    }
    assert!(dead.bodies().await.is_empty());

    // This receive is one too many.
    site.agreeing("redrive", 0).await;
    queue.set_redrive_policy("").await;
    assert_has(
        &site.agreeing(&format!("redrive --from {} --edit --apply", dead.arn), 0).await.stderr,
        &["10 records applied"],
    );
    site.agreeing("redrive --unpark --apply", 0).await;
    site.assert_right();
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn edit_of_a_record_that_is_gone_fails_and_keeps_the_text() {
    let mut site = parking_in(&bucket("taken-meanwhile").await.arn).await;
    site.edit_with("");
    let tool = crate::command_line::for_shell(env!("CARGO_BIN_EXE_leasehold"));
    site.set(
        "VISUAL",
        format!("{tool} redrive --apply --handler jsonl:taken && sed -i.old s/true/false/"),
    );
    for line in ["redrive --edit --apply", "redrive --edit --apply --unpark"] {
        site.write(json!({ "key": "a", "value": 1, "bad": true })).await;
        site.tick().await;
        let error = site.agreeing(line, 1).await.stderr;
        assert_has(&error, &["matched no record"]);
        assert_has(
            &std::fs::read_to_string(error.rsplit('"').nth(1).unwrap()).unwrap(),
            &["false"],
        );
        assert_has(&site.agreeing("parked", 0).await.stderr, &["1 key"]);
    }
}

/// The wrong user record comes first and holds the other back, so unpacking delivers nothing.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn advice_makes_a_whole_aggregate_editable() {
    let bucket = bucket("whole-aggregate").await;
    let mut site = parking_in(&bucket.arn).await;
    site.set("LEASEHOLD_DEAGGREGATE", false);
    site.write(json!({ "key": "key", "value": 1, "bad": true })).await;
    site.tick().await;
    site.edit_with("s/true/false/");
    site.agreeing("redrive --edit --apply", 0).await;
    let change = |value| json!({ "key": "key", "value": value, "bad": value == 2 }).to_string();
    put(&site.world, &Aggregate::default().user("key", change(2)).user("key", change(3)).seal())
        .await;
    site.tick().await;

    let unpack = "--apply --deaggregate --keep-going";
    assert_has(&site.agreeing("redrive --edit --apply --unpark", 5).await.stderr, &[unpack]);
    site.agreeing(&format!("redrive {unpack}"), 1).await;
    site.agreeing("redrive --edit --apply --unpark", 0).await;
    assert_eq!((site.handled().copy["key"], site.handled().totals["key"]), (3, 3));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn mappings_prefix_in_a_bucket_is_named() {
    let site = parking_in(&bucket("of-a-mapping").await.arn).await;
    let warning = site.agreeing("redrive --include-mapping", 0).await.stderr;
    assert_has(
        &warning,
        &["s3://of-a-mapping/aws/lambda/UUID/", "--from mapping.jsonl --include-mapping"],
    );
}
