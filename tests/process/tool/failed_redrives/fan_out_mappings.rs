//! The failure documents of an event source mapping with enhanced fan-out, which names its consumer and unpacks
//! aggregates.

use leasehold::Aggregate;

use super::*;

/// Without transactions, and with them.
const MODES: [&str; 2] = ["", "lists"];

fn redrive(options: &str) -> String {
    format!("leasehold redrive --include-mapping --yes {options}")
}

fn consumer_of(stream_arn: &str) -> String {
    format!("{stream_arn}/consumer/mapping:1789808973")
}

impl Incident {
    fn consumer(&self) -> String {
        consumer_of(&self.world.kinesis.arn(STREAM))
    }

    /// Puts an aggregate of these payloads, and returns its sequence number.
    async fn put_aggregate(&self, payloads: &[&str]) -> String {
        let add = |aggregate: Aggregate, payload: &&str| aggregate.user("key", payload.to_string());
        let aggregate = payloads.iter().fold(Aggregate::default(), add);
        crate::processes::put(&self.world, &aggregate.seal()).await
    }

    /// A document as the mapping sends it to a queue. Each is given up in a later second, by a request of its own.
    pub(super) fn range_document(
        &self,
        arn: &str,
        [first, last]: [&str; 2],
        records: usize,
    ) -> Value {
        let id = self.storage().documents.len() + 1;
        json!({
            "requestContext": {
                "requestId": format!("request-{id}"),
                "functionArn": "arn:aws:lambda:us-east-1:123456789012:function:worker",
                "condition": "RetryAttemptsExhausted",
            },
            "timestamp": format!("2026-01-01T00:00:{id:02}.000Z"),
            "KinesisBatchInfo": {
                "shardId": SHARD, "startSequenceNumber": first, "endSequenceNumber": last,
                "batchSize": records, "streamArn": arn,
            },
        })
    }

    /// Stores a document as the mapping writes it to a bucket, with user records of the aggregate `7`.
    fn store_part(&self, arn: &str, payloads: &[impl ToString]) {
        let record = |payload: String| {
            json!({ "kinesis": {
                "partitionKey": "key", "sequenceNumber": "7", "data": STANDARD.encode(payload),
            }})
        };
        let records = Vec::from_iter(payloads.iter().map(ToString::to_string).map(record));
        let mut document = self.range_document(arn, ["7", "7"], records.len());
        document["payload"] = json!({ "Records": records }).to_string().into();
        self.store_text(document.to_string());
    }
}

#[tokio::test]
async fn consumers_documents_are_delivered_but_not_another_streams() {
    let incident = Incident::start(1).await;
    let stream = incident.world.kinesis.arn(STREAM);
    let others = [format!("{stream}-2"), stream.replace(":us-east-1:", ":eu-west-1:")];
    for (number, arn) in (1..).zip([&stream].into_iter().chain(&others)) {
        let sequence = crate::processes::put(&incident.world, format!("{number}").as_bytes()).await;
        let document = incident.range_document(&consumer_of(arn), [&sequence, &sequence], 1);
        incident.store_text(document.to_string());
    }

    incident
        .scripted_in_shell(&format!("leasehold redrive {QUEUE} --apply --out-of-order"), 0)
        .await;
    assert!(incident.printed().contains("--include-mapping"), "{}", incident.printed());
    assert_eq!(incident.applied().await, [0; 0]);

    incident.scripted_in_shell(&redrive(&format!("{QUEUE} --apply --out-of-order")), 0).await;
    assert_eq!(incident.applied().await, [1]);
    assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [2, 3]);
}

/// Two aggregates and a plain record, which bisecting has left in two ranges that share the second aggregate.
async fn ranges(tables: &str, payload: &str) -> Incident {
    let incident = Incident::start(1).await.with(TABLES, tables);
    let first = incident.put_aggregate(&["1", payload]).await;
    let shared = incident.put_aggregate(&["3", "4"]).await;
    let last = crate::processes::put(&incident.world, b"5").await;
    for (ends, records) in [([&*first, &*shared], 3), ([&*shared, &*last], 2)] {
        let document = incident.range_document(&incident.consumer(), ends, records);
        incident.store_text(document.to_string());
    }
    incident
}

#[tokio::test]
async fn ranges_are_unpacked_whatever_the_setting_says() {
    for tables in MODES {
        let incident = ranges(tables, "2").await.with("LEASEHOLD_DEAGGREGATE", "false");
        incident.scripted_in_shell(&redrive(&format!("{QUEUE} --apply --out-of-order")), 0).await;
        assert_eq!(incident.applied().await, [1, 2, 3, 4, 5]);
        assert!(incident.storage().documents.is_empty());
    }
}

#[tokio::test]
async fn exported_ranges_stay_unpacked() {
    let incident = ranges("", "2").await;
    incident.scripted_in_shell(&redrive(&format!("{QUEUE} --export saved")), 0).await;
    incident.scripted_in_shell("leasehold redrive --from saved --apply --out-of-order", 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn wrong_user_record_of_a_range_is_kept_alone_and_can_be_edited() {
    for tables in MODES {
        let incident = ranges(tables, "2?").await;
        incident
            .scripted_in_shell(
                &redrive(&format!("{QUEUE} --apply --out-of-order --keep-going --batch-size 1")),
                1,
            )
            .await;
        assert_eq!(incident.applied().await, [1, 3, 4, 5]);
        incident
            .scripted_in_shell(&redrive(&format!("{QUEUE} --edit --apply --out-of-order")), 0)
            .await;
        assert_eq!(incident.applied().await, [1, 3, 4, 5, 2]);
    }
}

#[tokio::test]
async fn user_records_with_one_sequence_number_each_count_once() {
    let numbers = Vec::from_iter(1..=120);
    for options in ["", "--batch-size 7"] {
        let incident = Incident::start(1).await.with(TABLES, "lists");
        incident.store_part(&incident.consumer(), &numbers);
        for _ in 0..2 {
            incident
                .scripted_in_shell(&redrive(&format!("{FILE} --apply --out-of-order {options}")), 0)
                .await;
            assert_eq!(incident.applied().await, numbers, "{options}");
        }
    }
}

#[tokio::test]
async fn redrive_that_failed_within_a_payload_continues_there() {
    let incident = Incident::start(1).await.with(TABLES, "lists");
    incident.store_part(&incident.consumer(), &[1, 2, 3, 4]);
    let failure = || (0, Reply::function_error("ValueError", "not yet"));
    incident.fail_calls(move |numbers| numbers.contains(&3).then(failure));
    let command = redrive(&format!("{FILE} --apply --out-of-order --batch-size 2"));
    incident.scripted_in_shell(&command, 1).await;
    assert_eq!(incident.applied().await, [1, 2]);

    incident.end_faults();
    incident.scripted_in_shell(&command, 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3, 4]);
}

#[tokio::test]
async fn saved_rest_keeps_a_part_that_equals_an_applied_one() {
    let incident = Incident::start(1).await;
    for part in [&["1"][..], &["1", "2?", "3"], &["1"]] {
        incident.store_part(&incident.consumer(), part);
    }
    let error = incident
        .scripted_in_shell(&redrive(&format!("{FILE} --apply --out-of-order --batch-size 1")), 1)
        .await
        .error();
    assert_eq!(incident.applied().await, [1, 1]);
    let correction = advised(&error, "correct it");
    assert!(correction.contains("--edit") && !correction.contains("--yes"), "{correction}");
    incident.scripted_in_shell(&format!("{correction} --yes"), 0).await;
    assert_eq!(incident.applied().await, [1, 1, 2, 3, 1]);
}

#[tokio::test]
async fn equal_parts_of_an_aggregate_all_count() {
    for tables in MODES {
        for part in [&[1, 2][..], &[1]] {
            let incident = Incident::start(1).await.with(TABLES, tables);
            (0..2).for_each(|_| incident.store_part(&incident.consumer(), part));
            incident
                .scripted_in_shell(&redrive(&format!("{FILE} --apply --out-of-order")), 0)
                .await;
            assert_eq!(incident.applied().await, part.repeat(2));
        }
    }
}

#[tokio::test]
async fn document_that_is_stored_twice_counts_once() {
    for tables in MODES {
        let incident = Incident::start(1).await.with(TABLES, tables);
        incident.store_part(&incident.consumer(), &[1, 1]);
        incident.store_text(incident.read("skipped"));
        incident.scripted_in_shell(&redrive(&format!("{FILE} --apply --out-of-order")), 0).await;
        assert_eq!(incident.applied().await, [1, 1]);
    }
}

#[tokio::test]
async fn parts_of_an_aggregate_go_in_the_order_in_which_they_were_given_up() {
    let incident = Incident::start(1).await;
    // As text, the id 10 sorts before 2.
    (1..=11).for_each(|number| incident.store_part(&incident.consumer(), &[number]));
    incident.scripted_in_shell(&redrive(&format!("{QUEUE} --apply --out-of-order")), 0).await;
    assert_eq!(incident.applied().await, Vec::from_iter(1..=11));
}

#[tokio::test]
async fn kept_records_of_equal_parts_stay_apart() {
    for tables in MODES {
        let incident = Incident::start(1).await.with(TABLES, tables);
        (0..2).for_each(|_| incident.store_part(&incident.consumer(), &["1", "2?", "3"]));
        incident
            .scripted_in_shell(
                &redrive(&format!("{QUEUE} --apply --out-of-order --keep-going --batch-size 1")),
                1,
            )
            .await;
        assert_eq!(incident.applied().await, [1, 3, 1, 3]);
        incident
            .scripted_in_shell(&redrive(&format!("{QUEUE} --edit --apply --out-of-order")), 0)
            .await;
        assert_eq!(incident.applied().await, [1, 3, 1, 3, 2, 2]);
    }
}

#[tokio::test]
async fn kept_records_are_shown_and_delivered_in_the_order_of_their_parts() {
    let incident = Incident::start(1).await;
    incident.store_part(&incident.consumer(), &["1", "2?"]);
    incident.store_part(&incident.consumer(), &["3?", "4"]);
    incident
        .scripted_in_shell(
            &redrive(&format!("{QUEUE} --apply --out-of-order --keep-going --batch-size 1")),
            1,
        )
        .await;

    let incident = incident.editing_with("s/^1: 2?/1: 2/; s/^2: 3?/2: 3/");
    incident
        .scripted_in_shell(&redrive(&format!("{QUEUE} --edit --apply --out-of-order")), 0)
        .await;
    assert_eq!(incident.applied().await, [1, 4, 2, 3]);
}

#[tokio::test]
async fn edit_of_one_part_leaves_an_equal_one_alone() {
    for (script, expected) in [("/^2: /d", &[1, 1, 2][..]), ("s/^4: 2/4: 9/", &[1, 2, 1, 9])] {
        let incident = Incident::start(1).await.editing_with(script);
        (0..2).for_each(|_| incident.store_part(&incident.consumer(), &[1, 2]));
        incident
            .scripted_in_shell(&redrive(&format!("{FILE} --edit --apply --out-of-order")), 0)
            .await;
        assert_eq!(incident.applied().await, expected, "{}", incident.printed());
    }
}

#[tokio::test]
async fn polling_mappings_payloads_are_still_copies_of_each_other() {
    let incident = Incident::start(1).await;
    (0..2).for_each(|_| incident.store_part(&incident.world.kinesis.arn(STREAM), &[1]));
    incident.scripted_in_shell(&redrive(&format!("{FILE} --apply --out-of-order")), 0).await;
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn polling_mappings_ranges_stay_packed() {
    let incident = Incident::start(1).await;
    let sequence = incident.put_aggregate(&["1", "2"]).await;
    let stream = incident.world.kinesis.arn(STREAM);
    incident.store_text(incident.range_document(&stream, [&sequence, &sequence], 1).to_string());
    incident.scripted_in_shell(&redrive(&format!("{QUEUE} --apply --out-of-order")), 1).await;
    assert_eq!(incident.applied().await, [0; 0]);

    incident
        .scripted_in_shell(&redrive(&format!("{QUEUE} --apply --out-of-order --deaggregate")), 0)
        .await;
    assert_eq!(incident.applied().await, [1, 2]);
}
