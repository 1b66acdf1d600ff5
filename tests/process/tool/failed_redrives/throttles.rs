//! A handler that is throttled partway through its batch (§what-is-an-attempt).

use super::limits::{BACKLOG, BlockedShard, Source};
use super::*;
use crate::processes::{final_output, secs};

const REPEATS: &str = "a retry repeats the whole batch";
const RETRYING: &str = "retrying each throttled record";

/// A dependency that accepts so many requests at once, and has recovered by the next call.
fn accepting(requests: usize) -> Fault {
    Box::new(move |numbers| {
        (numbers.len() > requests)
            .then(|| (requests, Reply::function_error("LeaseholdThrottled", "429")))
    })
}

/// The notes of `inspect`, and the refusal of `skip`.
async fn advice_for(shard: &BlockedShard) -> [String; 2] {
    let BlockedShard { incident, id, .. } = shard;
    let notes = incident.scripted(&format!("inspect {id}"), 0).await.stderr;
    [notes, incident.scripted_in_shell(&format!("leasehold skip {id}"), 5).await.error()]
}

#[tokio::test]
async fn throttled_shard_catches_up_with_the_advised_batch_size() {
    let play = async |source, setting| {
        let shard = BlockedShard::with_fault(source, &[setting], accepting(3)).await;
        let [notes, refusal] = advice_for(&shard).await;
        let advice = &notes[notes.find(REPEATS).expect(&notes)..];
        let advice = advice.lines().next().unwrap();
        assert!(refusal.contains(advice), "{refusal}");
        assert!(!shard.incident.applied().await.contains(&4));

        assert!(!advice.contains(|c: char| c.is_ascii_digit()), "{advice}");
        assert!(advice.ends_with("Otherwise raise the dependency's limit"), "{advice}");
        let incident = shard.incident.with("LEASEHOLD_BATCH_SIZE", "3");
        let reader = incident.reader_of_whole_batches().await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        wait::until("the last record", async || incident.applied().await.contains(&8)).await;
        final_output(&reader).await;
        let mut applied = incident.applied().await;
        applied.sort_unstable();
        applied.dedup();
        assert_eq!(applied, BACKLOG);
    };
    tokio::join!(
        Box::pin(play(Source::Kinesis, ("LEASEHOLD_PARALLELIZATION_FACTOR", "10"))),
        Box::pin(play(Source::Table, ("LEASEHOLD_ERROR_DETAIL", "type")))
    );
}

#[tokio::test]
async fn smaller_batch_is_not_advised_for_lambdas_throttle_or_one_record() {
    let play = async |setting, fault| {
        let shard = BlockedShard::with_fault(Source::Kinesis, &[setting], fault).await;
        let [notes, refusal] = advice_for(&shard).await;
        assert!(refusal.contains("raise its concurrency"), "{refusal}");
        assert!(!notes.contains(REPEATS) && !refusal.contains(REPEATS), "{notes}{refusal}");
    };
    let by_lambda: Fault = Box::new(|_| Some((0, Reply::throttled())));
    tokio::join!(
        Box::pin(play(("LEASEHOLD_ERROR_DETAIL", "type"), by_lambda)),
        Box::pin(play(("LEASEHOLD_BATCH_SIZE", "1"), accepting(0)))
    );
}

#[tokio::test]
async fn lambdas_throttle_gets_neither_a_smaller_batch_nor_a_minute() {
    let play = async |numbers: &[u64]| {
        let incident = Incident::start(1).await;
        incident.store(&incident.batch(0, numbers, &[]));
        incident.fail_calls(|_| Some((0, Reply::throttled())));
        let command = format!("leasehold redrive {QUEUE} --apply --out-of-order");
        let error = incident.scripted_in_shell(&command, 1).await.error();
        assert_eq!(advised(&error, ""), command);
        let printed = incident.printed();
        assert!(!printed.contains(REPEATS) && !printed.contains(RETRYING), "{printed}");
    };
    tokio::join!(Box::pin(play(&BACKLOG)), Box::pin(play(&[1])));
}

/// `src/cli/operator/tests/unpark/throttles.rs` tests the whole minute, in virtual time.
#[tokio::test]
async fn retries_of_single_records_are_announced_once() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    incident.store(&incident.batch(0, &[2], &[]));
    let mut calls = 0;
    incident.fail_calls(move |numbers| {
        calls += 1;
        if calls % 2 == 1 { accepting(0)(numbers) } else { None }
    });
    incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 0).await;
    assert_eq!(incident.printed().matches(RETRYING).count(), 1, "{}", incident.printed());
    assert_eq!(incident.applied().await, [1, 2]);
}

#[tokio::test]
async fn throttled_redrive_finishes_with_its_first_help() {
    let play = async |from, options| {
        let incident = Incident::start(1).await;
        let numbers = Vec::from_iter(1..=160);
        incident.store(&incident.batch(0, &numbers, &[]));
        incident.fail_calls(accepting(34));
        let error = incident
            .scripted_in_shell(&format!("leasehold redrive {from} {options}"), 1)
            .await
            .error();
        println!("{error}");
        assert!(error.contains(REPEATS), "{error}");

        let repeated = incident.applied().await.len();
        let command = advised(&error, "");
        assert!(command.ends_with("--batch-size 10"), "{error}");
        assert!(error.contains("a size of 1 if the limit is per minute"), "{error}");
        incident.scripted_in_shell(command, 0).await;
        assert_eq!(incident.applied().await[repeated..], numbers);
    };
    tokio::join!(
        Box::pin(play(QUEUE, "--apply --out-of-order")),
        Box::pin(play(BUCKET, "--apply --out-of-order --batch-size 100")),
        Box::pin(play(FILE, "--apply --out-of-order --keep-going"))
    );
}
