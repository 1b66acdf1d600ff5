//! Batches that need more time or memory than one call has.

use leasehold_testkit::function::Function;
use leasehold_testkit::streams::{Options, Streams, StreamsServer};

use super::*;
use crate::processes::{WHOLE_BATCHES, final_output, lost_leases, secs};

pub(super) const BACKLOG: [u64; 8] = [1, 2, 3, 4, 5, 6, 7, 8];

#[derive(Clone, Copy)]
pub(super) enum Source {
    Kinesis,
    Table,
}

/// A shard that is blocked by the whole [`BACKLOG`].
pub(super) struct BlockedShard {
    pub(super) incident: Incident,
    pub(super) id: String,
    pub(super) _server: StreamsServer,
}

impl BlockedShard {
    /// The handler fails with `error_type` on more records than its `capacity`.
    async fn start(source: Source, error_type: &'static str, capacity: usize) -> Self {
        let fault = move |numbers: &[u64]| {
            (numbers.len() > capacity)
                .then(|| (0, Reply::function_error(error_type, "RequestId: 1")))
        };
        Self::with_fault(source, &[], Box::new(fault)).await
    }

    pub(super) async fn with_fault(
        source: Source,
        settings: &[(&str, &str)],
        fault: Fault,
    ) -> Self {
        let streams = Streams::new(Options::default());
        let server = streams.serve().await;
        let mut incident = Incident::start(1)
            .await
            .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", &server.url())
            .with("LEASEHOLD_START_AT", "trim_horizon")
            .with("LEASEHOLD_BATCH_SIZE", "8");
        incident.unset("LEASEHOLD_ON_FAILURE");
        for (name, value) in settings {
            incident = incident.with(name, value);
        }
        incident.fail_calls(fault);
        let (stream, id) = match source {
            Source::Kinesis => {
                for number in BACKLOG {
                    crate::processes::put(&incident.world, number.to_string().as_bytes()).await;
                }
                (STREAM, SHARD.to_owned())
            }
            Source::Table => {
                let table = streams.enable("orders", 1);
                for number in BACKLOG {
                    table.put(json!({ "id": { "S": number.to_string() } }));
                }
                incident = incident.with("LEASEHOLD_STREAMS", &table.stream_arn());
                ("orders@dynamodb", table.open_shards().remove(0))
            }
        };

        let reader = incident.reader_of_whole_batches().await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        let is_blocked = async || {
            let row = incident.world.dynamo.row(TABLE, &format!("{stream}:{id}")).await;
            row.is_some_and(|row| row.contains_key("blocked"))
        };
        wait::until("a blocked shard", is_blocked).await;
        final_output(&reader).await;
        Self { incident, id, _server: server }
    }
}

impl Incident {
    pub(super) async fn reader_of_whole_batches(&self) -> Function {
        self.reader(&[WHOLE_BATCHES]).await
    }
}

#[tokio::test]
async fn blocked_shard_catches_up_with_the_advised_batch_size() {
    let play = async |source, error_type| {
        let BlockedShard { incident, id, _server } =
            BlockedShard::start(source, error_type, 4).await;
        let notes = incident.scripted(&format!("inspect {id}"), 0).await.stderr;
        println!("{notes}");
        assert!(notes.contains("a dependency hangs") && notes.contains("TargetTimeoutMs"));

        let size = notes.split(' ').find_map(|word| word.strip_prefix("BatchSize=")).unwrap();
        let size = size.trim_end_matches('`');
        let incident = incident.with("LEASEHOLD_BATCH_SIZE", size);
        let reader = incident.reader_of_whole_batches().await;
        let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
        wait::until("the last record", async || incident.applied().await.contains(&8)).await;
        let log = final_output(&reader).await;
        let mut applied = incident.applied().await;
        if lost_leases(&log) > 0 {
            applied.sort_unstable();
            applied.dedup();
        }
        assert_eq!(applied, BACKLOG);
    };
    tokio::join!(
        Box::pin(play(Source::Kinesis, "Sandbox.Timedout")),
        Box::pin(play(Source::Table, "Runtime.OutOfMemory"))
    );
}

#[tokio::test]
async fn bisected_part_does_not_set_the_advised_batch_size() {
    let BlockedShard { incident, id, _server } =
        BlockedShard::start(Source::Kinesis, "Sandbox.Timedout", 0).await;
    let incident = incident
        .with("LEASEHOLD_BATCH_SIZE", "128")
        .with("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true");
    let notes = incident.scripted(&format!("inspect {id}"), 0).await.stderr;
    assert!(notes.contains("BatchSize=64`") && notes.contains("restore BatchSize"), "{notes}");
}

#[tokio::test]
async fn first_help_halves_the_batch_until_the_redrive_finishes() {
    let play = async |source, error_type| {
        let BlockedShard { incident, id, _server } =
            BlockedShard::start(source, error_type, 2).await;
        incident.scripted_in_shell(&format!("leasehold skip {id} --output skipped"), 0).await;
        // Half of this size would fail in the same way.
        let mut command =
            format!("leasehold redrive {FILE} --apply --out-of-order --batch-size 100");
        for size in [4, 2] {
            let error = incident.scripted_in_shell(&command, 1).await.error();
            println!("{error}");
            command = advised(&error, "").to_owned();
            assert_eq!(
                command,
                format!("leasehold redrive {FILE} --apply --out-of-order --batch-size {size}")
            );
        }
        incident.scripted_in_shell(&command, 0).await;
        assert_eq!(incident.applied().await, BACKLOG);
    };
    tokio::join!(
        Box::pin(play(Source::Kinesis, "Runtime.OutOfMemory")),
        Box::pin(play(Source::Table, "Sandbox.Timedout"))
    );
}

/// This idles for the 30 s that the tool allows a function beyond its timeout.
#[tokio::test]
async fn wait_for_a_function_that_runs_out_names_its_setting() {
    let incident = Incident::start(1).await.with("LEASEHOLD_TARGET_TIMEOUT_MS", "1000");
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.fail_calls(|numbers| {
        (numbers.len() > 1).then(|| (0, Reply::ok(json!(null)).after(secs(900))))
    });
    let error =
        incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 1).await.error();
    println!("{error}");
    assert_eq!(
        advised(&error, "raise LEASEHOLD_TARGET_TIMEOUT_MS"),
        "leasehold redrive --apply --out-of-order"
    );
    incident.scripted_in_shell(advised(&error, "too much time"), 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
}

#[tokio::test]
async fn killed_program_finishes_with_a_longer_wait() {
    let incident =
        Incident::start(1).await.with("LEASEHOLD_TARGET_TIMEOUT_MS", "1000").with("DELAY", "900");
    incident.store(&incident.batch(0, &[1], &[]));
    let error = incident
        .scripted_in_shell(
            "leasehold redrive --apply --out-of-order --yes -- sh -c 'sleep $DELAY; cat'",
            1,
        )
        .await
        .error();

    // The first delay was longer only so that no stall of the tool could let the program finish.
    let incident = incident.with("LEASEHOLD_TARGET_TIMEOUT_MS", "600000").with("DELAY", "2");
    incident.scripted_in_shell(advised(&error, "raise LEASEHOLD_TARGET_TIMEOUT_MS"), 0).await;
    assert!(incident.storage().documents.is_empty());
}

#[tokio::test]
async fn advised_repair_of_parked_keys_keeps_the_batch_size() {
    let incident =
        Incident::start(1).await.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.fail_calls(|numbers| {
        (numbers.len() > 1).then(|| (0, Reply::function_error("MemoryError", "")))
    });
    let refusal = incident
        .scripted_in_shell("leasehold redrive --apply --unpark --batch-size 1", 2)
        .await
        .error();
    let redrive = refusal.split('`').find(|part| part.starts_with("leasehold redrive"));
    let refusal = incident.scripted_in_shell(redrive.unwrap(), 5).await.error();
    incident.scripted_in_shell(advised(&refusal, "only counts or appends"), 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
}
