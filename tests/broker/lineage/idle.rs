//! The calls that an idle run makes (§quiet-costs-little).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use leasehold::lease::Condition;
use leasehold::{Broker, Outcome, Position, Run, Subscription};

use super::secs;
use crate::support::hooked::{Hooked, StoreCall};
use crate::support::scripted::Meets;
use crate::support::{Scene, Table, is_release, is_renewal, name};

/// How often each call was made.
type Calls = Arc<Mutex<BTreeMap<&'static str, usize>>>;

/// A table that counts its calls.
fn counted(table: &Table, calls: &Calls) -> Hooked<Table> {
    let calls = calls.clone();
    Hooked::new(table.clone()).before(move |call| {
        let count = |kind, n| *calls.lock().unwrap().entry(kind).or_default() += n;
        match call {
            StoreCall::Now => {}
            StoreCall::Read(_) if call.is_of_stream() => count("reads of the stream's row", 1),
            StoreCall::Read(keys) => {
                count("looks", 1);
                count("rows", keys.len());
            }
            StoreCall::Update(_, Condition::Free { .. }, _) => count("takes", 1),
            StoreCall::Update(_, Condition::Held { .. }, change) if is_release(change) => {
                count("releases", 1);
            }
            StoreCall::Update(_, Condition::Held { .. }, change) if is_renewal(change) => {
                count("renewals", 1);
            }
            StoreCall::Update(..) if call.is_of_stream() => count("opens of the stream's row", 1),
            StoreCall::Update(..) => count("other writes", 1),
        }
        Meets::Nothing
    })
}

/// The run lasts 60 s, of which 5 are the shutdown margin.
#[seeded::test]
async fn idle_run_makes_only_the_expected_calls() {
    let scene = Scene::new(100);
    let calls = Calls::default();
    let store = || counted(&scene.table, &calls);
    let run = || async {
        let subscription = Subscription::new(name()).start_at(Position::Latest);
        let broker = Broker::new(scene.stream.clone(), store()).clock(scene.clock.clone());
        let broker = broker.subscribe(subscription, scene.notes.handler());
        let before = scene.stream.calls();
        calls.lock().unwrap().clear();
        let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
        let mut source = scene.stream.calls();
        for (call, count) in &mut source {
            *count -= before.get(call).copied().unwrap_or_default();
        }
        (summary, source, calls.lock().unwrap().clone())
    };
    // The table's first run, and then a later one.
    for opens in [1, 0] {
        let (summary, mut source, mut table) = run().await;
        assert_eq!(summary.shards.len(), 100);
        assert!(summary.shards.iter().all(|shard| shard.outcome == Outcome::Released));
        let mut take = |call| source.remove(call).unwrap_or_default();
        // A later run reuses the stored iterators (§resume).
        assert_eq!((take("describe"), take("iterator")), (1, 100 * opens));
        let listings = take("list_shards");
        assert!(
            (1..=2).contains(&listings),
            "one, and one a minute, up to a tenth early: {listings}"
        );
        let polls = take("records");
        assert!((54 * 100..=56 * 100).contains(&polls), "one a second and shard: {polls}");
        assert!(source.is_empty(), "{source:?}");

        let mut take = |call| table.remove(call).unwrap_or_default();
        assert_eq!((take("takes"), take("renewals"), take("releases")), (100, 18 * 100, 100));
        assert_eq!(
            (take("looks"), take("rows")),
            (1, 100),
            "one scan, after which the run owns every row"
        );
        // One read to open the stream, one before the first acquisition, and one every 4.5 s of the
        // 55 to check for a pause (§pause).
        assert_eq!(take("reads of the stream's row"), 2 + 12);
        // The first run stores the stream's identity, and then how it is consumed.
        assert_eq!(take("opens of the stream's row") as u64, 2 * opens);
        assert!(table.is_empty(), "{table:?}");
    }
}

#[seeded::test]
async fn catch_up_over_100_quiet_shards_ends_within_3_s() {
    let scene = Scene::new(100);
    let broker = scene.noting(Position::Latest);
    for _ in 0..2 {
        let began = tokio::time::Instant::now();
        broker.run(scene.once()).await.unwrap();
        assert!(began.elapsed() < secs(3), "{:?}", began.elapsed());
        tokio::time::advance(secs(60)).await;
    }
}
