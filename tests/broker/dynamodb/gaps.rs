//! Which expired shards are gaps, and what is read before it expires (§gap-is-wanted, §gap-is-stored).

use std::collections::VecDeque;

use leasehold::OnGap;
use leasehold::handler::Count;
use leasehold_testkit::streams::Listing;

use super::*;
use crate::support::gap_at;

const HOUR: Duration = Duration::from_secs(3_600);

/// Ages a table whose shards roll over every four hours.
struct Aging {
    table: Table,
    hour: u64,
    /// The shards that have not expired, each with the hour in which it was opened.
    shards: VecDeque<(u64, String)>,
}

impl Aging {
    fn of(scene: &Scene) -> Self {
        let shards = scene.table.open_shards().into_iter().map(|shard| (0, shard)).collect();
        Self { table: scene.table.clone(), hour: 0, shards }
    }

    /// All changes must be made at the start of a shard's life.
    async fn wait(&mut self, hours: u64) {
        for _ in 0..hours {
            sleep(HOUR).await;
            self.hour += 1;
            for shard in self.table.open_shards().iter().filter(|_| self.hour.is_multiple_of(4)) {
                self.shards.push_back((self.hour, self.table.roll_over(shard)));
            }
            for (opened, shard) in &self.shards {
                match self.hour - opened {
                    24 => self.table.trim(shard),
                    28 => self.table.remove(shard),
                    _ => {}
                }
            }
            self.shards.retain(|(opened, _)| self.hour - opened < 28);
        }
    }

    /// The ids of the oldest shards, as a command names them.
    fn oldest(&self) -> String {
        let oldest = self.shards.iter().filter(|(opened, _)| *opened == self.shards[0].0);
        oldest.map(|(_, shard)| shard.as_str()).collect::<Vec<_>>().join(",")
    }
}

fn failing() -> Subscription {
    orders().on_gap(OnGap::Fail)
}

#[seeded::test]
async fn runs_keep_failing_after_an_outage_and_name_the_waiting_shards() {
    for hours in [25, 29, 60] {
        let scene = Scene::new(2);
        let mut aging = Aging::of(&scene);
        scene.put("a");
        scene.run(failing(), until_caught_up()).await.unwrap();
        scene.put("a");
        aging.wait(hours).await;
        scene.put("a");
        for _ in 0..3 {
            let error = scene.run(failing(), until_caught_up()).await.unwrap_err().to_string();
            let command = format!("reset --shard {} --to trim_horizon --apply", aging.oldest());
            assert!(error.contains(&command), "after {} h: {error}", aging.hour);
            assert_eq!(scene.handled(), "a");
            aging.wait(4).await;
        }
    }
}

#[seeded::test]
async fn errors_name_no_command_without_a_table() {
    let scene = Scene::new(1);
    let mut aging = Aging::of(&scene);
    let source = DynamoStreamsSource::new(&in_process::config(&scene.service));
    let leases = MemoryLeaseStore::with_clock(scene.clock.clone());
    let broker = Broker::new(source, leases).clock(scene.clock.clone()).subscribe(failing(), Count);
    let assert_fails_with = async |fact: &str| {
        let error = broker.run(until_caught_up()).await.unwrap_err().to_string();
        assert!(error.contains(fact) && !error.contains("`leasehold"), "{error}");
    };
    scene.put("a");
    broker.run(until_caught_up()).await.unwrap();
    scene.put("a");
    aging.wait(29).await;
    assert_fails_with("LEASEHOLD_ON_GAP=continue").await;

    scene.table.disable();
    scene.table.remove_stream();
    scene.service.enable("orders", 1);
    assert_fails_with("was replaced").await;
}

#[seeded::test]
async fn a_gap_that_runs_have_passed_does_not_stop_later_ones() {
    let scene = Scene::new(1);
    let mut aging = Aging::of(&scene);
    scene.put("a");
    scene.catch_up().await;
    aging.wait(29).await;
    assert!(scene.catch_up().await.gaps > 0);
    assert!(gap_at(&scene.leases, STREAM).await.is_some());
    scene.put("b");
    aging.wait(4).await;
    assert_eq!(scene.run(failing(), until_caught_up()).await.unwrap().gaps, 0);
    assert_eq!(scene.handled(), "ab");
}

#[seeded::test]
async fn a_parent_that_expires_soon_after_the_first_run_stops_its_child() {
    let scene = Scene::new(1);
    let parent = scene.shard();
    scene.put("a");
    let until = scene.now() + secs(5);
    sleep(secs(600)).await;
    scene.put("b");
    scene.table.roll_over(&parent);
    sleep(23 * HOUR).await;
    scene.put("c");
    scene.run(failing().until(until), until_caught_up()).await.unwrap();
    sleep(2 * HOUR).await;
    scene.table.remove(&parent);
    let error = scene.run(failing(), until_caught_up()).await.unwrap_err().to_string();
    assert!(error.contains(&format!("--shard {} ", scene.shard())), "{error}");
    assert_eq!(scene.handled(), "a");
}

#[seeded::test]
async fn a_bounded_read_that_has_ended_does_not_fail_when_its_shards_expire() {
    for subscription in [failing(), orders()] {
        let scene = Scene::new(1);
        let mut aging = Aging::of(&scene);
        scene.put("a");
        let bounded = subscription.until(scene.now() + secs(5));
        for _ in 0..5 {
            scene.run(bounded.clone(), Run::lasting(secs(100))).await.unwrap();
            aging.wait(20).await;
        }
        assert_eq!((&*scene.handled(), gap_at(&scene.leases, STREAM).await), ("a", None));
    }
}

#[seeded::test]
async fn a_lost_change_is_reported_although_no_later_one_exists() {
    let scene = Scene::new(1);
    scene.put("a");
    scene.catch_up().await;
    scene.put("b");
    sleep(25 * HOUR).await;
    scene.table.trim(&scene.shard());
    assert_eq!(scene.run_during(30, async {}).await.gaps, 1);
    scene.put("c");
    assert_eq!((scene.catch_up().await.gaps, &*scene.handled()), (0, "ac"));
    assert!(gap_at(&scene.leases, STREAM).await.is_some());
}

/// Three quiet hours, and then a break of 22 hours.
#[seeded::test]
async fn an_idle_tables_gap_is_counted_but_not_stored() {
    let scene = Scene::new(1);
    scene.put("a");
    scene.catch_up().await;
    sleep(3 * HOUR).await;
    scene.catch_up().await;
    sleep(22 * HOUR).await;
    scene.table.trim(&scene.shard());
    scene.put("b");
    assert_eq!((scene.catch_up().await.gaps, &*scene.handled()), (1, "ab"));
    assert_eq!(gap_at(&scene.leases, STREAM).await, None);
}

/// The changes expire during the first call, and no earlier run has stored how far behind the shard is.
#[seeded::test]
async fn changes_that_expire_under_a_new_reader_are_stored_as_a_gap() {
    let scene = Scene::new(1);
    for _ in 0..20 {
        scene.put("a");
        scene.table.idle(&scene.shard(), 1);
    }
    sleep(24 * HOUR - secs(60)).await;
    let expiry = async {
        sleep(secs(120)).await;
        scene.table.trim(&scene.shard());
    };
    let run = scene.run_slowly(orders().batch_size(1), Run::lasting(secs(600)), secs(180));
    let (summary, ()) = tokio::join!(run, expiry);
    assert_eq!(summary.unwrap().gaps, 1);
    assert!(scene.handled().len() < 20);
    assert!(gap_at(&scene.leases, STREAM).await.is_some());
}

#[seeded::test]
async fn a_new_reader_has_no_gap_in_a_listed_shard_that_has_just_expired() {
    for (start, expected) in [(Position::Latest, "c"), (Position::TrimHorizon, "bc")] {
        let scene = Scene::new(1);
        let oldest = scene.shard();
        scene.put("a");
        scene.table.roll_over(&oldest);
        sleep(24 * HOUR).await;
        scene.put("b");
        sleep(secs(10)).await;
        scene.table.remove(&oldest);
        scene.table.list(&oldest, Listing::Lingering);
        for change in ["", "c"] {
            scene.put(change);
            let summary = scene.run(failing().start_at(start), until_caught_up()).await.unwrap();
            assert_eq!(summary.gaps, 0);
        }
        assert_eq!(scene.handled(), expected);
    }
}

#[seeded::test]
async fn the_stream_of_a_deleted_or_restored_table_is_read_to_its_end() {
    for end in [Table::delete_table, Table::restore] {
        let scene = Scene::new(1);
        scene.put("a");
        scene.catch_up().await;
        scene.put("b");
        end(&scene.table);
        let error = scene.run(orders(), until_caught_up()).await.unwrap_err().to_string();
        assert!(error.contains("was read to its end"), "{error}");
        assert_eq!(scene.handled(), "ab");
        scene.table.remove_stream();
        let error = scene.run(orders(), until_caught_up()).await.unwrap_err().to_string();
        assert!(error.contains("table orders"), "{error}");
    }
}
