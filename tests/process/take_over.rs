//! §new-deployment-takes-over, with real binaries and the template's defaults. `--nocapture` prints the times,
//! which `src/engine/coordinator/succession/tests.rs` bounds on a paused clock.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::{until, within};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::processes::{Ledger, STREAM, TABLE, binary, example_binary, holders, put, secs, world};
use crate::support::template::default_of;

fn deployed(world: &World, binary: impl AsRef<Path>) -> Builder {
    world
        .function(binary, STREAM, TABLE)
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_RELAY_MS", default_of("RelayMs").to_string())
        .env("LEASEHOLD_MAX_RUNS", default_of("MaxRuns").to_string())
}

async fn tick(function: &Function, id: &str) -> Value {
    function.invoke(Invocation::default().within(secs(900)).request_id(id)).await.unwrap()
}

async fn holds(world: &World, id: &str) -> bool {
    let holders = holders(&world.dynamo.rows(TABLE).await);
    holders.iter().any(|(owner, shards)| owner.starts_with(id) && *shards == 2)
}

/// Lets `old` acquire both shards, and then `new` take over. `deploy` is called before its tick, and `has_handled`
/// says whether it has handled a record, of which one is put before and one after the hand-over.
async fn take_over(
    world: &World,
    [old, new]: [Builder; 2],
    deploy: impl FnOnce(),
    has_handled: impl Fn(&Function) -> bool,
) {
    let (unchanged, old, new) = (old.clone().spawn().await, old.spawn().await, new.spawn().await);
    let deployment = async {
        until("the old run's leases", async || holds(world, "old").await).await;
        let idle = within("a tick of the same deployment", tick(&unchanged, "unchanged")).await;
        assert_eq!(
            (&idle["reason"], &idle["lease_writes"]),
            (&json!("nothing_to_take"), &json!(0))
        );
        deploy();
        put(world, br#"{"order":"old"}"#).await;
        let began = Instant::now();
        let delivery = async {
            until("the new run's leases", async || holds(world, "new").await).await;
            put(world, br#"{"order":"new"}"#).await;
            until("the record", async || has_handled(&new)).await;
            began.elapsed()
        };
        tokio::select! {
            summary = tick(&new, "new") => panic!("the new run ended early: {summary}"),
            took = delivery => took,
        }
    };
    let (summary, took) =
        within("the take-over", async { tokio::join!(tick(&old, "old"), deployment) }).await;
    println!("took over in {took:.1?}");
    assert_eq!(summary["reason"], "superseded", "{summary:#}");
    assert_eq!(summary["lost"], 0, "the leases are handed over: {summary:#}");
    Ledger::of(&world.dynamo_proxy.log()).assert_sound();
}

#[tokio::test]
async fn a_changed_target_takes_over_at_its_first_tick() {
    let (world, is_deployed) = (world(2).await, Arc::new(AtomicBool::new(false)));
    let is_denied = is_deployed.clone();
    let first = Target::start(move |_| match is_denied.load(Ordering::SeqCst) {
        true => Reply::refused(403, "AccessDeniedException", "not authorized"),
        false => Reply::ok(json!(null)),
    });
    let (first, second) = (first.await, Target::start(|_| Reply::ok(json!(null))).await);
    let deployments =
        [("lambda:worker:1", &first), ("lambda:worker:2", &second)].map(|(name, target)| {
            let variables =
                [("LEASEHOLD_HANDLER", name), ("AWS_ENDPOINT_URL_LAMBDA", &target.url())];
            deployed(&world, binary()).envs(variables)
        });
    let deploy = || is_deployed.store(true, Ordering::SeqCst);
    take_over(&world, deployments, deploy, |_| second.calls() > 0).await;
}

/// The two programs have the same name, version and settings.
#[tokio::test]
async fn a_changed_handler_binary_takes_over_at_its_first_tick() {
    let world = world(2).await;
    let deployments = ["rust-handler", "esm-handler"].map(|name| {
        let binary = example_binary(name);
        // The first program would fail on its record.
        deployed(&world, binary).env("LEASEHOLD_FILTER", r#"{"data": {"order": ["new"]}}"#)
    });
    take_over(&world, deployments, || (), |new| new.stdout().contains(r#": {"order":"new"}"#))
        .await;
}
