//! A run is frozen for 15 s in the middle of a batch, as Lambda freezes its environments, and wakes
//! after a successor has taken over. None of its writes is applied, and its handler gets no further
//! batch. The in-process tests cover a monotonic clock that stops during the freeze.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use leasehold::{Batch, Position, Run, Subscription};

use crate::processes::{
    Kind, LONG_MARGIN, Ledger, STREAM, TABLE, assert_read, assert_released, checkpointed, holders,
    millis, secs, set_page_size, writes,
};
use crate::support::{Applied, Scene, name};
use leasehold_testkit::World;
use leasehold_testkit::audit::Audit;
use leasehold_testkit::deliveries::Log;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::{Amount, Producer};
use leasehold_testkit::proxy::{FaultProxy, Gate, Rule};
use leasehold_testkit::runtime::{Invocation, Outcome};
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::{Value, json};
use tokio::time::sleep;

/// Longer than a lease, with time for a successor to take over.
const FROZEN: Duration = Duration::from_secs(15);

/// Freezes a working function, and waits until its lease has expired. Returns when the freeze began.
async fn freeze_until_expired(world: &World, function: &Function) -> Instant {
    crate::processes::frozen(function).await;
    let began = Instant::now();
    let has_expired = async || holders(&world.dynamo.rows(TABLE).await).is_empty();
    until("the lease's expiry", has_expired).await;
    began
}

/// A run that no test outlasts. `run_waking_past_its_deadline_still_shuts_down_cleanly` covers the deadline.
fn long_run(id: &str, event: Value) -> Invocation {
    Invocation::new(event).within(secs(900)).request_id(id)
}

/// Thaws the function once it has been frozen for [`FROZEN`], and returns the time.
async fn thaw(function: &Function, frozen_at: Instant) -> Instant {
    sleep(FROZEN.saturating_sub(frozen_at.elapsed())).await;
    let thawed = Instant::now();
    function.thaw();
    thawed
}

/// The writes of the run `a` that may have been applied after its thaw.
fn landed(world: &World, thawed: Instant) -> Vec<Kind> {
    let all = writes(&world.dynamo_proxy.log()).into_iter();
    let late = all.filter(|write| write.by.starts_with('a') && write.at >= thawed);
    // A write without a reply may have been applied, so it counts too.
    late.filter(|write| write.applied != Some(false)).map(|write| write.kind).collect()
}

/// Stops a thawed run once it has ended its lease, and asserts that it reports the loss. Returns the shard's outcome,
/// which is that of the run's last lease on it.
async fn stop_after_loss(function: &Function, run: impl Future<Output = Outcome>) -> Value {
    assert!(function.printed("lease_ended").await, "{}", function.output());
    function.terminate();
    let summary = run.await.expect("a lost lease is no failure");
    assert_eq!(summary["lost"], 1, "{summary:#}");
    summary["shards"][0]["outcome"].clone()
}

/// A function with a `lambda:` handler whose endpoint is `url`.
async fn invoking(world: &World, url: String) -> Function {
    let function = world.function(crate::processes::BINARY, STREAM, TABLE);
    let function = function.env("LEASEHOLD_HANDLER", "lambda:existing");
    let function = function.env("AWS_ENDPOINT_URL_LAMBDA", url);
    function.env("LEASEHOLD_START_AT", "trim_horizon").envs([LONG_MARGIN]).spawn().await
}

/// Freezes a run while its handler is waiting for a reply.
async fn thawed_in_the_middle_of_a_call(successor_ends: bool) {
    let world = crate::processes::world(1).await;
    let put = Producer::new(world.kinesis.client(), STREAM).put(1_000).await;
    let target = Target::start(|_: Value| Reply::ok(json!(null))).await;
    let held_up = FaultProxy::start(&target.url()).await;
    let gate = Gate::new();
    held_up.rule(Rule::on("Invoke").hold_reply(&gate));
    let first = invoking(&world, held_up.url()).await;
    let second = invoking(&world, target.url()).await;

    let frozen = first.invoke(long_run("a", json!({})));
    held_up.reached("Invoke", 1).await;
    let frozen_at = freeze_until_expired(&world, &first).await;
    let next = second.invoke(long_run("b", json!({"stop_when_caught_up": successor_ends})));
    checkpointed(&world, &put).await;
    if successor_ends {
        let summary = next.await.unwrap();
        assert_read(&summary, 1_000);
        assert_released(&world, &summary).await;
    }

    let thawed = thaw(&first, frozen_at).await;
    gate.open();
    let outcome = stop_after_loss(&first, frozen).await;
    assert_eq!(held_up.count("Invoke"), 1, "no handler call after the thaw");
    // A shard that is free again may be acquired, as by any run. Later writes belong to that new lease.
    let landed = landed(&world, thawed);
    let has_reacquired = successor_ends && landed.first() == Some(&Kind::Take);
    assert!(landed.is_empty() || has_reacquired, "writes of the old lease landed: {landed:?}");
    assert!(outcome == "lost" || (has_reacquired && outcome == "released"), "{outcome}");
    Ledger::of(&world.dynamo_proxy.take_log()).assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn thawed_run_does_nothing_while_its_successor_works() {
    thawed_in_the_middle_of_a_call(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn thawed_run_does_nothing_after_its_successor_has_ended() {
    thawed_in_the_middle_of_a_call(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn at_most_one_call_spans_a_freeze_at_full_speed() {
    const BATCH: usize = 10;
    let world = crate::processes::world(1).await;
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("out.jsonl");
    let start = async |batch: usize| {
        let function = crate::processes::appending(&world, &output).env("LEASEHOLD_POLL_MS", "200");
        function.env("LEASEHOLD_BATCH_SIZE", batch.to_string()).spawn().await
    };
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    // More than the run can handle before it is frozen.
    let mut put = producer.put(10_000).await;
    // On a slow machine, a larger page would occupy a run or the stand-ins for longer than a lease.
    set_page_size(&world, 1_000);
    let first = start(BATCH).await;
    let second = start(1_000).await;

    let frozen = first.invoke(long_run("a", json!({})));
    // Parsing the lines would let the run get too far.
    let lines = || std::fs::read_to_string(&output).map_or(0, |text| text.lines().count());
    until("100 deliveries", async || lines() >= 100).await;
    let frozen_at = freeze_until_expired(&world, &first).await;
    let _next = second.invoke(long_run("b", json!({})));
    // It may not get further before the thaw, because the frozen run may hold the output's lock.
    assert!(second.printed("lease_acquired").await, "{}", second.output());

    let deliveries = || {
        let log = Log::read(&output).unwrap();
        log.deliveries.iter().filter(|delivery| delivery.invocation == "a").count()
    };
    let before = deliveries();
    let thawed = thaw(&first, frozen_at).await;
    put += producer.put_at_rate(500, Amount::For(secs(2))).await;
    assert_eq!(stop_after_loss(&first, frozen).await, "lost");
    checkpointed(&world, &put).await;
    let after = deliveries() - before;
    println!("{before} records before, {after} after the thaw");
    assert!(after <= BATCH, "one call at most: {after}");
    assert_eq!(landed(&world, thawed), [], "none of its writes landed");

    let audit = Audit::of_files(&put, [&output]).unwrap();
    println!("{audit}");
    audit.assert_clean(0);
    let ledger = Ledger::of(&world.dynamo_proxy.take_log());
    ledger.assert_sound();
    let frozen = BTreeSet::from(["a".to_owned()]);
    ledger.assert_no_overlap(&Log::read(&output).unwrap().deliveries, &frozen);
}

/// Each handler call's run, start, and end or cancellation.
type Calls = Arc<Mutex<Vec<(String, tokio::time::Instant, Option<tokio::time::Instant>)>>>;

/// Records the end of a call when it is dropped.
struct Ends(Calls, usize);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.lock().unwrap()[self.1].2 = Some(tokio::time::Instant::now());
    }
}

/// Suspends the machine during a call that takes `lasting`: the wall clock advances by 15 s, but
/// the monotonic clock that drives the timers does not. Returns the time of the thaw, and the
/// calls.
async fn suspended_in_the_middle_of_a_call(lasting: Duration) -> (tokio::time::Instant, Calls) {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..1_000);
    let calls = Calls::default();
    let broker = |lasting| {
        let calls = calls.clone();
        let handler = move |batch: Batch| {
            let mut all = calls.lock().unwrap();
            all.push((batch.invocation().to_owned(), tokio::time::Instant::now(), None));
            let ends = Ends(calls.clone(), all.len() - 1);
            async move {
                sleep(lasting).await;
                drop(ends);
            }
        };
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(5);
        scene.broker().subscribe(subscription, handler)
    };
    let (first, second) = (broker(lasting), broker(millis(100)));
    let frozen = first.run(Run::lasting(secs(18)).named("a"));
    let successor = async {
        sleep(millis(2_100)).await;
        scene.clock.skew(15_000);
        let thawed = tokio::time::Instant::now();
        (thawed, second.run(Run::lasting(secs(60)).named("b")).await.unwrap())
    };
    let (frozen, (thawed, successor)) = tokio::join!(frozen, successor);
    let frozen = frozen.unwrap();
    assert_eq!((frozen.lost, successor.lost), (1, 0), "{frozen:?}");
    let applied = scene.table.applied.lock().unwrap();
    let later: Vec<&Applied> = applied.iter().filter(|write| write.at >= thawed).collect();
    let is_the_successors = |write: &&Applied| {
        write.row.owner.as_ref().is_none_or(|owner| owner.as_str().starts_with("b/"))
    };
    assert!(later.iter().all(is_the_successors), "none of its writes landed: {later:#?}");
    assert_eq!(later.iter().filter(|write| write.row.owner.is_none()).count(), 1, "one release");
    drop(applied);
    (thawed, calls)
}

#[seeded::test]
async fn suspended_run_starts_no_call_after_waking() {
    let (thawed, calls) = suspended_in_the_middle_of_a_call(millis(400)).await;
    let calls = calls.lock().unwrap();
    let of = |run: &str| calls.iter().filter(|(by, ..)| by == run).cloned().collect::<Vec<_>>();
    assert_eq!(of("a").len(), 6, "the sixth call spans the suspension");
    assert!(of("a").iter().all(|(_, began, _)| *began < thawed));
    assert!(
        of("b").len() > 100 && of("b")[0].1 - thawed < millis(100),
        "the successor starts at once"
    );
}

#[seeded::test]
async fn call_spanning_a_suspension_is_cancelled_within_500_ms() {
    let (thawed, calls) = suspended_in_the_middle_of_a_call(secs(3_600)).await;
    let calls = calls.lock().unwrap();
    let straddling: Vec<_> = calls.iter().filter(|(by, ..)| by == "a").collect();
    assert_eq!(straddling.len(), 1);
    let cut_off = straddling[0].2.expect("it was cut off") - thawed;
    assert!(cut_off <= millis(500), "{cut_off:?}");
}

/// The lease has not expired, so the cancelled handler gets a moment to end and the shard is
/// released.
#[seeded::test]
async fn run_waking_past_its_deadline_still_shuts_down_cleanly() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..5);
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, |_: Batch| sleep(secs(3_600)));
    let suspended = async {
        sleep(secs(1)).await;
        tokio::time::advance(secs(6)).await;
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(4))), suspended);
    let message = result.unwrap_err().to_string();
    assert!(message.contains("the handler did not finish 5 records"), "{message}");
    assert_eq!(scene.table.row(&scene.shard(0)).await.owner, None);
}
