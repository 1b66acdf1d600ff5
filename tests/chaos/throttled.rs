//! The real binary loses no lease although the table throttles seven in ten writes to each row.
//!
//! If all rows shared the pattern, one of them could meet only throttles, and its lease would depend on how many retries
//! the machine fits before the fence. `tests/broker/throttled_writes.rs` covers that on a paused clock.
//!
//! A stalled machine may cost any lease. So only `make chaos`, which runs alone, demands that none is lost.

use leasehold_testkit::audit::Audit;
use leasehold_testkit::producer::{Amount, Producer};
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;

use super::processes::{
    self, Kind, Ledger, STREAM, Write, appending, assert_read, assert_released, checkpointed,
    count, secs, writes,
};
use super::setting;

/// Which of every ten writes to a row are throttled. A write needs at most four attempts.
const THROTTLED: [bool; 10] = [true, true, false, true, true, false, true, true, false, true];

/// By the last of these renewals, a lease has outlived the fence of its acquisition.
const RENEWALS: usize = 3;

/// The renewals of a shard since it was last acquired. Those of earlier leases would not show that one can survive.
fn renewals_of_last_lease(writes: &[Write], shard: &str) -> usize {
    let applied = writes.iter().filter(|write| write.shard == shard && write.applied == Some(true));
    applied.rev().take_while(|write| write.kind == Kind::Renew).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_survive_throttling_of_seven_in_ten_writes() {
    // On a busy machine, only the release binary of `make chaos` keeps up with the calls for many shards.
    let is_long = setting("CHAOS_SECONDS").is_some();
    let (shards, length) = if is_long { (16, secs(60)) } else { (2, secs(4)) };
    let world = processes::world(shards).await;
    let rule = Rule::on("UpdateItem").pattern(&THROTTLED).answer(Error::throttled_dynamo());
    let rule = world.dynamo_proxy.rule(rule);
    let output = tempfile::NamedTempFile::new().unwrap();
    let function = appending(&world, output.path()).spawn().await;

    let run = function.invoke(Invocation::default().within(secs(900)));
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let put = producer.put_at_rate(200, Amount::For(length)).await;
    checkpointed(&world, &put).await;
    for shard in world.kinesis.shard_ids(STREAM).await {
        let renewals = || renewals_of_last_lease(&writes(&world.dynamo_proxy.log()), &shard);
        until(format!("renewals of {shard}"), async || renewals() >= RENEWALS).await;
    }
    function.terminate();
    let summary = run.await.unwrap();

    let counted = count(&summary, "throttled");
    println!("{} throttled, {counted} counted", rule.hits());
    Audit::of_files(&put, [output.path()]).unwrap().assert_clean(0);
    assert_read(&summary, put.total);
    if count(&summary, "lost") > 0 {
        assert!(!is_long, "a lease was lost: {summary:#}");
    } else {
        let outcomes = summary["shards"].as_array().unwrap().iter().map(|shard| &shard["outcome"]);
        assert_eq!(Vec::from_iter(outcomes), vec!["released"; shards], "once each: {summary:#}");
    }
    // A write that has timed out, or is abandoned for the final release, is throttled unnoticed.
    assert!((rule.hits() / 2..=rule.hits()).contains(&counted), "{summary:#}");
    assert_released(&world, &summary).await;
    Ledger::of(&world.dynamo_proxy.take_log()).assert_sound();
}
