//! The calls that the real binary makes, counted at the proxy, and its recovery from dead
//! connections.

use crate::processes::{
    Kind, LONG_MARGIN, STREAM, TABLE, Write, assert_read, assert_released, checkpointed, count,
    millis, secs, writes,
};
use leasehold_testkit::audit::Audit;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;
use serde_json::json;

/// §quiet-costs-little. A call that times out is repeated, so the exact counts are checked on a paused clock, in
/// `tests/broker/lineage/idle.rs`. The limits here grow with the run's duration.
#[tokio::test(flavor = "multi_thread")]
async fn idle_run_makes_only_the_expected_calls() {
    const SHARDS: u64 = 10;
    let world = crate::processes::world(SHARDS as usize).await;
    let function = world.function(crate::processes::BINARY, STREAM, TABLE);
    let function = function.envs([
        ("LEASEHOLD_HANDLER", "count"),
        ("LEASEHOLD_START_AT", "latest"),
        LONG_MARGIN,
    ]);
    let applied = |kind| {
        let is_applied = |write: &Write| write.kind == kind && write.applied == Some(true);
        writes(&world.dynamo_proxy.log()).into_iter().filter(is_applied).count() as u64
    };

    // The table's first run, and then a later one that reuses the stored iterators.
    let mut lost = 0;
    for is_first in [true, false] {
        for proxy in [&world.kinesis_proxy, &world.dynamo_proxy] {
            proxy.reset_counts();
            drop(proxy.take_log());
        }
        let function = function.clone().spawn().await;
        let run = function.invoke(Invocation::default());
        until("two renewals for each shard", async || applied(Kind::Renew) >= 2 * SHARDS).await;
        world.kinesis_proxy.reached("GetRecords", 4 * SHARDS).await;
        function.terminate();
        let summary = run.await.expect("the run succeeds");
        assert_released(&world, &summary).await;
        assert_eq!(summary["throttled"], 0);
        let seconds = count(&summary, "duration_ms") / 1_000;
        lost += count(&summary, "lost");

        let mut source = world.kinesis_proxy.counts();
        let opened = source.remove("GetShardIterator").unwrap_or_default();
        assert!(if is_first { opened >= SHARDS } else { opened <= lost }, "{opened} iterators");
        assert!(
            source.keys().eq(["DescribeStreamSummary", "GetRecords", "ListShards"]),
            "{source:?}"
        );
        // Listings are a minute apart, and these calls time out after 5 s.
        for call in ["DescribeStreamSummary", "ListShards"] {
            assert!(source[call] <= 1 + seconds / 5, "{source:?} in {seconds} s");
        }
        // The second page at the tip is fetched at once, since catching up takes two.
        assert!(
            source["GetRecords"] <= (SHARDS + lost) * (seconds + 2),
            "one a second and shard: {source:?} in {seconds} s"
        );

        let mut table = world.dynamo_proxy.counts();
        // Only a first opening looks for other lease tables. The call times out after 3 s.
        let listings = table.remove("ListTables").unwrap_or_default();
        let expected = if is_first { 1..=1 + seconds / 3 } else { 0..=0 };
        assert!(expected.contains(&listings), "{listings} listings of tables in {seconds} s");
        assert!(table.keys().eq(["BatchGetItem", "GetItem", "UpdateItem"]), "{table:?}");
        assert!(table["GetItem"] <= seconds + 2 + lost, "one a second: {table:?} in {seconds} s");
        assert!(applied(Kind::Release) <= SHARDS + lost, "one release for each lease");
        let renewals = applied(Kind::Renew);
        assert!(
            renewals <= (SHARDS + lost) * (seconds / 3 + 1),
            "one every 3 s and shard: {renewals} in {seconds} s"
        );
        assert_eq!(applied(Kind::Claim), 0);
    }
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
    let mut put = producer.put(500).await;
    let once = || Invocation::new(json!({ "stop_when_caught_up": true }));
    function.invoke(once()).await.expect("a first run");

    let silence = || {
        world.kinesis_proxy.silence();
        world.dynamo_proxy.silence();
    };
    silence();
    put += producer.put(500).await;
    let summary = function.invoke(once()).await.expect("a run over dead connections");
    assert_read(&summary, 500);
    let lost = count(&summary, "lost");
    assert_eq!(summary["reason"], json!("caught_up"), "{summary:#}");
    println!("caught up after {} ms", summary["duration_ms"]);

    let renewed = world.dynamo_proxy.count("UpdateItem") + 32;
    let run = function.invoke(Invocation::default().within(secs(900)));
    world.dynamo_proxy.reached("UpdateItem", renewed).await;
    crate::processes::frozen(&function).await;
    silence();
    tokio::time::sleep(millis(1_000)).await;
    function.thaw();
    put += producer.put(500).await;
    checkpointed(&world, &put).await;
    function.terminate();
    let summary = run.await.expect("a run over dead connections");
    assert_read(&summary, 500);
    let audit = Audit::of_files(&put, [&output]).expect("the output is readable");
    audit.assert_clean(0);
    assert!(audit.repeated == 0 || lost + count(&summary, "lost") > 0, "{audit}");
}
