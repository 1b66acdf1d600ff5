//! Lanes, parking and filters cannot see inside an aggregate that stays whole (§aggregates-need-a-choice).

use leasehold::lease::Value;
use leasehold::{Filter, Handler, HandlerError, Record};
use tokio::time::sleep;

use super::*;
use crate::support::Notes;

/// Gets aggregates whole by default, as a handler function does. Notes each payload, or `whole N` for the aggregate N.
struct Function(Notes);

impl Handler for Function {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        for Record { data, sequence, .. } in batch.iter() {
            let text = String::from_utf8(data.to_vec()).unwrap_or(format!("whole {sequence}"));
            self.0.add(batch.shard(), text.as_bytes());
        }
        Ok(Handled::All)
    }

    fn deaggregate(&self) -> bool {
        false
    }
}

/// One run, after the pause that follows a shard's failure.
async fn run(scene: &Scene, subscription: Subscription) -> Result<(), String> {
    sleep(leasehold::lease::RETRY_AFTER_FAILURE).await;
    let handler = Function(scene.notes.clone());
    let broker = scene.broker().subscribe(subscription.start_at(HORIZON), handler);
    broker.run(scene.once()).await.map(drop).map_err(|error| error.to_string())
}

fn lanes() -> Subscription {
    subscription().parallelization_factor(NonZeroUsize::new(10).unwrap())
}

fn parking(letters: &Letters) -> Subscription {
    subscription().on_failure(letters.clone()).park_failing_keys(true)
}

fn purchases() -> Subscription {
    subscription().filter(Filter::parse(r#"{"data":{"purchase":[{"exists":true}]}}"#).unwrap())
}

fn purchase(number: u32) -> String {
    format!(r#"{{"purchase":{number}}}"#)
}

const REFUND: &str = r#"{"refund":2}"#;

#[seeded::test]
async fn shard_waits_before_an_aggregate_until_the_user_has_chosen() {
    let settings = [
        (lanes(), "ParallelizationFactor"),
        (parking(&Letters::default()), "ParkFailingKeys"),
        (purchases(), "Filter"),
    ];
    for (unset, setting) in settings {
        for unpacks in [true, false] {
            let scene = Scene::new(1);
            let shard = scene.shard(0);
            let packed = Aggregate::default().user("k", purchase(2)).user("k", REFUND);
            scene.stream.put(&shard, "k", purchase(1)).unwrap();
            scene.stream.put(&shard, "k", packed.seal()).unwrap();
            scene.stream.put(&shard, "k", purchase(3)).unwrap();
            // Neither the shard's end nor a second run passes the aggregate.
            let [child, _] = scene.stream.split(&shard);
            scene.stream.put(&child, "k", purchase(4)).unwrap();
            for _ in 0..2 {
                let error = run(&scene, unset.clone()).await.unwrap_err();
                assert!(error.contains(setting) && error.contains("set Deaggregate"), "{error}");
                assert!(
                    error.contains("to true, unless the handler needs a sequence number"),
                    "{error}"
                );
                assert!(
                    error.contains("guides/aggregates.md") && !error.contains("false"),
                    "{error}"
                );
                assert_eq!(
                    error.contains("repair any parked keys"),
                    setting.contains("Park"),
                    "{error}"
                );
            }
            assert_eq!(scene.notes.take(), [purchase(1)], "{setting}");

            run(&scene, unset.clone().deaggregate(unpacks)).await.unwrap();
            let mut expected = match (unpacks, setting) {
                (false, _) => vec!["whole 2".to_owned()],
                (true, "Filter") => vec![purchase(2)],
                (true, _) => vec![purchase(2), REFUND.to_owned()],
            };
            expected.extend([purchase(3), purchase(4)]);
            assert_eq!(scene.notes.take(), expected, "{setting}");
        }
    }
}

/// Some producers give an aggregate the key of its first user record, so whole aggregates would go to several lanes.
#[seeded::test]
async fn unpacked_keys_keep_their_order_in_ten_lanes() {
    let scene = Scene::new(1);
    for round in 0..20 {
        let keys = (0..4).map(|n| format!("k{}", (round + n) % 4));
        let packed =
            keys.fold(Aggregate::default(), |all, key| all.user(&key, format!("{key}={round}")));
        scene.stream.put(&scene.shard(0), &format!("k{}", round % 4), packed.seal()).unwrap();
    }
    run(&scene, lanes()).await.unwrap_err();
    run(&scene, lanes().deaggregate(true)).await.unwrap();
    for key in ["k0", "k1", "k2", "k3"] {
        let handled = scene.notes.all().into_iter().filter(|text| text.starts_with(key));
        assert!(handled.eq((0..20).map(|round| format!("{key}={round}"))), "{key}");
    }
}

#[seeded::test]
async fn no_choice_is_needed_unless_a_setting_meets_a_whole_aggregate() {
    let scene = Scene::new(1);
    let mut lookalike = aggregate(2).seal().to_vec();
    *lookalike.last_mut().unwrap() ^= 1;
    scene.stream.put(&scene.shard(0), "a", lookalike).unwrap();
    run(&scene, lanes()).await.unwrap();
    scene.stream.put(&scene.shard(0), "a", aggregate(2).seal()).unwrap();
    run(&scene, subscription()).await.unwrap();
    assert_eq!(scene.notes.take(), ["whole 1", "whole 2"]);

    // A Rust handler gets user records anyway.
    scene.stream.put(&scene.shard(0), "a", aggregate(2).seal()).unwrap();
    scene.broker().subscribe(lanes(), scene.notes.handler()).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.sorted(), ["0", "1"]);
}

/// An earlier release has parked the key that the KPL gives to all aggregates.
#[seeded::test]
async fn parked_aggregates_are_to_be_repaired_first() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.stream.put(&shard, "a", aggregate(2).seal()).unwrap();
    let parked = Edit::Set(["a".to_owned()].into());
    scene.table.edit(&shard, Change { parked, ..Change::default() }).await;
    let error = run(&scene, parking(&letters)).await.unwrap_err();
    assert!(error.contains("pause, and repair any parked keys. Then set Deaggregate"), "{error}");
    assert_eq!(scene.table.row(&shard).await.parked, Some(["a".to_owned()].into()));

    scene.table.edit(&shard, Change { parked: Edit::Remove, ..Change::default() }).await;
    run(&scene, parking(&letters).deaggregate(true)).await.unwrap();
    assert_eq!(scene.notes.take(), ["0", "1"]);
    assert!(letters.0.lock().unwrap().is_empty());
}

/// An earlier release has handled the third record in a faster lane than the second, and has stored that position.
#[seeded::test]
async fn lane_positions_of_whole_aggregates_lose_nothing() {
    for (unpacks, expected) in [(false, &["whole 2"][..]), (true, &["fast", "slow"])] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.put(&shard, "slow", "first").unwrap();
        for key in ["slow", "fast"] {
            scene.stream.put(&shard, key, Aggregate::default().user(key, key).seal()).unwrap();
        }
        let fails_on_second = each(|record: Record| {
            std::future::ready(if record.sequence.as_str() == "2" {
                Err("bad".into())
            } else {
                Ok(())
            })
        });
        let earlier = lanes().start_at(HORIZON).deaggregate(false);
        scene.broker().subscribe(earlier, fails_on_second).run(scene.once()).await.unwrap_err();
        let stored = scene.table.attribute(&shard, "lanes").await;
        let Some(Value::Map(stored)) = stored else { panic!("no positions") };
        assert!(format!("{stored:?}").contains("3.0"), "{stored:?}");

        let error = run(&scene, lanes()).await.unwrap_err();
        assert!(error.contains("waits before the aggregate 2"), "{error}");
        run(&scene, lanes().deaggregate(unpacks)).await.unwrap();
        assert_eq!(scene.notes.sorted(), expected);
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
    }
}

#[seeded::test]
async fn bounded_read_ends_before_an_aggregate_only_if_it_excludes_it() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["before"]);
    let time = |secs: i64| leasehold::time::Timestamp::from_secs(1_800_000_000 + secs);
    sleep(Duration::from_secs(20)).await;
    scene.stream.put(&scene.shard(0), "a", aggregate(1).seal()).unwrap();
    sleep(Duration::from_secs(200)).await;
    run(&scene, lanes().until(time(10))).await.unwrap();
    run(&scene, lanes().until(time(30))).await.unwrap_err();
    run(&scene, lanes().until(time(30)).deaggregate(true)).await.unwrap();
    assert_eq!(scene.notes.take(), ["before", "0"]);
}
