//! The program examples/balances/payments.rs counts each payment's id once (§exactly-once).

use std::collections::BTreeMap;

use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::proxy::{Error, Gate, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::{until, within};
use serde_json::{Value, json};

use super::example;
use crate::processes::{LONG_MARGIN, TABLE, WHOLE_BATCHES, put, secs, set_page_size, text, world};

const BALANCES: &str = "balances";
const MARKERS: &str = "payments";

/// A stream with one shard, and the recipe's tables.
async fn bank() -> World {
    let world = world(1).await;
    set_page_size(&world, 1_000);
    world.dynamo.create_table(BALANCES, "account", None).await;
    world.dynamo.create_table(MARKERS, "id", None).await;
    world
}

fn reader(world: &World) -> Builder {
    example(world, "payments").envs([
        ("LEASEHOLD_TRANSACTION_TABLES", "balances,payments"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("LEASEHOLD_BATCH_SIZE", "1000"),
        // An ordinary error then costs its record, and so shows in the balances.
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_ON_FAILURE", "discard"),
        LONG_MARGIN,
        WHOLE_BATCHES,
    ])
}

/// Puts each payment, which is an id, an account and an amount. Returns the last sequence number.
async fn pay(world: &World, payments: &[(&str, &str, i64)]) -> String {
    let mut last = String::new();
    for (id, account, amount) in payments {
        let payment = json!({ "id": id, "account": account, "amount": amount });
        last = put(world, payment.to_string().as_bytes()).await;
    }
    last
}

async fn balances(world: &World) -> Value {
    let items = world.dynamo.items(BALANCES).await;
    let balances = items.iter().map(|item| {
        let balance: i64 = item["balance"].as_n().unwrap().parse().unwrap();
        (item["account"].as_s().unwrap(), balance)
    });
    json!(balances.collect::<BTreeMap<_, _>>())
}

/// Returns the run's summary.
async fn run(reader: &Function) -> Value {
    within("the run", reader.invoke(Invocation::default().within(secs(900)))).await.unwrap()
}

/// Matches the handler's reads, and not the reader's own reads of the lease table.
fn marker_reads() -> Rule {
    Rule::on("BatchGetItem").matching(|request| request["RequestItems"].get(MARKERS).is_some())
}

#[tokio::test]
async fn repeats_within_and_across_batches_count_once() {
    let world = bank().await;
    let reader = reader(&world).spawn().await;
    let commits = world.dynamo_proxy.rule(Rule::on("TransactWriteItems").delay_reply(secs(0)));

    // Of two records with one id, the first counts.
    pay(&world, &[("1", "alice", 250), ("2", "bob", 7), ("1", "alice", 999)]).await;
    run(&reader).await;
    assert_eq!(balances(&world).await, json!({ "alice": 250, "bob": 7 }));
    assert_eq!(commits.hits(), 1, "the three records were one batch");

    pay(&world, &[("2", "bob", 7), ("3", "alice", -50), ("1", "alice", 250)]).await;
    run(&reader).await;
    assert_eq!(balances(&world).await, json!({ "alice": 200, "bob": 7 }));

    // A batch of nothing but repeats has no writes, and is done all the same.
    let last = pay(&world, &[("3", "alice", -50)]).await;
    run(&reader).await;
    assert_eq!(balances(&world).await, json!({ "alice": 200, "bob": 7 }));
    super::assert_released_at(&world, &last).await;
}

/// Kills a reader during its first transaction, and then lets the producer repeat that transaction's payments.
async fn assert_exact_after_a_crash(is_committed: bool) {
    let world = bank().await;
    pay(&world, &[("1", "alice", 250), ("2", "bob", 7)]).await;
    let never = Gate::new();
    let commits = Rule::on("TransactWriteItems");
    let commits = if is_committed { commits.hold_reply(&never) } else { commits.drop_request() };
    let commits = world.dynamo_proxy.rule(commits);
    let stored = if is_committed { json!({ "alice": 250, "bob": 7 }) } else { json!({}) };

    let crashing = reader(&world).spawn().await;
    let first_commit = async {
        commits.hit(1).await;
        until("the first transaction", async || balances(&world).await == stored).await;
    };
    tokio::select! {
        () = first_commit => crashing.kill(),
        summary = run(&crashing) => {
            // A renewal can find the commit, whose reply is held, before this test does.
            assert!(is_committed, "{summary}");
            crashing.kill();
        }
    }
    crashing.wait().await;
    commits.remove();
    assert_eq!(balances(&world).await, stored);

    let last = pay(&world, &[("2", "bob", 7), ("3", "alice", -50), ("1", "alice", 250)]).await;
    // With no retries left, the crash itself would cost the records.
    let successor = reader(&world).env("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "-1").spawn().await;
    until("a run that takes the expired lease", async || {
        tokio::time::sleep(secs(1)).await;
        run(&successor).await;
        let row = world.dynamo.row(TABLE, "orders:shardId-000000000000").await.unwrap();
        text(&row, "checkpoint") == Some(last.as_str())
    })
    .await;
    assert_eq!(balances(&world).await, json!({ "alice": 200, "bob": 7 }));
    assert_eq!(world.dynamo.items(MARKERS).await.len(), 3);
}

#[tokio::test]
async fn repeats_after_a_crash_before_the_commit_count_once() {
    assert_exact_after_a_crash(false).await;
}

#[tokio::test]
async fn repeats_after_a_crash_during_the_commit_count_once() {
    assert_exact_after_a_crash(true).await;
}

/// The batch has more ids than one read takes, and more markers than one transaction.
#[tokio::test]
async fn large_batch_is_read_in_parts() {
    let world = bank().await;
    let ids = Vec::from_iter((0..110).map(|id| id.to_string()));
    let payments = Vec::from_iter(ids.iter().map(|id| (id.as_str(), "alice", 1)));
    pay(&world, &payments).await;
    pay(&world, &payments[105..]).await;
    world.dynamo_proxy.record(true);

    run(&reader(&world).spawn().await).await;
    assert_eq!(balances(&world).await, json!({ "alice": 110 }));
    let log = world.dynamo_proxy.take_log();
    let reads = log.iter().filter_map(|call| call.body["RequestItems"][MARKERS]["Keys"].as_array());
    assert_eq!(Vec::from_iter(reads.map(Vec::len))[..2], [100, 10]);
}

#[tokio::test]
async fn unprocessed_keys_are_read_again() {
    let world = bank().await;
    let reader = reader(&world).spawn().await;
    pay(&world, &[("1", "alice", 250)]).await;
    run(&reader).await;

    let throttled = world.dynamo_proxy.rule(marker_reads().times(2).change_reply(|reply| {
        let keys = json!({ "Keys": [{ "id": { "S": "1" } }], "ConsistentRead": true });
        *reply = json!({ "Responses": { MARKERS: [] }, "UnprocessedKeys": { MARKERS: keys } });
    }));
    let commits = world.dynamo_proxy.rule(Rule::on("TransactWriteItems").delay_reply(secs(0)));
    pay(&world, &[("1", "alice", 250), ("2", "alice", 7)]).await;
    run(&reader).await;
    assert_eq!(balances(&world).await, json!({ "alice": 257 }));
    // If the handler had overlooked the marker, that marker's condition would have cancelled a transaction.
    assert_eq!((throttled.hits(), commits.hits()), (2, 1));
}

/// This is what happens if another shard commits the same payment between the handler's read and its commit.
#[tokio::test]
async fn marker_that_the_read_has_missed_still_stops_the_repeat() {
    let world = bank().await;
    let reader = reader(&world).spawn().await;
    pay(&world, &[("1", "alice", 250)]).await;
    run(&reader).await;

    let missed = marker_reads().once().change_reply(|reply| *reply = json!({ "Responses": {} }));
    let missed = world.dynamo_proxy.rule(missed);
    pay(&world, &[("1", "alice", 250), ("2", "alice", 7)]).await;
    run(&reader).await;
    assert_eq!((balances(&world).await, missed.hits()), (json!({ "alice": 257 }), 1));
}

#[tokio::test]
async fn failed_read_costs_no_payment_and_invalid_keys_cost_only_their_own() {
    let world = bank().await;
    let denial = Error::denied_dynamo("BatchGetItem");
    let denied = world.dynamo_proxy.rule(marker_reads().once().answer(denial));
    let long = "x".repeat(2049);
    let payments = [
        ("1", "alice", 250),
        ("", "alice", 1),
        (long.as_str(), "alice", 1),
        ("2", "", 1),
        ("3", "bob", 7),
    ];
    pay(&world, &payments).await;

    let reader = reader(&world).env("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true");
    let summary = run(&reader.spawn().await).await;
    assert_eq!(balances(&world).await, json!({ "alice": 250, "bob": 7 }));
    assert_eq!((&summary["given_up"], denied.hits()), (&json!(3), 1), "{summary}");
}
