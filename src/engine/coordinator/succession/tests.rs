//! §new-deployment-takes-over: schedules of ticks across a deployment, on a paused clock.

use std::collections::BTreeMap;
use std::future::ready;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::broker::Broker;
use crate::engine::testing::{SharedStreams, SharedTable};
use crate::handler::{Batch, HandlerError};
use crate::lease::deployment::DeploymentId;
use crate::lease::extras::ExtraChange;
use crate::lease::load::OwnerLoad;
use crate::lease::{
    AtCheckpoint, Change, Condition, Edit, LeaseKey, LeaseStore, MemoryLeaseStore, OwnerId,
    RETRY_AFTER_FAILURE, ShardFailure, rows,
};
use crate::record::position::Position;
use crate::report::error::Error;
use crate::report::summary::{Reason, Summary};
use crate::source::MemoryStream;
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::time::{Clock, TestClock, Timestamp};

const SHARDS: usize = 4;
const OLD: DeploymentId = DeploymentId { function: 1, digest: 1 };
const NEW: DeploymentId = DeploymentId { function: 1, digest: 2 };
const OTHER_FUNCTION: DeploymentId = DeploymentId { function: 2, digest: 3 };

const TICK: Duration = Duration::from_secs(60);
const TAKE_OVER: Duration = Duration::from_secs(15);

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The template's defaults.
fn shipped(run: Run) -> Run {
    run.relay(secs(130)).max_runs(NonZeroUsize::new(5).unwrap())
}

fn balanced(run: Run) -> Run {
    run
}

/// A relay whose runs hold half of the shards each.
fn halves(run: Run) -> Run {
    run.relay(secs(130)).max_shards(NonZeroUsize::new(SHARDS / 2).unwrap())
}

/// What the handlers of all runs share.
#[derive(Default)]
struct Target {
    /// The name of the run that handled each record, in order.
    handled: Vec<(String, u64)>,
    /// The run whose calls are denied.
    denies: Option<&'static str>,
    call_time: Duration,
}

struct Site {
    clock: Arc<TestClock>,
    streams: Vec<(&'static str, MemoryStream)>,
    table: SharedTable,
    target: Arc<Mutex<Target>>,
    put: u64,
}

type Started = JoinHandle<Result<Summary, Error>>;

impl Site {
    fn new(names: &[&'static str]) -> Self {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = |name: &&'static str| {
            (*name, MemoryStream::new(name.parse().unwrap(), SHARDS, clock.clone()))
        };
        let table = Arc::new(MemoryLeaseStore::with_clock(clock.clone()));
        Self {
            streams: names.iter().map(stream).collect(),
            table: SharedTable::new(table, || sleep(Duration::from_millis(5))),
            clock,
            target: Arc::default(),
            put: 0,
        }
    }

    fn tick(&self, name: &str, deployment: DeploymentId, settings: fn(Run) -> Run) -> Started {
        let run = settings(Run::lasting(secs(900)).named(name).seed(1));
        let owner = deployment.owner(name, self.clock.wall(), run.recovers);
        self.start(run.owner(owner))
    }

    fn start(&self, run: Run) -> Started {
        let target = self.target.clone();
        let name = run.name.clone();
        let handler = move |batch: Batch| {
            let target = target.clone();
            let name = name.clone();
            async move {
                if target.lock().unwrap().denies == Some(&name) {
                    return Err(HandlerError::unavailable("403"));
                }
                let call_time = target.lock().unwrap().call_time;
                sleep(call_time).await;
                let number = |data| std::str::from_utf8(data).unwrap().parse().unwrap();
                let handled = batch.iter().map(|record| (name.clone(), number(&record.data)));
                target.lock().unwrap().handled.extend(handled);
                Ok(())
            }
        };
        let source = SharedStreams::new(self.streams.clone(), |page| ready(Ok(page)));
        let subscribe =
            |(name, _): &(&str, _)| Subscription::new(*name).start_at(Position::TrimHorizon);
        let broker = Broker::new(source, self.table.clone()).clock(self.clock.clone());
        let broker = broker.subscribe_all(self.streams.iter().map(subscribe), handler);
        tokio::spawn(async move { broker.run(run).await })
    }

    /// Puts a record into every shard, and lets so much time pass.
    async fn pass(&mut self, time: Duration) {
        for (_, stream) in &self.streams {
            for shard in stream.shards() {
                self.put += u64::from(stream.put(&shard, "key", self.put.to_string()).is_some());
            }
        }
        sleep(time).await;
    }

    /// How many shards each run holds, by its name.
    async fn holders(&self) -> Vec<(String, usize)> {
        let keys = self.streams.iter().flat_map(|(name, stream)| {
            stream.shards().into_iter().map(|shard| LeaseKey::shard(None, name, &shard))
        });
        let mut holders = BTreeMap::new();
        for row in self.table.rows(&Vec::from_iter(keys)).await.unwrap() {
            let Some(owner) = row.unwrap().and_then(|row| row.owner) else { continue };
            *holders.entry(name_of(&owner)).or_default() += 1;
        }
        holders.into_iter().collect()
    }

    async fn assert_held(&self, expected: &[(&str, usize)]) {
        let expected: Vec<_> =
            expected.iter().map(|(name, held)| (name.to_string(), *held)).collect();
        assert_eq!(self.holders().await, expected);
    }

    async fn standby(&self) -> Option<String> {
        let row = self.table.rows(&[LeaseKey::stream(None, "orders")]).await.unwrap().remove(0);
        Some(name_of(&row.unwrap()?.live_claim(self.clock.wall())?.by))
    }

    fn assert_each_record_once(&self) {
        let target = self.target.lock().unwrap();
        let mut numbers: Vec<_> = target.handled.iter().map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..self.put));
    }
}

fn name_of(owner: &OwnerId) -> String {
    owner.as_str().split('/').next().unwrap().to_owned()
}

/// The summary of a run that has already ended without an error.
async fn ended(run: Started) -> Summary {
    timeout(Duration::ZERO, run).await.expect("the run has ended").unwrap().unwrap()
}

#[seeded::test]
async fn the_first_tick_replaces_a_run_whose_target_denies_it() {
    let catching_up = |run| shipped(run).stop_when_caught_up(true);
    for settings in [shipped, balanced, catching_up] {
        let mut site = Site::new(&["orders", "clicks"]);
        let old = site.tick("old", OLD, shipped);
        site.pass(secs(5)).await;
        site.target.lock().unwrap().denies = Some("old");
        site.pass(TICK).await;
        site.assert_held(&[("old", 2 * SHARDS)]).await;
        let new = site.tick("new", NEW, settings);
        site.pass(TAKE_OVER).await;
        site.assert_each_record_once();
        let old = ended(old).await;
        assert_eq!((old.reason, old.lost), (Reason::Superseded, 0));
        new.abort();
    }
}

#[seeded::test]
async fn the_call_under_way_finishes_before_the_hand_over() {
    let mut site = Site::new(&["orders"]);
    site.target.lock().unwrap().call_time = secs(40);
    let old = site.tick("old", OLD, shipped);
    site.pass(secs(5)).await;
    site.target.lock().unwrap().call_time = Duration::ZERO;
    site.tick("new", NEW, shipped);
    site.pass(secs(34)).await;
    site.assert_held(&[("old", SHARDS)]).await;
    sleep(secs(5)).await;
    site.assert_held(&[("new", SHARDS)]).await;
    site.assert_each_record_once();
    assert_eq!(ended(old).await.records, SHARDS as u64);
}

#[seeded::test]
async fn a_balanced_tick_replaces_all_earlier_runs() {
    let mut site = Site::new(&["orders"]);
    let first = site.tick("old-1", OLD, balanced);
    site.pass(TICK).await;
    let second = site.tick("old-2", OLD, balanced);
    site.pass(TICK).await;
    site.assert_held(&[("old-1", 2), ("old-2", 2)]).await;
    site.tick("new", NEW, balanced);
    site.pass(TAKE_OVER).await;
    site.assert_held(&[("new", SHARDS)]).await;
    for old in [first, second] {
        assert_eq!(ended(old).await.reason, Reason::Superseded);
    }
}

#[seeded::test]
async fn a_tick_keeps_to_its_limit_and_a_superseded_run_acquires_nothing_more() {
    let mut site = Site::new(&["orders"]);
    let old = site.tick("old", OLD, shipped);
    site.pass(TICK).await;
    let new = site.tick("new-1", NEW, halves);
    site.pass(TAKE_OVER).await;
    site.assert_held(&[("new-1", 2), ("old", 2)]).await;

    new.abort();
    sleep(TICK).await;
    site.assert_held(&[("new-1", 2), ("old", 2)]).await;
    site.tick("new-2", NEW, halves);
    site.pass(TICK).await;
    site.assert_held(&[("new-2", 2), ("old", 2)]).await;
    site.tick("new-3", NEW, halves);
    site.pass(TAKE_OVER).await;
    site.assert_held(&[("new-2", 2), ("new-3", 2)]).await;
    assert_eq!(ended(old).await.reason, Reason::Superseded);
}

#[seeded::test]
async fn a_scaled_out_relay_is_replaced_one_run_per_tick() {
    let mut site = Site::new(&["orders", "clicks"]);
    for name in ["old-1", "old-2"] {
        site.tick(name, OLD, halves);
        site.pass(TICK).await;
    }
    site.tick("new-1", NEW, shipped);
    site.pass(TICK).await;
    site.assert_held(&[("new-1", SHARDS), ("old-2", SHARDS)]).await;
    site.tick("new-2", NEW, shipped);
    site.pass(TAKE_OVER).await;
    site.assert_held(&[("new-1", SHARDS), ("new-2", SHARDS)]).await;
    site.assert_each_record_once();
}

#[seeded::test]
async fn a_superseded_standby_ends_and_a_new_one_takes_its_place() {
    let with_standby = |run| shipped(run).standby(true);
    for (owner, successor) in [(OLD, "new-2"), (OTHER_FUNCTION, "new-1")] {
        let mut site = Site::new(&["orders"]);
        site.tick("owner", owner, with_standby);
        site.pass(TICK).await;
        let standby = site.tick("standby", OLD, with_standby);
        // A claim that coincides with the standby's renewal is rejected, and only the next tick would take the place.
        site.pass(TICK + secs(1)).await;
        assert_eq!(site.standby().await.unwrap(), "standby");
        site.tick("new-1", NEW, with_standby);
        site.pass(TAKE_OVER).await;
        assert_eq!(ended(standby).await.records, 0);
        site.pass(TICK).await;
        site.tick("new-2", NEW, with_standby);
        site.pass(TICK).await;
        assert_eq!(site.standby().await.unwrap(), successor);
    }
}

#[seeded::test]
async fn a_relay_standby_of_the_old_deployment_does_not_inherit_the_shards() {
    // The tick comes before the old run's release, or just after it.
    for delay in [secs(30), Duration::from_millis(54_900), Duration::from_millis(55_200)] {
        let mut site = Site::new(&["orders"]);
        site.tick("old", OLD, shipped);
        site.pass(secs(840)).await;
        let standby = site.tick("standby", OLD, shipped);
        site.pass(delay).await;
        site.tick("new", NEW, shipped);
        site.pass(TAKE_OVER).await;
        site.assert_held(&[("new", SHARDS)]).await;
        assert_eq!(ended(standby).await.reason, Reason::Superseded);
        site.assert_each_record_once();
    }
}

#[seeded::test]
async fn runs_that_supersede_nothing_write_no_lease() {
    // A laptop, a service and other software all have plain owner ids.
    let plain = |site: &Site, name| site.start(shipped(Run::lasting(secs(900)).named(name)));
    let mut site = Site::new(&["orders"]);
    site.tick("old", OLD, shipped);
    site.pass(TICK).await;
    // The one write of a function's first run is that of the function's row (§namespace-change-refused).
    let others = [
        (site.tick("unchanged", OLD, shipped), 0),
        (site.tick("other", OTHER_FUNCTION, shipped), 1),
        (site.tick("recovery", NEW, |run| shipped(run).recover(true)), 0),
        (plain(&site, "plain"), 0),
    ];
    site.pass(TICK).await;
    site.assert_held(&[("old", SHARDS)]).await;
    for (other, writes) in others {
        let summary = ended(other).await;
        assert_eq!((summary.reason, summary.lease_writes), (Reason::NothingToTake, writes));
    }

    let mut site = Site::new(&["orders"]);
    plain(&site, "plain");
    site.pass(TICK).await;
    let new = site.tick("new", NEW, shipped);
    site.pass(TICK).await;
    assert_eq!(ended(new).await.lease_writes, 1);
}

#[seeded::test]
async fn alternating_versions_cost_one_hand_over_per_tick() {
    for settings in [shipped, balanced] {
        let mut site = Site::new(&["orders"]);
        let mut runs = Vec::new();
        for (tick, deployment) in [OLD, NEW].into_iter().cycle().take(8).enumerate() {
            let name = format!("tick-{tick}");
            runs.push(site.tick(&name, deployment, settings));
            site.pass(TICK).await;
            site.assert_held(&[(&name, SHARDS)]).await;
        }
        site.assert_each_record_once();
        runs.pop().unwrap().abort();
        for run in runs {
            assert_eq!(ended(run).await.taken, SHARDS as u64);
        }
    }
}

/// §failed-shards-rest
#[seeded::test]
async fn only_a_changed_deployment_retries_a_failed_shard_at_once() {
    for (deployment, held) in [(OLD, SHARDS - 1), (NEW, SHARDS)] {
        let mut site = Site::new(&["orders"]);
        let now = site.clock.wall();
        let value = ShardFailure { why: "denied".to_owned(), again_at: now + RETRY_AFTER_FAILURE };
        let failure = Edit::Set(AtCheckpoint { checkpoint: None, value });
        let owner = OLD.owner("old", now, false);
        let load = Edit::Set(OwnerLoad { owner, cpu_percent: 1, needed_percent: None });
        let key = LeaseKey::shard(None, "orders", &site.streams[0].1.shards()[0]);
        let change = Change { failure, ..Change::default() };
        let extras = ExtraChange { load, ..ExtraChange::default() };
        rows::write(&site.table, &key, &Condition::Always, &change, &extras).await.unwrap();
        site.tick("tick", deployment, shipped);
        site.pass(TAKE_OVER).await;
        site.assert_held(&[("tick", held)]).await;
    }
}
