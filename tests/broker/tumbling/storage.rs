//! §state-with-checkpoint: how a window's state is stored with the checkpoint.

use std::collections::BTreeMap;

use leasehold::Aggregate;
use leasehold::lease::Edit;
use leasehold_testkit::seed;
use tokio::time::timeout;

use super::replays::Queue;
use super::*;
use crate::support::warnings::Warnings;

/// A padding that puts the state into rows of its own.
const LARGE: usize = 2_000;

#[seeded::test]
async fn a_window_outlasts_its_runs() {
    for (padding, rows) in [(0, 0), (LARGE, 1), (900_000, 4)] {
        let site = Site::new(1);
        for word in ["a", "b", "c"] {
            site.put(word);
            site.run(Run::lasting(secs(15)), padding).await;
            assert_eq!(site.table.state_rows().await.len(), rows, "replaced states are deleted");
        }
        site.run(Run::lasting(secs(100)), padding).await;
        assert_eq!(site.calls.results(), ["0: a b c"]);
        assert_eq!((site.calls.all().len(), site.table.state_rows().await), (4, vec![]));
    }
}

/// The cost in docs/guides/windows.md.
#[seeded::test]
async fn large_state_is_written_rarely_and_only_if_changed() {
    for (length, produces_for, writes) in [(900, 600, 17..=21), (900, 1, 1..=1), (20, 600, 1..=2)] {
        let site = Site::new(1);
        let broker =
            site.broker(minutes().tumbling_window(secs(length)), site.calls.handler(LARGE));
        let produce = async {
            for _ in 0..produces_for {
                site.put("a");
                sleep(secs(1)).await;
            }
        };
        tokio::join!(broker.run(Run::lasting(secs(600))), produce).0.unwrap();
        let written = site.table.written.lock().unwrap().len();
        assert!(writes.contains(&written), "{written} writes with windows of {length} s");
    }
}

#[seeded::test]
async fn unsaved_state_holds_back_the_checkpoint_but_keeps_the_lease() {
    let (mut site, warnings) = (Site::new(1), Warnings::listen());
    site.put("a");
    site.run(once(), LARGE).await;
    site.put("b");
    site.fail(|_, key| if is_state(key) { Fault::Denied } else { Fault::None });
    site.run(Run::lasting(secs(50)), LARGE).await;
    assert_eq!(site.stored("checkpoint").await, Some(Value::text("1")));
    assert!(warnings.text().contains("window_state_not_saved"), "{}", warnings.text());

    site.fail(|_, _| Fault::None);
    site.run(Run::lasting(secs(100)), LARGE).await;
    assert_eq!(site.calls.results(), ["0: a b"]);
}

#[seeded::test]
async fn a_role_that_may_not_delete_loses_nothing() {
    let (mut site, warnings) = (Site::new(1), Warnings::listen());
    site.fail(|action, _| if action == "DeleteItem" { Fault::Denied } else { Fault::None });
    site.put("a");
    site.run(once(), LARGE).await;
    site.run(Run::lasting(secs(150)), LARGE).await;
    assert_eq!(
        (site.calls.results(), site.table.state_rows().await.len()),
        (vec!["0: a".into()], 1)
    );
    assert!(warnings.text().contains("window_state_not_deleted"), "{}", warnings.text());
}

#[seeded::test]
async fn a_stale_owners_write_does_not_change_its_successors_state() {
    let mut site = Site::new(1);
    site.put("a");
    site.fail(|_, key| if is_state(key) { Fault::Late(secs(30)) } else { Fault::None });
    site.run(once(), LARGE).await;
    site.fail(|_, _| Fault::None);
    site.put("b");
    site.run(once(), LARGE).await;
    site.at(130_000).await;
    assert_eq!(site.table.state_rows().await.len(), 2, "the late write has landed");
    site.run(once(), LARGE).await;
    assert_eq!(site.calls.results(), ["0: a b"]);
}

#[seeded::test]
async fn missing_state_fails_its_shard() {
    let site = Site::new(1);
    site.put("a");
    site.run(once(), LARGE).await;
    site.table.store.delete(&site.table.state_rows().await[0]);
    let window = site.stored("window").await;
    site.put("b");
    let error = site.broker(minutes(), site.calls.handler(0)).run(once()).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("is missing") && text.contains("leasehold reset"), "{text}");
    assert_eq!((site.calls.all().len(), site.stored("window").await), (1, window));
}

/// Other software moves the checkpoint and leaves the attribute.
#[seeded::test]
async fn a_window_is_void_at_another_checkpoint() {
    let (site, warnings) = (Site::new(1), Warnings::listen());
    site.put("a b");
    site.run(once(), LARGE).await;
    let rewind = Change { checkpoint: Edit::Set("1".parse().unwrap()), ..Change::default() };
    site.table
        .update(&LeaseKey::shard(None, STREAM, SHARD), &Condition::Always, &rewind)
        .await
        .unwrap();
    site.run(Run::lasting(secs(150)), 0).await;
    assert_eq!(
        (site.calls.results(), site.table.state_rows().await),
        (vec!["0: b".into()], vec![])
    );
    assert!(warnings.text().contains("window_discarded"), "{}", warnings.text());
}

#[seeded::test]
async fn parked_key_keeps_state_and_checkpoint_in_step() {
    let site = Site::new(1);
    let park = Change { parked: Edit::Add(["x".to_owned()].into()), ..Change::default() };
    site.table
        .update(&LeaseKey::shard(None, STREAM, SHARD), &Condition::Always, &park)
        .await
        .unwrap();
    site.put("a x b");
    // Without a destination, the parked record blocks the shard.
    site.broker(minutes(), site.calls.handler(0)).run(Run::lasting(secs(30))).await.unwrap_err();
    let broker = site.broker(minutes().on_failure(Queue), site.calls.handler(0));
    broker.run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a b"]);
}

/// The payloads of each shard and window.
type Totals = BTreeMap<(String, u64), Vec<String>>;

/// Puts records and aggregates into all shards for five minutes, and splits one meanwhile.
async fn produce(site: &Site, rng: &mut fastrand::Rng) -> Totals {
    let (mut open, mut totals) = (site.stream.shards(), Totals::new());
    for number in 0..300 {
        if number == 140 {
            let parent = open.remove(0);
            open.extend(site.stream.split(&parent));
        }
        let shard = rng.choice(&open).unwrap();
        let payloads: Vec<_> =
            (0..rng.usize(1..5)).map(|user| format!("{number}.{user}")).collect();
        let data = match payloads.as_slice() {
            [plain] => plain.clone().into(),
            users => {
                users.iter().fold(Aggregate::default(), |all, it| all.user("k", it.clone())).seal()
            }
        };
        site.stream.put(shard, "k", data).unwrap();
        let start = site.clock.wall().since(EPOCH).as_secs() / 60 * 60;
        totals.entry((shard.clone(), start)).or_default().extend(payloads);
        sleep(Duration::from_millis(rng.u64(..2_000))).await;
    }
    totals
}

/// Starts one run after another for five minutes, and kills half of them.
async fn run_and_kill(site: &Site, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed::of_case(seed));
    let (calls, handler_rng) = (site.calls.clone(), Mutex::new(rng.fork()));
    let handler = Arc::new(move |batch: Batch| {
        let mut rng = handler_rng.lock().unwrap();
        let (calls, time, fails) = (calls.clone(), rng.u64(..400), rng.u8(..20) == 0);
        let padding = if rng.u8(..4) == 0 { 0 } else { LARGE };
        async move {
            calls.collect(&batch, batch.len(), padding)?;
            sleep(Duration::from_millis(time)).await;
            if fails { Err(HandlerError::new("by chance")) } else { Ok(()) }
        }
    });
    while site.clock.wall() < EPOCH + secs(300) {
        let (length, killed_after) = (secs(rng.u64(10..60)), secs(rng.u64(1..70)));
        let broker = site.broker(minutes().batch_size(3), handler.clone());
        let _ = timeout(killed_after, broker.run(Run::lasting(length).seed(rng.u64(..)))).await;
        // A run that finds nothing to take returns at once, and the paused clock would never advance.
        sleep(Duration::from_millis(100)).await;
    }
}

#[seeded::test]
async fn totals_are_exact_across_crashes_late_writes_and_a_split() {
    let mut repeated = 0;
    let histories = crate::support::cases().div_ceil(75);
    for seed in 0..u64::from(histories) {
        let (mut site, mut rng) = (Site::new(2), fastrand::Rng::with_seed(seed::of_case(seed)));
        let faults = Mutex::new(rng.fork());
        site.fail(move |_, _| match faults.lock().unwrap().u64(..200) {
            delay @ ..15 => Fault::Late(secs(delay)),
            15..30 => Fault::LostReply,
            _ => Fault::None,
        });
        let runs = [rng.u64(..), rng.u64(..)].map(|seed| run_and_kill(&site, seed));
        let (expected, _) =
            tokio::join!(produce(&site, &mut rng), futures_util::future::join_all(runs));
        site.fail(|_, _| Fault::None);
        site.run(Run::lasting(secs(400)), LARGE).await;

        let (finals, others): (Vec<_>, Vec<_>) =
            site.calls.all().into_iter().partition(|call| call.is_final);
        let mut found = Totals::new();
        for Call { shard, window, state, .. } in finals {
            let key = (shard, window.0);
            assert_eq!(Some(&state), expected.get(&key), "seed {seed}, {key:?}");
            found.insert(key, state);
        }
        assert_eq!(found, expected, "seed {seed}");
        repeated += others.iter().map(|call| call.records.len()).sum::<usize>()
            - expected.values().flatten().count();
    }
    assert!(4 * repeated > 50 * histories as usize, "only {repeated} records were repeated");
}
