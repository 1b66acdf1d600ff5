//! When a run refuses a changed namespace, and when it must read on (§namespace-change-refused).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold::lease::{
    Attributes, Change, Condition, Edit, LeaseKey, LeaseStore, OwnerId, StoreError, StoreErrorKind,
    Value,
};
use leasehold::stream::{MemoryStream, StreamDescription};
use leasehold::time::Timestamp;
use leasehold::{Broker, Cause, Error, Position, Run, Subscription};
use tokio::time::{Instant, sleep};

use crate::support::hooked::{Hooked, StoreCall};
use crate::support::scripted::{Meets, Scripted};
use crate::support::{STREAM, Scene, WriteFault, name};

const FUNCTION: &str = "0000000a";
const OTHER_ARN: &str = "arn:aws:kinesis:eu-west-1:999999999999:stream/orders";
const MINUTE: Duration = Duration::from_secs(60);

/// A new owner id, as a tick of this `function` has it.
pub fn tick_of(function: &str) -> OwnerId {
    format!("{}/t-{function}-1-0-0", OwnerId::unique("")).as_str().into()
}

fn tick(scene: &Scene) -> Run {
    scene.once().owner(tick_of(FUNCTION))
}

fn row_key() -> LeaseKey {
    LeaseKey::shard(None, "@function", &format!("{STREAM}:{FUNCTION}"))
}

async fn row(scene: &Scene, key: LeaseKey) -> Option<Attributes> {
    scene.table.read(&[key]).await.unwrap().remove(0).unwrap()
}

/// The stream's key that the function's row names.
async fn reads(scene: &Scene) -> Option<Value> {
    row(scene, row_key()).await?.remove("reads")
}

async fn set_reads(scene: &Scene, value: Value) {
    let edits = [("reads", Edit::Set(value))];
    let change = Change::default();
    scene.table.update_annotated(&row_key(), &Condition::Always, &change, &edits).await.unwrap();
}

/// A subscription from the oldest record. An empty namespace is none.
fn under(namespace: &str) -> Subscription {
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    if namespace.is_empty() { subscription } else { subscription.namespace(namespace) }
}

/// A broker as in a new process.
fn deployed(scene: &Scene, subscription: Subscription) -> Broker {
    scene.broker().subscribe(subscription, scene.notes.handler())
}

/// The same on a custom store, whose calls for the function's row meet these faults. Also counts those calls.
fn deployed_with_faults(
    scene: &Scene,
    subscription: Subscription,
    meets: impl Fn(&StoreCall<'_>) -> Meets<StoreError> + Send + Sync + 'static,
) -> (Broker, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let store = Hooked::new(scene.table.clone()).before(move |call| {
        let is_for_row = match call {
            StoreCall::Now => false,
            StoreCall::Read(keys) => keys.contains(&row_key()),
            StoreCall::Update(key, ..) => **key == row_key(),
        };
        if !is_for_row {
            return Meets::Nothing;
        }
        counted.fetch_add(1, Ordering::SeqCst);
        meets(call)
    });
    let broker = Broker::new(scene.stream.clone(), store).clock(scene.clock.clone());
    (broker.subscribe(subscription, scene.notes.handler()), calls)
}

fn error_of(kind: StoreErrorKind) -> Meets<StoreError> {
    Meets::Error(StoreError::new(kind, "not this row"))
}

/// The records that one successful tick handles.
async fn handled(scene: &Scene, broker: &Broker) -> Vec<String> {
    broker.run(tick(scene)).await.unwrap();
    scene.notes.take()
}

/// A stream whose record "a" the function has handled under this namespace. The record "b" waits.
async fn read_under(namespace: &str) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["a"]);
    assert_eq!(handled(&scene, &deployed(&scene, under(namespace))).await, ["a"]);
    scene.put(&scene.shard(0), ["b"]);
    sleep(MINUTE).await;
    scene
}

/// Asserts that a tick is refused, and handles nothing. Returns its error.
async fn refusal(scene: &Scene, broker: &Broker) -> String {
    let result = broker.run(tick(scene)).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert_eq!(failures[0].problem.cause(), &Cause::OtherStream);
    assert_eq!((summary.lease_writes, summary.gaps), (0, 0));
    assert!(scene.notes.all().is_empty());

    let text = failures[0].to_string();
    assert!(text.contains("the NAMESPACE has changed"), "{text}");
    text
}

/// Gives a shard of the namespace `pay` its oldest record as a position, as `reset` does.
async fn reset(scene: &Scene, shard: &str) {
    let key = LeaseKey::shard(Some("pay"), STREAM, shard);
    let change = Change { start_at: Edit::Set(Timestamp::default()), ..Change::default() };
    scene.table.update(&key, &Condition::Always, &change).await.unwrap();
}

#[seeded::test]
async fn changed_namespace_is_refused_until_the_old_one_is_back() {
    for (old, new, way_back) in [
        ("", "pay", "remove LEASEHOLD_NAMESPACE"),
        ("live", "pay", "set LEASEHOLD_NAMESPACE back to live"),
        ("live", "", "set LEASEHOLD_NAMESPACE back to live"),
    ] {
        let scene = read_under(old).await;
        let changed = deployed(&scene, under(new));
        // A warm process refuses again.
        for _ in 0..2 {
            let text = refusal(&scene, &changed).await;
            assert!(text.contains(way_back), "{text}");
        }
        assert_eq!(handled(&scene, &deployed(&scene, under(old))).await, ["b"]);
    }
}

/// A start time that has expired is no gap, because nothing is read.
#[seeded::test]
async fn refusal_prints_the_readers_own_start() {
    let scene = read_under("").await;
    let time = scene.table.now();
    scene.stream.retain(24 * 60 * MINUTE, false);
    sleep(48 * 60 * MINUTE).await;
    for (start, text) in [
        (Position::Latest, "latest".to_owned()),
        (Position::TrimHorizon, "trim_horizon".to_owned()),
        (Position::AtTimestamp(time), time.to_string()),
    ] {
        let error = refusal(&scene, &deployed(&scene, under("pay").start_at(start))).await;
        let advice = format!("SKIPS or REPEATS records, run `leasehold reset --to {text} --apply`");
        assert!(error.contains(&advice), "{error}");
    }
}

#[seeded::test]
async fn custom_store_starts_afresh_without_the_functions_row() {
    let scene = read_under("").await;
    let (broker, _) = deployed_with_faults(&scene, under("pay"), |_| Meets::Nothing);
    let text = refusal(&scene, &broker).await;
    assert!(text.contains(&format!("delete the row {}", row_key())), "{text}");

    scene.table.remove(&row_key()).await.unwrap();
    assert_eq!(handled(&scene, &broker).await, ["a", "b"]);
}

#[seeded::test]
async fn every_open_shard_needs_a_position() {
    let scene = Scene::new(2);
    handled(&scene, &deployed(&scene, under(""))).await;
    scene.put(&scene.shard(1), ["a"]);
    let changed = deployed(&scene, under("pay"));

    reset(&scene, &scene.shard(0)).await;
    refusal(&scene, &changed).await;
    reset(&scene, &scene.shard(1)).await;
    assert_eq!(handled(&scene, &changed).await, ["a"]);
}

#[seeded::test]
async fn split_between_the_reset_and_the_first_run_refuses_nothing() {
    let scene = read_under("").await;
    reset(&scene, &scene.shard(0)).await;
    let [child, _] = scene.stream.split(&scene.shard(0));
    let [grandchild, _] = scene.stream.split(&child);
    scene.put(&grandchild, ["c"]);

    assert_eq!(handled(&scene, &deployed(&scene, under("pay"))).await, ["a", "b", "c"]);
}

#[seeded::test]
async fn rollback_continues_at_the_old_checkpoints() {
    let scene = read_under("").await;
    reset(&scene, &scene.shard(0)).await;
    assert_eq!(handled(&scene, &deployed(&scene, under("pay"))).await, ["a", "b"]);
    assert_eq!(reads(&scene).await, Some(Value::text("pay/orders")));

    assert_eq!(handled(&scene, &deployed(&scene, under(""))).await, ["b"]);
    let text = refusal(&scene, &deployed(&scene, under("third"))).await;
    assert!(text.contains("those of orders, and third/orders has none"), "{text}");
}

#[seeded::test]
async fn second_stack_and_service_are_not_refused() {
    for owner in [tick_of("0000000b"), OwnerId::unique("service")] {
        let scene = read_under("").await;
        deployed(&scene, under("pay")).run(scene.once().owner(owner)).await.unwrap();
        assert_eq!(scene.notes.take(), ["a", "b"]);
        assert_eq!(reads(&scene).await, Some(Value::text("orders")));
    }
}

#[seeded::test]
async fn bounded_read_is_neither_refused_nor_remembered() {
    let scene = read_under("").await;
    let bounded = under("replay").until(scene.table.now());
    sleep(2 * MINUTE).await;
    assert_eq!(handled(&scene, &deployed(&scene, bounded)).await, ["a", "b"]);
    assert_eq!(reads(&scene).await, Some(Value::text("orders")));
}

/// An earlier release has left no function's row.
#[seeded::test]
async fn upgraded_reader_reads_on_and_is_protected_from_then_on() {
    let scene = read_under("").await;
    scene.table.remove(&row_key()).await.unwrap();
    assert_eq!(handled(&scene, &deployed(&scene, under(""))).await, ["b"]);
    refusal(&scene, &deployed(&scene, under("pay"))).await;
}

#[seeded::test]
async fn reader_that_is_denied_the_row_reads_on() {
    let scene = read_under("").await;
    for (namespace, records) in [("", &["b"][..]), ("pay", &["a", "b"][..])] {
        let (broker, calls) =
            deployed_with_faults(&scene, under(namespace), |_| error_of(StoreErrorKind::Table));
        assert_eq!(handled(&scene, &broker).await, records);
        assert_eq!(calls.load(Ordering::SeqCst), 1);
    }
}

#[seeded::test]
async fn recreated_stream_refuses_nothing_and_replaces_the_row() {
    let scene = read_under("").await;
    let scene = Scene { stream: MemoryStream::new(name(), 1, scene.clock.clone()), ..scene };
    scene.put(&scene.shard(0), ["new"]);

    assert_eq!(handled(&scene, &deployed(&scene, under("pay"))).await, ["new"]);
    let text = refusal(&scene, &deployed(&scene, under("third"))).await;
    assert!(text.contains("back to pay"), "{text}");
}

/// One function reads two streams of one name, which are in different accounts. Both use the same function's row.
#[seeded::test]
async fn stream_of_the_same_name_in_another_account_refuses_nothing() {
    let scene = read_under("").await;
    let foreign = MemoryStream::new(name(), 1, scene.clock.clone());
    let of_foreign_stream = || {
        Scripted::of([(STREAM.to_owned(), foreign.clone())])
            .describing(|found| StreamDescription { arn: OTHER_ARN.to_owned(), ..found })
            .broker(&scene)
            .subscribe(under("other"), scene.notes.handler())
    };

    // Each round is a cold start.
    for (own_records, record) in [(&["b"][..], "x"), (&[][..], "y")] {
        foreign.put(&foreign.shards()[0], record, record).unwrap();
        assert_eq!(handled(&scene, &of_foreign_stream()).await, [record]);
        assert_eq!(reads(&scene).await, Some(Value::text("other/orders")));
        assert_eq!(handled(&scene, &deployed(&scene, under(""))).await, own_records);
    }
}

#[seeded::test]
async fn opened_stream_is_read_while_the_row_fails() {
    let throttle: fn() -> Meets<StoreError> = || error_of(StoreErrorKind::Throttled);
    for fault in [throttle, || Meets::Silence] {
        // The second case is that of an upgraded reader, whose read succeeds, and whose write fails.
        for (is_read_hit, expected_calls) in [(true, 1), (false, 2)] {
            let scene = read_under("").await;
            scene.table.remove(&row_key()).await.unwrap();
            let (broker, calls) = deployed_with_faults(&scene, under(""), move |call| {
                if is_read_hit || call.name() == "UpdateItem" { fault() } else { Meets::Nothing }
            });

            let began = Instant::now();
            assert_eq!(handled(&scene, &broker).await, ["b"]);
            assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
            handled(&scene, &broker).await;
            assert_eq!(calls.load(Ordering::SeqCst), expected_calls);
        }
    }
}

#[seeded::test]
async fn unopened_stream_waits_for_the_row() {
    let scene = read_under("").await;
    let began = Instant::now();
    let (broker, _) = deployed_with_faults(&scene, under("pay"), move |_| {
        if began.elapsed() < 2 * MINUTE {
            error_of(StoreErrorKind::Throttled)
        } else {
            Meets::Nothing
        }
    });

    let error = broker.run(tick(&scene)).await.unwrap_err().to_string();
    assert!(error.contains("not this row"), "{error}");
    assert_eq!(row(&scene, LeaseKey::stream(Some("pay"), STREAM)).await, None);

    // The throttling ends during this run.
    sleep(MINUTE / 2).await;
    refusal(&scene, &broker).await;
}

#[seeded::test]
async fn process_reads_the_row_once_and_writes_only_a_change() {
    let scene = Scene::new(1);
    for expected_calls in [2, 1] {
        let (broker, calls) = deployed_with_faults(&scene, under(""), |_| Meets::Nothing);
        for _ in 0..3 {
            handled(&scene, &broker).await;
        }
        assert_eq!(calls.load(Ordering::SeqCst), expected_calls);
    }
}

/// Otherwise a run of the old deployment could make the row name its own namespace again.
#[seeded::test]
async fn late_write_does_not_replace_a_newer_row() {
    let scene = read_under("").await;
    scene.table.remove(&row_key()).await.unwrap();
    let slow_writes = AtomicUsize::new(0);
    scene.table.fail(move |key, _| {
        let is_first = *key == row_key() && slow_writes.fetch_add(1, Ordering::SeqCst) == 0;
        if is_first { WriteFault::Delay(Duration::from_secs(1)) } else { WriteFault::Pass }
    });
    let newer_run = async {
        sleep(Duration::from_millis(500)).await;
        set_reads(&scene, Value::text("pay/orders")).await;
    };

    let broker = deployed(&scene, under(""));
    let (records, ()) = tokio::join!(biased; handled(&scene, &broker), newer_run);
    assert_eq!(records, ["b"]);
    assert_eq!(reads(&scene).await, Some(Value::text("pay/orders")));
}

/// The function may not write the stream's row, so it has no checkpoints to which a later refusal could lead back.
#[seeded::test]
async fn namespace_that_was_never_opened_is_not_remembered() {
    let scene = Scene::new(1);
    let store = Hooked::new(scene.table.clone()).before(|call| {
        let is_denied = call.is_of_stream() && call.name() == "UpdateItem";
        if is_denied { error_of(StoreErrorKind::Table) } else { Meets::Nothing }
    });
    let broker = Broker::new(scene.stream.clone(), store).clock(scene.clock.clone());
    let broker = broker.subscribe(under("mistyped"), scene.notes.handler());
    broker.run(tick(&scene)).await.unwrap_err();

    scene.put(&scene.shard(0), ["a"]);
    assert_eq!(handled(&scene, &deployed(&scene, under("pay"))).await, ["a"]);
}

#[seeded::test]
async fn malformed_row_refuses_nothing_and_is_replaced() {
    for value in [Value::Number(1), Value::Other("true".to_owned())] {
        let scene = read_under("").await;
        set_reads(&scene, value).await;
        assert_eq!(handled(&scene, &deployed(&scene, under("pay"))).await, ["a", "b"]);
        assert_eq!(reads(&scene).await, Some(Value::text("pay/orders")));
    }
}
