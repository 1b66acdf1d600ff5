//! Runs a case: starts its runs on schedule, and lets a script inject faults.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::lease::{Edit, LeaseStore, OwnerId};
use leasehold::time::{TestClock, Timestamp};
use leasehold::{Batch, Broker, Error, HandlerError, Position, Reason, Run, Subscription};
use leasehold_testkit::seed;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::service::Service;
use super::stream::{Broken, Endless, Read, Reads, shard_id, shard_index};
use crate::support::{Applied, Table, messages, name, play_seeded};

/// The wall-clock time at which a case starts.
const EPOCH: Timestamp = Timestamp::from_secs(1_800_000_000);

/// The shortest duration of a batch, in seconds.
const SHORTEST: f64 = 0.1;

/// A run's start and duration, in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub start: f64,
    pub lasting: f64,
    /// The run's `max_shards`.
    pub most: Option<usize>,
    /// Whether it only catches up.
    pub catches_up: bool,
}

impl Plan {
    pub fn new(start: f64, lasting: f64) -> Self {
        Self { start, lasting, most: None, catches_up: false }
    }

    pub fn most(self, shards: usize) -> Self {
        Self { most: Some(shards), ..self }
    }
}

/// Runs on one stream. All times are in seconds.
#[derive(Clone, Debug)]
pub struct Case {
    pub shards: usize,
    pub runs: Vec<Plan>,
    pub seed: u64,
    /// The longest duration of a batch.
    pub batch: f64,
    /// The value for `Run::relay`, or `None` for balanced runs.
    pub relay: Option<f64>,
    /// Whether the stream is empty.
    pub quiet: bool,
    /// Each run's clock skew in milliseconds. If there are any, the table is the DynamoDB stand-in.
    pub skews: Vec<i64>,
    /// When the case ends.
    pub horizon: f64,
}

/// A one-minute case with runs of 115 s and batches of up to a second.
pub fn case(shards: usize, starts: &[f64], seed: u64) -> Case {
    let runs = starts.iter().map(|start| Plan::new(*start, 115.0)).collect();
    let (relay, quiet, skews) = (None, false, Vec::new());
    Case { shards, runs, seed, batch: 1.0, relay, quiet, skews, horizon: 60.0 }
}

/// A run's owner id.
pub fn owner(run: usize) -> OwnerId {
    OwnerId::from(format!("run-{run:03}").as_str())
}

/// The inverse of [`owner`]; `None` for a foreign owner.
pub fn run_of(owner: &OwnerId) -> Option<usize> {
    owner.as_str().strip_prefix("run-")?.parse().ok()
}

/// A script's access to a running case.
pub struct Stage {
    /// The table, unless the case uses the DynamoDB stand-in.
    pub table: Table,
    pub began: Instant,
    clock: Arc<TestClock>,
    /// The hosts' clocks, if they are skewed.
    hosts: Vec<Arc<TestClock>>,
    reads: Reads,
    /// Shards that cannot be read, and those that the handler fails on.
    unreadable: Broken,
    unhandled: Broken,
    applied: Arc<Mutex<Vec<Applied>>>,
    kills: Vec<CancellationToken>,
}

impl Stage {
    /// Sleeps until this many seconds into the case.
    pub async fn at(&self, secs: f64) {
        sleep_until(self.began + Duration::from_secs_f64(secs)).await;
    }

    /// Seconds since the start of the case.
    pub fn now(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// Kills a run without releasing its leases.
    pub fn kill(&self, run: usize) {
        self.kills[run].cancel();
    }

    /// Sets the skew of a run's wall clock.
    pub fn set_clock(&self, run: usize, off_ms: i64) {
        self.hosts[run].skew(off_ms);
    }

    /// Makes exactly these shards unreadable from now on.
    pub fn unreadable(&self, shards: impl IntoIterator<Item = usize>) {
        *self.unreadable.lock().unwrap() = shards.into_iter().map(shard_id).collect();
    }

    /// Makes the handler fail on exactly these shards from now on.
    pub fn unhandled(&self, shards: impl IntoIterator<Item = usize>) {
        *self.unhandled.lock().unwrap() = shards.into_iter().map(shard_id).collect();
    }

    /// The run that holds a shard.
    pub fn holder(&self, shard: usize) -> Option<usize> {
        let applied = self.applied.lock().unwrap();
        let of_shard = |write: &&Applied| shard_index(write.key.as_str()) == shard;
        applied.iter().rfind(of_shard)?.row.owner.as_ref().and_then(run_of)
    }

    /// Waits for the first claim, and returns its shard.
    pub async fn claimed(&self) -> usize {
        let began = Instant::now();
        loop {
            assert!(began.elapsed() < Duration::from_secs(900), "nobody claims a shard");
            let is_claim = |write: &&Applied| matches!(write.change.claim, Edit::Set(_));
            if let Some(claim) = self.applied.lock().unwrap().iter().find(is_claim) {
                return shard_index(claim.key.as_str());
            }
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// The history of a finished case.
pub struct Played {
    pub began: Instant,
    /// The runs' writes, without the script's own edits.
    pub applied: Vec<Applied>,
    pub reads: Vec<Read>,
    /// When and why each run returned. Killed runs are absent.
    pub returned: BTreeMap<usize, (f64, Reason)>,
    /// The error of each failed run.
    pub failed: BTreeMap<usize, String>,
}

impl Case {
    pub fn play(&self) -> Played {
        self.play_while(async |_| {})
    }

    /// Runs the case concurrently with `script`.
    pub fn play_while(&self, script: impl AsyncFnOnce(&Stage)) -> Played {
        play_seeded(seed::of_case(self.seed), self.played(script))
    }

    async fn played(&self, script: impl AsyncFnOnce(&Stage)) -> Played {
        let clock = TestClock::starting_at(EPOCH);
        let table = Table::new(clock.clone()).with_latency(self.seed);
        let began = Instant::now();
        let kills = self.runs.iter().map(|_| CancellationToken::new()).collect();
        let applied = table.applied.clone();
        let service = (!self.skews.is_empty())
            .then(|| Service::new(clock.clone(), self.seed, applied.clone()));
        let host = |off_ms: &i64| {
            let clock = TestClock::starting_at(EPOCH);
            clock.skew(*off_ms);
            clock
        };
        let hosts = self.skews.iter().map(host).collect();
        let (reads, unreadable, unhandled) = Default::default();
        let stage =
            Stage { table, began, clock, hosts, reads, unreadable, unhandled, applied, kills };
        let mut runs = JoinSet::new();
        for (index, plan) in self.runs.iter().enumerate() {
            let broker = match &service {
                None => self.broker(&stage, &stage.clock, stage.table.clone()),
                Some(service) => {
                    let clock = &stage.hosts[index];
                    self.broker(&stage, clock, service.store(clock.clone()))
                }
            };
            let (start, killed) = (plan.start, stage.kills[index].clone());
            let run = self.run(index, *plan, broker);
            runs.spawn(async move {
                sleep(Duration::from_secs_f64(start)).await;
                let reason = tokio::select! {
                    biased;
                    () = killed.cancelled() => None,
                    reason = run => Some(reason),
                };
                (index, began.elapsed().as_secs_f64(), reason)
            });
        }
        let (mut returned, mut failed) = (BTreeMap::new(), BTreeMap::new());
        let end = began + Duration::from_secs_f64(self.horizon);
        let play = async {
            let returns = async {
                while let Some(ended) = runs.join_next().await {
                    let (run, at, reason) = ended.expect("a run does not panic");
                    if let Some((reason, error)) = reason {
                        returned.insert(run, (at, reason));
                        failed.extend(error.map(|error| (run, error)));
                    }
                }
            };
            tokio::join!(script(&stage), returns);
        };
        // Runs may still be working when the case ends.
        let _ = timeout_at(end, play).await;
        runs.shutdown().await;
        let (applied, reads) = (
            std::mem::take(&mut *stage.applied.lock().unwrap()),
            std::mem::take(&mut *stage.reads.lock().unwrap()),
        );
        Played { began, applied, reads, returned, failed }
    }

    /// A run whose duration counts from its first poll.
    fn run(
        &self,
        index: usize,
        plan: Plan,
        broker: Broker,
    ) -> impl Future<Output = (Reason, Option<String>)> + Send + use<> {
        let relay = self.relay.map(Duration::from_secs_f64);
        let seed = seed::of_case(self.seed).wrapping_mul(31).wrapping_add(index as u64);
        async move {
            let run = Run::lasting(Duration::from_secs_f64(plan.lasting));
            let run = run.owner(owner(index)).seed(seed).stop_when_caught_up(plan.catches_up);
            let most = plan.most.and_then(NonZeroUsize::new);
            let run = most.into_iter().fold(run, Run::max_shards);
            let run = relay.into_iter().fold(run, Run::relay);
            match broker.run(run).await {
                Ok(summary) => (summary.reason, None),
                Err(Error::Failed { failures, summary }) => {
                    (summary.reason, Some(messages(&failures)))
                }
                Err(error) => panic!("the broker could not start: {error}"),
            }
        }
    }

    fn broker(&self, stage: &Stage, clock: &Arc<TestClock>, store: impl LeaseStore) -> Broker {
        let stream = Endless {
            shards: self.shards,
            clock: stage.clock.clone(),
            quiet: self.quiet,
            reads: stage.reads.clone(),
            unreadable: stage.unreadable.clone(),
        };
        let (most, unhandled) = (self.batch, stage.unhandled.clone());
        let handler = move |batch: Batch| {
            let time = SHORTEST + fastrand::f64() * (most - SHORTEST);
            let fails = unhandled.lock().unwrap().contains(batch.shard());
            async move {
                sleep(Duration::from_secs_f64(time)).await;
                if fails { Err(HandlerError::new("as the script says")) } else { Ok(()) }
            }
        };
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        Broker::new(stream, store).clock(clock.clone()).subscribe(subscription, handler)
    }
}
