//! What a run reports while it works: log spans, and metrics for observers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use leasehold::{Batch, Position, Subscription};
use tracing::span::Id;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::support::warnings::{Warnings, on_this_thread};
use crate::support::{STREAM, Scene, name};

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

/// Otherwise a test of the log would depend on the tests that run beside it.
#[test]
fn warning_is_captured_even_if_another_thread_logged_it_first() {
    let (warnings, warn) = (Warnings::listen(), || tracing::warn!("from both"));
    std::thread::spawn(warn).join().unwrap();
    warn();
    assert_eq!(warnings.text().matches("from both").count(), 1);
}

/// §lines-say-where: the handler needs no setup for this.
#[seeded::test]
async fn handler_logs_carry_the_invocation_stream_and_shard() {
    let (scene, warnings) = (Scene::new(2), Warnings::listen());
    let handler = |_: Batch| async { tracing::warn!("it is my turn") };
    let broker = scene.broker().subscribe(subscription(), handler);
    for index in 0..2 {
        scene.put(&scene.shard(index), ["one"]);
    }
    broker.run(scene.once().named("tuesday")).await.unwrap();
    let log = warnings.text();
    for index in 0..2 {
        let shard = scene.shard(index);
        let spans = format!("run{{invocation=tuesday stream={STREAM}}}:shard{{shard={shard}}}: ");
        let is_there = |line: &str| line.contains(&spans) && line.ends_with("it is my turn");
        assert_eq!(log.lines().filter(|line| is_there(line)).count(), 1, "{log}");
    }
}

/// How often a span was entered.
#[derive(Clone, Default)]
struct Entered(Arc<AtomicUsize>);

impl<S: tracing::Subscriber> Layer<S> for Entered {
    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Entering a span for every record would be expensive.
#[seeded::test]
async fn spans_are_not_entered_per_record() {
    const RECORDS: usize = 10_000;
    let (scene, entered) = (Scene::new(1), Entered::default());
    scene.put(&scene.shard(0), 0..RECORDS);
    let subscriber = tracing_subscriber::registry().with(entered.clone());
    let _guard = on_this_thread(subscriber);
    let broker = scene.noting(Position::TrimHorizon);
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!(summary.records, RECORDS as u64);
    let times = entered.0.load(Ordering::SeqCst);
    assert!((1..RECORDS / 10).contains(&times), "{times}");
}

#[seeded::test]
async fn every_observer_receives_the_metrics() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..7);
    let observed = Arc::new(Mutex::new(Vec::new()));
    let observe = |name: &'static str| {
        let observed = observed.clone();
        move |metrics: leasehold::StreamMetrics| {
            let records = metrics.metrics().find(|metric| metric.name == "Records");
            observed.lock().unwrap().push((name, records.map(|metric| metric.value)));
        }
    };
    let broker =
        scene.noting(Position::TrimHorizon).observe(observe("one")).observe(observe("two"));
    broker.run(scene.once()).await.unwrap();
    // Each observer has its own thread, so either may be first.
    let mut observed = observed.lock().unwrap().clone();
    observed.sort_unstable();
    assert_eq!(observed, [("one", Some(7)), ("two", Some(7))]);
}
