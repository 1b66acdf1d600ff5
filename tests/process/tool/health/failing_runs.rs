//! While runs keep failing for a shard, the probe fails too, however small the lag is.

use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::target::Reply;

use super::*;

/// Starts runs until one fails with an error that has `part`.
async fn fail_with(function: &Function, invocation: impl Fn() -> Invocation, part: &str) {
    let has_failed = async || {
        function.invoke(invocation()).await.is_err_and(|error| error.message.contains(part))
    };
    wait::until(format!("a run that fails with {part}"), has_failed).await;
}

#[tokio::test]
async fn repeated_lack_of_time_is_a_problem_until_a_call_fits() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    let target = Target::start(|_| Reply::ok(Value::Null)).await;
    let function = reader_of(&world, &target).env("LEASEHOLD_TARGET_TIMEOUT_MS", "20000");
    let function = function.spawn().await;
    put(&world, 1).await;

    // With under three quarters of a run left, a single lack of time is no failure.
    let slow_read = Rule::on("GetShardIterator").delay_reply(secs(3));
    world.kinesis_proxy.rule(slow_read);
    let short_run = || Invocation::default().within(secs(10));
    fail_with(&function, short_run, "the run before had too little time too").await;
    probe.assert_has("failed", "the run before had too little time too").await;

    world.kinesis_proxy.clear();
    catch_up(&function).await.unwrap();
    assert_eq!(target.calls(), 1);
    probe.assert_healthy().await;
}

#[tokio::test]
async fn failing_reads_stay_a_problem_while_the_next_run_tries_again() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    let function = reader(&world).spawn().await;
    world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::internal_kinesis()));
    fail_with(&function, || Invocation::default().within(secs(8)), "GetRecords").await;
    probe.assert_has("failed", "GetRecords").await;

    begin_run(&function, "next");
    holds(&world, "next", 1).await;
    // This outlasts a renewal.
    for _ in 0..5 {
        assert_eq!(kinds(&probe.json().await), ["failed"]);
        sleep(secs(1)).await;
    }

    // The stream is quiet, so no checkpoint shows the repair.
    world.kinesis_proxy.clear();
    probe.until("healthy reader", |status| kinds(status).is_empty()).await;
}

#[tokio::test]
async fn denied_reads_are_a_problem_until_they_are_allowed() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    let function = reader(&world).spawn().await;
    world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::denied_kinesis("GetRecords")));
    fail_with(&function, Invocation::default, "GetRecords").await;
    probe.assert_has("failed", "GetRecords").await;

    world.kinesis_proxy.clear();
    catch_up(&function).await.unwrap();
    probe.assert_healthy().await;
}

#[tokio::test]
async fn repeated_crashes_are_a_problem_until_the_records_are_skipped() {
    let world = world(1).await;
    let probe = Probe::of(&world);
    put(&world, 1).await;
    let hanging = Target::start(|_| Reply::ok(Value::Null).after(secs(900))).await;
    for crashes in 1..=3 {
        let function = reader_of(&world, &hanging).spawn().await;
        begin_run(&function, "doomed");
        within("a call", hanging.called(crashes)).await;
        function.kill();
        function.wait().await;
        edit_row(&world, &row_key(SHARD), [("lease_expiry", hours_ago(1))]).await;
    }
    probe.assert_has("failed", "2 calls on its next records have not returned").await;

    let directory = tempfile::tempdir().unwrap();
    let skipped = directory.path().join("skipped");
    probe.tool.ok(&format!("skip 0 --yes --output {}", skipped.display())).await;
    assert_eq!(kinds(&probe.json().await), ["awaits_redrive"], "only the skipped file is left");
}
