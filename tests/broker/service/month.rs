//! A long-lived service under random faults. It must recover soon after each, lose nothing, share
//! its shards evenly, and keep its state bounded.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold_testkit::sample::{is_full_size, number};
use tokio::time::{Instant, sleep};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use leasehold_testkit::seed;

use super::instances::Service;
use super::troubles::{
    ALL, Producer, RETENTION, SAMPLED_FAULT, Trouble, deal, resume_after_deletions,
};
use super::{MINUTE, secs};

/// The longest latency of a record without faults: one poll interval, plus slack.
const SOON: Duration = Duration::from_secs(7);

/// How soon the shares are fair after a fault. A denied claim, or one for a shard that was given
/// away, waits up to five minutes.
const FAIR: Duration = Duration::from_secs(11 * 60);

/// The largest coordinator state that was logged.
#[derive(Clone, Default)]
struct Sizes(Arc<Mutex<Size>>);

/// The size of a coordinator's state: shards, entries about them, and owners.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    shards: u64,
    entries: u64,
    owners: u64,
}

impl Size {
    /// Allows a few entries for each recently listed shard, and a few owners.
    fn is_bounded(self) -> bool {
        self.entries <= 8 * self.shards + 12 && self.owners <= 8
    }
}

impl Visit for Size {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "shards" => self.shards = value,
            "entries" => self.entries = value,
            "owners" => self.owners = value,
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

impl<S: Subscriber> Layer<S> for Sizes {
    fn enabled(&self, metadata: &tracing::Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.target() == "leasehold::size"
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut size = Size::default();
        event.record(&mut size);
        assert!(size.is_bounded(), "{size:?}");
        let mut most = self.0.lock().unwrap();
        *most = if size.entries > most.entries { size } else { *most };
    }
}

/// The resident memory of this process, in KiB.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

struct Month {
    service: Service,
    producer: Producer,
    rng: fastrand::Rng,
    began: Instant,
    /// The faults to draw before any repeats.
    deck: Vec<Trouble>,
    /// The recovery times in seconds, for faults that occurred alone.
    read: BTreeMap<Trouble, Vec<f64>>,
    fair: Vec<f64>,
}

impl Month {
    fn new(seed: u64) -> Self {
        let service = Service::of(3, [4, 2]);
        for stream in &service.streams.streams {
            stream.retain(RETENTION, true);
        }
        Self {
            producer: Producer::new(&service),
            service,
            rng: fastrand::Rng::with_seed(seed),
            began: Instant::now(),
            deck: Vec::new(),
            read: BTreeMap::new(),
            fair: Vec::new(),
        }
    }

    fn day(&self) -> f64 {
        self.began.elapsed().as_secs_f64() / 86_400.0
    }

    /// Waits until all pending records are handled, and returns the seconds that took.
    async fn all_handled(&self, within: Duration, what: &[Trouble]) -> f64 {
        let since = Instant::now();
        while !self.service.due.lock().unwrap().is_empty() {
            let due = self.service.due.lock().unwrap().clone();
            assert!(since.elapsed() <= within, "day {:.3}, after {what:?}: {due:?}", self.day());
            sleep(secs(1)).await;
        }
        since.elapsed().as_secs_f64()
    }

    /// A period without faults, of up to a few hours.
    async fn quiet(&mut self) {
        for _ in 0..self.rng.u32(1..6) {
            sleep(self.rng.u32(10..50) * MINUTE).await;
            self.producer.put().await;
            self.all_handled(SOON, &[]).await;
        }
        self.producer.retain();
    }

    fn draw(&mut self) -> Trouble {
        if self.deck.is_empty() {
            self.deck = ALL.to_vec();
            self.rng.shuffle(&mut self.deck);
        }
        self.deck.pop().unwrap()
    }

    /// Injects one to three overlapping faults.
    async fn random_trouble(&mut self) {
        let troubles = (0..self.rng.usize(1..=3)).map(|_| self.draw()).collect();
        // Log-uniform between a second and two hours.
        self.trouble(troubles, |rng| Duration::from_secs_f64(7_200_f64.powf(rng.f64()))).await;
    }

    /// Injects every kind of fault once.
    async fn each_trouble(&mut self) {
        const ROUNDS: usize = 4;
        self.producer.prepare_for_edits(&mut self.rng).await;
        self.all_handled(MINUTE, &[Trouble::Reshard]).await;
        for round in 0..ROUNDS {
            self.trouble(deal(ROUNDS, round), |_| SAMPLED_FAULT).await;
        }
    }

    /// Injects overlapping faults, and checks the recovery.
    async fn trouble(
        &mut self,
        troubles: Vec<Trouble>,
        length: fn(&mut fastrand::Rng) -> Duration,
    ) {
        let mut lasting = Vec::new();
        // Wait for a renewal to store the checkpoint, so that it can be rewound.
        sleep(secs(4)).await;
        for trouble in &troubles {
            if trouble.is_instant() {
                self.producer.apply_instant(*trouble, &mut self.rng).await;
            } else {
                let time = length(&mut self.rng);
                let (service, trouble, rng) = (self.service.clone(), *trouble, self.rng.fork());
                lasting.push(tokio::spawn(async move { trouble.last(&service, time, rng).await }));
            }
            self.producer.put().await;
            sleep(Duration::from_secs_f64(self.rng.f64() * 30.0)).await;
        }
        for lasting in lasting {
            lasting.await.unwrap();
        }
        let within = troubles.iter().map(|trouble| trouble.read_again_within()).max().unwrap();
        self.producer.put().await;
        let took = self.all_handled(within + SOON, &troubles).await;
        if let [alone] = troubles[..] {
            self.read.entry(alone).or_default().push(took);
        }
        let since = Instant::now();
        while !self.service.is_fair().await {
            assert!(since.elapsed() <= FAIR, "day {:.3}, after {troubles:?}", self.day());
            sleep(secs(1)).await;
        }
        self.fair.push(since.elapsed().as_secs_f64());
    }
}

/// Simulates one day, or `DAYS`. The sample, which is also `DAYS=0`, has each kind of fault once.
#[seeded::test]
async fn long_lived_service_recovers_from_random_faults() {
    let sizes = Sizes::default();
    let subscriber = tracing_subscriber::registry().with(sizes.clone());
    let _guard = crate::support::warnings::on_this_thread(subscriber);
    let days = number("DAYS").or(is_full_size().then_some(1)).unwrap_or(0) as f64;
    let started = std::time::Instant::now();
    let mut month = Month::new(seed::current());
    let applied = month.service.scene.table.applied.clone();
    tokio::spawn(async move {
        loop {
            // The log of writes would otherwise dominate the process's memory.
            sleep(MINUTE).await;
            applied.lock().unwrap().clear();
        }
    });
    let table = month.service.scene.table.clone();
    let operator =
        tokio::spawn(resume_after_deletions(table, month.producer.has_deleted_row.clone()));
    if days == 0.0 {
        month.each_trouble().await;
    }
    let mut next_report = 0.0;
    while month.day() < days {
        month.quiet().await;
        month.random_trouble().await;
        if month.day() >= next_report {
            println!(
                "day {:4.1}: {:?} at most; {} MiB; {:.0} s",
                month.day(),
                std::mem::take(&mut *sizes.0.lock().unwrap()),
                resident() / 1024,
                started.elapsed().as_secs_f64()
            );
            next_report += days / 10.0;
        }
    }
    sleep(20 * MINUTE).await;
    month.producer.put().await;
    month.all_handled(SOON, &[]).await;
    assert!(!operator.is_finished(), "the operator has found a false pause");
    for index in 0..month.service.count() {
        let ended = month.service.stop(index).await;
        ended.expect("the instance is running").expect("past faults do not fail the run");
    }
    for (trouble, times) in &month.read {
        let most = times.iter().copied().fold(0.0, f64::max);
        println!("{trouble:?}, {} times alone: read again after {most:.0} s at most", times.len());
    }
    let most = month.fair.iter().copied().fold(0.0, f64::max);
    println!("{} times: fair again after {most:.0} s at most", month.fair.len());
}
