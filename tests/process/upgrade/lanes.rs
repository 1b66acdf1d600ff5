//! The lanes' positions across an upgrade, a rollback and an older tool's reset (§lane-positions).

use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_testkit::{child, wait};

use super::*;

const SHARD: &str = "shardId-000000000000";
const FAILING: Number = Number { key: 3, n: 1 };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function and the tool of an earlier release: make upgrade"]
async fn positions_hold_only_between_owners_of_this_release() {
    let world = processes::world(1).await;
    Producer::new(world.kinesis.client(), STREAM).keys(20).put(400).await;
    let handled = Arc::<Mutex<Vec<Number>>>::default();
    let is_mended = Arc::new(AtomicBool::new(false));
    let target = Target::start({
        let (handled, is_mended) = (handled.clone(), is_mended.clone());
        move |event| {
            let record = &event["Records"][0];
            if number_of(record) == FAILING && !is_mended.load(Ordering::SeqCst) {
                let id = record["kinesis"]["sequenceNumber"].as_str().expect("a number");
                return Reply::failed_items(&[id]);
            }
            handled.lock().expect("no handler panics").push(number_of(record));
            Reply::ok(json!(null))
        }
    })
    .await;

    // Returns the records that one run handles.
    let run = async |binary: &str| {
        let function = world
            .function(binary, STREAM, TABLE)
            .env("LEASEHOLD_HANDLER", "lambda:target")
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .env("LEASEHOLD_BATCH_SIZE", "1")
            .env("LEASEHOLD_PARALLELIZATION_FACTOR", "4")
            .env("AWS_ENDPOINT_URL_LAMBDA", target.url());
        // It fails for as long as the record does.
        let invocation = Invocation::new(json!({})).within(secs(15));
        let _ = function.spawn().await.invoke(invocation).await;
        BTreeSet::from_iter(handled.lock().expect("no handler panics").drain(..))
    };
    let old = old_binary("OLD_PROCESSOR");
    let new = processes::binary();

    let mut all = run(&old).await;
    let lead = run(&new).await;
    assert!(lead.len() > 200, "the other lanes go on: {}", lead.len());
    assert_eq!(run(&new).await, [].into(), "their positions hold");
    all.extend(run(&old).await);
    assert_eq!(run(&new).await, lead, "a rollback voids them");

    let rows = world.dynamo.rows(TABLE).await;
    let checkpoint = processes::text(&rows[&format!("{STREAM}:{SHARD}")], "checkpoint");
    let mut reset = child::command(old_binary("OLD_TOOL"));
    reset.envs(world.env(STREAM, TABLE));
    reset.args(["reset", "--shard", SHARD, "--after", checkpoint.expect("a position"), "--apply"]);
    let output = wait::output(reset).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(run(&new).await, lead, "so does an older tool's reset to the same checkpoint");

    is_mended.store(true, Ordering::SeqCst);
    let rest = run(&new).await;
    assert!(rest.contains(&FAILING) && rest.is_disjoint(&lead));
    all.extend(lead.into_iter().chain(rest));
    assert_eq!(all.len(), 400);
}
