//! A service for a month, with all that may happen to it: it must read everything again soon after, lose
//! nothing, share its shards, and not grow.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::instances::Service;
use super::troubles::{ALL, Producer, RETENTION, Trouble};
use super::{MINUTE, number, secs};

/// A record is handled this long after it came, where all is well: a poll, and a moment.
const SOON: Duration = Duration::from_secs(7);

/// Shares are fair again this long after everything is: a claim that was denied is made again after five
/// minutes at the latest, and so is one for a shard that was given away.
const FAIR: Duration = Duration::from_secs(11 * 60);

/// How much coordinators remember.
#[derive(Clone, Default)]
struct Sizes(Arc<Mutex<Size>>);

/// Of how many shards a coordinator remembers how much, and of how many owners.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    shards: u64,
    entries: u64,
    owners: u64,
}

impl Size {
    /// Whatever has happened: some entries for each shard that is listed, or was a while ago, and the few owners
    /// that are there.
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
    /// What is still to come before anything comes again.
    deck: Vec<Trouble>,
    /// How long it took until everything was read again, behind troubles that came alone.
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

    /// Waits until all records are handled that are due; how long that took.
    async fn all_handled(&self, within: Duration, what: &[Trouble]) -> f64 {
        let since = Instant::now();
        while !self.service.due.lock().unwrap().is_empty() {
            let due = self.service.due.lock().unwrap().clone();
            assert!(since.elapsed() <= within, "day {:.3}, behind {what:?}: {due:?}", self.day());
            sleep(secs(1)).await;
        }
        since.elapsed().as_secs_f64()
    }

    /// Nothing happens for some hours.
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

    /// One to three things happen, at about the same time.
    async fn trouble(&mut self) {
        let troubles: Vec<_> = (0..self.rng.usize(1..=3)).map(|_| self.draw()).collect();
        let mut lasting = Vec::new();
        // What was done last is stored by then: it can be set back.
        sleep(secs(4)).await;
        for trouble in &troubles {
            if trouble.is_a_moment() {
                self.producer.lay_hands(*trouble, &mut self.rng).await;
            } else {
                // From a second to two hours, as many short ones as long ones.
                let time = Duration::from_secs_f64(7_200_f64.powf(self.rng.f64()));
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
            assert!(since.elapsed() <= FAIR, "day {:.3}, behind {troubles:?}", self.day());
            sleep(secs(1)).await;
        }
        self.fair.push(since.elapsed().as_secs_f64());
    }
}

/// A day in the tests that are always run, or `DAYS`.
#[tokio::test(start_paused = true)]
async fn a_service_gets_over_whatever_happens_to_it_for_a_month() {
    let sizes = Sizes::default();
    let subscriber = tracing_subscriber::registry().with(sizes.clone());
    let _guard = crate::support::warnings::on_this_thread(subscriber);
    let (days, seed) = (number("DAYS", 1) as f64, number("SEED", 1));
    let started = std::time::Instant::now();
    let mut month = Month::new(seed);
    fastrand::seed(seed);
    let applied = month.service.scene.table.applied.clone();
    tokio::spawn(async move {
        loop {
            // The notes of each write would be more than the service itself.
            sleep(MINUTE).await;
            applied.lock().unwrap().clear();
        }
    });
    let mut next_report = 0.0;
    while month.day() < days {
        month.quiet().await;
        month.trouble().await;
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
    for index in 0..month.service.count() {
        let ended = month.service.stop(index).await;
        ended.expect("it is there").expect("what was mended is no error in the end");
    }
    for (trouble, times) in &month.read {
        let most = times.iter().copied().fold(0.0, f64::max);
        println!("{trouble:?}, {} times alone: read again after {most:.0} s at most", times.len());
    }
    let most = month.fair.iter().copied().fold(0.0, f64::max);
    println!("{} times: fair again after {most:.0} s at most", month.fair.len());
}
