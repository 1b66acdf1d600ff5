//! Two stacks read one stream without a namespace, and share a destination (§redrive-own-records).

use futures_util::future::join_all;
use leasehold_testkit::function::Function;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::streams::{Options, Streams, StreamsServer};
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::*;
use crate::moto_destinations::{bucket, queue, topic};
use crate::processes::{LONG_MARGIN, WHOLE_BATCHES, binary, final_output, lost_leases, secs};

const OTHER: &str = "other-leases";

/// Each has given up the stream's two records in one batch. The handler keeps failing on the second.
struct Stacks {
    world: World,
    ours: Tool,
    other: Tool,
    records: Vec<String>,
    /// How many further copies of its document the other reader may have sent.
    other_resends: usize,
    _servers: (Target, StreamsServer),
}

impl Stacks {
    async fn start(destination: &str, is_table: bool) -> Self {
        let world = world(1).await;
        world.dynamo.create_lease_table(OTHER).await;
        let service = Streams::new(Options::default());
        let server = service.serve().await;
        let table = service.enable("orders", 1);
        let (stream, records) = match is_table {
            true => (
                table.stream_arn(),
                ["a", "b"].map(|id| table.put(json!({ "id": { "S": id } }))).into(),
            ),
            false => (STREAM.to_owned(), put(&world, 2).await),
        };
        let wrong = records[1].clone();
        let target = Target::start(move |event: Value| match event.to_string().contains(&wrong) {
            true => Reply::function_error("ValueError", "wrong"),
            false => Reply::ok(json!(null)),
        })
        .await;
        let [ours, other] = [TABLE, OTHER].map(|leases| {
            Tool(world.env(&stream, leases))
                .with("AWS_ENDPOINT_URL", Moto::shared().url())
                .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
                .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
                .with("LEASEHOLD_HANDLER", format!("lambda:handler-of-{leases}"))
                .with("LEASEHOLD_START_AT", "trim_horizon")
                .with("LEASEHOLD_ON_FAILURE", destination)
                .with(BUCKET_OWNER, ACCOUNT)
                .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0)
                .with("LEASEHOLD_STOP_WHEN_CAUGHT_UP", true)
        });
        let run = async |tool: &Tool| {
            let reader =
                Function::builder(binary()).envs(tool.0.clone()).envs([LONG_MARGIN, WHOLE_BATCHES]);
            let reader = reader.spawn().await;
            reader.invoke(Invocation::default().within(secs(900))).await.unwrap();
            reported_resends(&final_output(&reader).await)
        };
        let (_, other_resends) = tokio::join!(run(&ours), run(&other));
        Self { world, ours, other, records, other_resends, _servers: (target, server) }
    }
}

/// On a stalled machine, a reader sends its document again after each lost lease, and each write that has timed out.
fn reported_resends(log: &str) -> usize {
    lost_leases(log) + log.matches("give_up_failed").count()
}

async fn each_takes_its_own(destination: String, is_table: bool) {
    let Stacks { ours, other, records, other_resends, .. } =
        &Stacks::start(&destination, is_table).await;
    let [json, notices] = ours.run("redrive --apply --out-of-order --keep-going --json", 1).await;
    let report: Value = serde_json::from_str(&json).unwrap();
    let left = report["left_of_tables"][OTHER].as_u64().unwrap_or(0) as usize;
    assert!((1..=1 + other_resends).contains(&left), "{other_resends} resends: {report:#}");
    assert_eq!(
        (&report["delivered"], &report["left_of_tables"]),
        (&json!(1), &json!({ OTHER: left }))
    );
    let batches = if left == 1 { "batch" } else { "batches" };
    assert!(notices.contains(&format!("{left} {batches} of the lease table")), "{notices}");
    assert!(notices.contains("--table other-leases"), "{notices}");

    // The remainder has kept its name.
    assert_eq!(sequences(&other.exported("").await), *records);
    assert_eq!(sequences(&ours.exported("").await), records[1..]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn each_stack_redrives_only_its_own_records() {
    let mut cases = Vec::new();
    for is_table in [false, true] {
        let name = format!("two-stacks-{is_table}");
        for arn in [
            bucket(&name).await.arn,
            queue(&name).await.arn,
            queue(&format!("{name}.fifo")).await.arn,
        ] {
            cases.push(each_takes_its_own(arn, is_table));
        }
    }
    join_all(cases).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn shared_fifo_queue_releases_no_key_and_lets_no_child_overtake() {
    let queue = queue("two-stacks-parked.fifo").await;
    let Stacks { world, ours, other, .. } = &Stacks::start(&queue.arn, false).await;
    let [_, error] = ours.run("redrive --apply --unpark --out-of-order --yes -- true", 1).await;
    assert!(error.contains("can hide") && error.contains("no key was released"), "{error}");

    ours.clone()
        .with("LEASEHOLD_PARK_FAILING_KEYS", true)
        .run("redrive --apply --out-of-order --yes -- true", 1)
        .await;

    // This shard is not listed, so it may be a child.
    redrive::given_up(world, &queue.arn, &[redrive::failed(world, 1, &[7])]).await;
    let [_, error] = ours.run("redrive --apply --out-of-order --yes -- true", 1).await;
    assert!(error.contains("can hide"), "{error}");
    other.exported("--shard 0").await;
    assert_eq!(sequences(&ours.exported("").await), ["7"]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn replaced_table_is_reached_by_its_name_or_through_a_file() {
    let queue = queue("two-stacks-replaced").await;
    let topic = topic("two-stacks-replaced", &queue).await;
    let Stacks { world, ours, records, .. } = &Stacks::start(&topic, false).await;
    let ours = ours.clone().with("LEASEHOLD_ON_FAILURE", &queue.arn);
    for table in [TABLE, OTHER] {
        world.dynamo.client().delete_table().table_name(table).send().await.unwrap();
        ours.fails(&format!("redrive --table {table}"), 3, "A lost lease table").await;
        world.dynamo.create_lease_table(table).await;
    }
    assert_eq!(sequences(&ours.exported("").await), *records);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("other").display().to_string();
    ours.ok(&format!("redrive --table {OTHER} --export {file}")).await;
    assert_eq!(sequences(&ours.exported(&format!("--from {file}")).await), *records);
    assert_eq!(sequences(&ours.exported(&format!("--table {OTHER} --yes")).await), *records);
}
