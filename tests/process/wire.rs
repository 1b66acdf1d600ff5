//! The calls that the real binary makes, counted at the proxy, and its recovery from dead
//! connections.

use std::collections::BTreeMap;

use crate::processes::{Kind, STREAM, TABLE, millis, secs, writes};
use leasehold_testkit::World;
use leasehold_testkit::audit::Audit;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::proxy::FaultProxy;
use leasehold_testkit::runtime::Invocation;
use serde_json::json;

/// The number of calls per operation.
struct Calls(BTreeMap<String, u64>);

impl Calls {
    fn take(&mut self, operation: &str) -> u64 {
        self.0.remove(operation).unwrap_or_default()
    }
}

fn reset(world: &World) {
    for proxy in [&world.kinesis_proxy, &world.dynamo_proxy] {
        proxy.reset_counts();
        drop(proxy.take_log());
    }
}

fn calls(proxy: &FaultProxy) -> Calls {
    Calls(proxy.counts())
}

/// §quiet-costs-little: the expected counts are derived from the run's duration, so a slow machine
/// does not affect them.
#[tokio::test(flavor = "multi_thread")]
async fn idle_run_makes_only_the_expected_calls() {
    // Fall back to fewer shards on a machine that cannot serve 100. The counts are exact for any
    // number.
    for count in [100, 25, 10, 10, 10] {
        if count_idle_runs(count).await {
            return;
        }
    }
    panic!("in all five attempts a call to the table failed or timed out");
}

/// Checks the counts. Returns false if a call to the table failed: on a busy machine simultaneous
/// writes time out and are retried.
async fn count_idle_runs(count: u64) -> bool {
    let world = crate::processes::world(count as usize).await;
    let function = world.function(crate::processes::BINARY, STREAM, TABLE);
    let function = function.env("LEASEHOLD_HANDLER", "count").env("LEASEHOLD_START_AT", "latest");
    let function = function.spawn().await;

    // The table's first run, and then a later one that reuses the stored iterators.
    for opens in [1, 0] {
        reset(&world);
        let event = json!({ "run_ms": 12_000 });
        let summary = function.invoke(Invocation::new(event)).await;
        let log = world.dynamo_proxy.log();
        if log.iter().any(|call| call.status != Some(200)) {
            return false;
        }
        let summary = summary.expect("the run succeeds");
        let shards = summary["shards"].as_array().expect("there are shards");
        assert_eq!(shards.len() as u64, count);
        assert!(shards.iter().all(|shard| shard["outcome"] == "released"), "{summary:#}");
        assert_eq!((&summary["lost"], &summary["throttled"]), (&json!(0), &json!(0)));
        let took = summary["duration_ms"].as_u64().expect("a number");

        let mut source = calls(&world.kinesis_proxy);
        assert_eq!(source.take("DescribeStreamSummary"), 1);
        assert_eq!(source.take("ListShards"), 1, "the next would be due after a minute");
        assert_eq!(source.take("GetShardIterator"), count * opens);
        // The second page at the tip is fetched at once, since catching up takes two.
        let (polls, most) = (source.take("GetRecords"), count * (took / 1_000 + 2));
        assert!((count..=most).contains(&polls), "one a second and shard: {polls} in {took} ms");
        assert!(source.0.is_empty(), "{:?}", source.0);

        let of = |kind| writes(&log).iter().filter(|write| write.kind == kind).count() as u64;
        assert_eq!((of(Kind::Take), of(Kind::Release), of(Kind::Claim)), (count, count, 0));
        let (renewals, most) = (of(Kind::Renew), count * (took / 3_000));
        assert!(renewals <= most, "one every 3 s and shard: {renewals} in {took} ms");
        let mut table = calls(&world.dynamo_proxy);
        let shards_writes = 2 * count + renewals;
        assert_eq!(
            table.take("UpdateItem") - 2 * opens,
            shards_writes,
            "not counting the first run's writes, which open the stream and record how it is consumed"
        );
        // One scan reads all rows. After that the run owns them all, and only checks for a pause.
        let scans = table.take("BatchGetItem");
        assert_eq!(scans, 1);
        let (reads, most) = (table.take("GetItem"), took / 1_000 + 2);
        assert!(reads <= most, "{reads} in {took} ms");
        assert!(table.0.is_empty(), "{:?}", table.0);
    }
    true
}

/// §every-call-ends: after a freeze, connections seem open but are never answered or closed. Tested
/// between two invocations, and during one.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn connections_killed_by_a_freeze_lose_no_record_or_run() {
    let world = crate::processes::world(16).await;
    let folder = tempfile::tempdir().expect("a folder");
    let output = folder.path().join("out.jsonl");
    let function = crate::processes::appending(&world, &output).spawn().await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let mut put = producer.put(2_000).await;
    let once = || Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(60));
    function.invoke(once()).await.expect("a first run");

    let silence = || {
        world.kinesis_proxy.silence();
        world.dynamo_proxy.silence();
    };
    silence();
    put += producer.put(2_000).await;
    let summary = function.invoke(once()).await.expect("a run over dead connections");
    assert_eq!(summary["records"], json!(2_000), "{summary:#}");
    assert_eq!(summary["reason"], json!("caught_up"), "{summary:#}");
    println!("caught up after {} ms", summary["duration_ms"]);

    let run = function.invoke(Invocation::new(json!({ "run_ms": 20_000 })));
    world.dynamo_proxy.reached("UpdateItem", world.dynamo_proxy.count("UpdateItem") + 32).await;
    crate::processes::frozen(&function).await;
    silence();
    tokio::time::sleep(millis(1_000)).await;
    function.thaw();
    put += producer.put(2_000).await;
    let summary = run.await.expect("a run over dead connections");
    assert_eq!((&summary["records"], &summary["lost"]), (&json!(2_000), &json!(0)), "{summary:#}");
    let audit = Audit::of_files(&put, [&output]).expect("the output is readable");
    audit.assert_clean(0);
    assert_eq!(audit.repeated, 0);
}
