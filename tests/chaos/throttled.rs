//! The real binary loses no lease although the table throttles seven in ten writes to each row.
//!
//! If all rows shared the pattern, one of them could meet only throttles, and its lease would depend on how many retries
//! the machine fits before the fence. `tests/broker/throttled_writes.rs` covers that on a paused clock.

use leasehold_testkit::producer::{Amount, Producer};
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;

use super::processes::{
    self, Kind, LONG_MARGIN, Ledger, STREAM, TABLE, Write, assert_unowned, checkpointed, count,
    secs, writes,
};
use super::setting;

/// Which of every ten writes to a row are throttled. A write needs at most four attempts.
const THROTTLED: [bool; 10] = [true, true, false, true, true, false, true, true, false, true];

/// By the last of these renewals, a lease has outlived the fence of its acquisition.
const RENEWALS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn leases_survive_throttling_of_seven_in_ten_writes() {
    // On a busy machine, only the release binary of `make chaos` keeps up with the calls for many shards.
    let is_long = setting("CHAOS_SECONDS").is_some();
    let (shards, length) = if is_long { (16, secs(60)) } else { (2, secs(4)) };
    let world = processes::world(shards).await;
    let rule = Rule::on("UpdateItem").pattern(&THROTTLED).answer(Error::throttled_dynamo());
    let rule = world.dynamo_proxy.rule(rule);
    let function = world
        .function(processes::binary(), STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .envs([LONG_MARGIN])
        .spawn()
        .await;

    let run = function.invoke(Invocation::default().within(secs(900)));
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let put = producer.put_at_rate(200, Amount::For(length)).await;
    checkpointed(&world, &put).await;
    for shard in world.kinesis.shard_ids(STREAM).await {
        let is_renewal = |write: &Write| {
            write.shard == shard && write.kind == Kind::Renew && write.applied == Some(true)
        };
        let renewals = || writes(&world.dynamo_proxy.log()).into_iter().filter(is_renewal).count();
        until(format!("renewals of {shard}"), async || renewals() >= RENEWALS).await;
    }
    function.terminate();
    let summary = run.await.unwrap();

    let counted = count(&summary, "throttled");
    println!("{} throttled, {counted} counted", rule.hits());
    assert_eq!(
        (count(&summary, "lost"), count(&summary, "records")),
        (0, put.total),
        "{summary:#}"
    );
    let outcomes = summary["shards"].as_array().unwrap().iter().map(|shard| &shard["outcome"]);
    assert_eq!(Vec::from_iter(outcomes), vec!["released"; shards], "once each: {summary:#}");
    // A write that has timed out, or is abandoned for the final release, is throttled unnoticed.
    assert!((rule.hits() / 2..=rule.hits()).contains(&counted), "{summary:#}");
    assert_unowned(&world).await;
    Ledger::of(&world.dynamo_proxy.take_log()).assert_sound();
}
