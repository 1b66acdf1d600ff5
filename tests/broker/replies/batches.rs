//! A partial batch waits for a page that is being fetched, and for nothing else (§whole-batches).

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::stream::{SourceError, SourceErrorKind};
use leasehold::{Batch, Broker, Filter, Position, Run, Subscription};
use tokio::time::{Instant, sleep};

use super::secs;
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

type Batches = Arc<Mutex<Vec<(usize, Instant)>>>;

/// A broker with a batch size of 100, and the size and time of each batch.
fn hundreds(service: &Scripted, scene: &Scene, lanes: usize, slow: bool) -> (Broker, Batches) {
    let batches = Batches::default();
    let noted = batches.clone();
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        noted.lock().unwrap().push((batch.len(), Instant::now()));
        notes.note(&batch);
        async move {
            if slow {
                sleep(secs(1)).await;
            }
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let subscription =
        subscription.batch_size(100).parallelization_factor(NonZeroUsize::new(lanes).unwrap());
    (service.broker(scene).subscribe(subscription, handler), batches)
}

fn sizes(batches: &Batches) -> Vec<usize> {
    batches.lock().unwrap().iter().map(|(size, _)| *size).collect()
}

/// A scene of one shard with this many records.
fn waiting(records: usize) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..records);
    scene
}

/// Pages that start small and grow, as on a process's first read of a stream.
fn growing(scene: &Scene) -> Scripted {
    let pages = [1, 16, 256, 4_096];
    Scripted::new(scene).replying(move |asked, mut page| {
        let most = pages.get(asked.n).copied().unwrap_or(10_000);
        if page.records.len() > most {
            page.records.truncate(most);
            let last = page.records.last().map(|record| record.sequence.to_string());
            let index = last.and_then(|last| last.parse::<u64>().ok()).unwrap_or_default();
            page.behind_ms = Some(1);
            // The second part of an iterator is the index of the next record.
            page.next = page.next.map(|next| {
                let mut parts: Vec<_> = next.split('/').map(str::to_owned).collect();
                parts[1] = index.to_string();
                parts.join("/")
            });
        }
        Ok(page)
    })
}

#[seeded::test]
async fn backlog_of_300_records_makes_three_full_batches() {
    for slow in [false, true] {
        let scene = waiting(300);
        let (broker, batches) = hundreds(&growing(&scene), &scene, 1, slow);
        broker.run(scene.once()).await.unwrap();
        assert_eq!(sizes(&batches), [100, 100, 100], "{slow}");
        let all: Vec<_> = (0..300).map(|n| n.to_string()).collect();
        assert_eq!(scene.notes.all(), all);
    }
}

#[seeded::test]
async fn lanes_get_full_batches_too() {
    let scene = waiting(1_200);
    let (broker, batches) = hundreds(&growing(&scene), &scene, 4, false);
    broker.run(scene.once()).await.unwrap();
    let sizes = sizes(&batches);
    assert_eq!(sizes.iter().sum::<usize>(), 1_200);
    // Each lane's last batch is partial, and a lane with no records in the second page does not
    // wait.
    assert!(sizes.iter().filter(|size| **size < 100).count() <= 4 + 1, "{sizes:?}");
}

#[seeded::test]
async fn partial_batch_at_the_tip_is_delivered_at_once() {
    let scene = waiting(1);
    let came = Arc::<Mutex<Vec<Instant>>>::default();
    let noted = came.clone();
    let service = Scripted::new(&scene)
        .taking(|_, page| secs(if page.records.is_empty() { 5 } else { 0 }))
        .replying(move |_, page| {
            if page.records.len() == 3 {
                noted.lock().unwrap().push(Instant::now());
            }
            Ok(page)
        });
    let (broker, batches) = hundreds(&service, &scene, 1, false);
    let later = async {
        sleep(secs(30)).await;
        scene.put(&scene.shard(0), 1..4);
    };
    let (run, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), later);
    run.unwrap();
    let batches = batches.lock().unwrap();
    assert_eq!(batches[1], (3, came.lock().unwrap()[0]));
}

/// It waits neither for a retry nor for a call that is delayed by pacing.
#[seeded::test]
async fn batch_waits_only_for_a_call_in_flight() {
    let scene = waiting(10);
    let service = Scripted::new(&scene)
        .pages_of(4)
        .taking(|asked, _| Duration::from_millis(if asked.n == 1 { 700 } else { 0 }))
        .replying(|asked, page| match asked.n {
            1..9 => Err(SourceError::new(SourceErrorKind::Unavailable, "no answer")),
            _ => Ok(page),
        });
    let (broker, batches) = hundreds(&service, &scene, 1, false);
    let began = Instant::now();
    broker.run(Run::lasting(secs(60))).await.unwrap();
    let after = batches.lock().unwrap()[0].1 - began;
    let call = Duration::from_millis(700);
    assert!((call..secs(1)).contains(&after), "as long as the call: {after:?}");
    assert_eq!(sizes(&batches), [4, 6]);

    // With a small read share, every call is delayed by pacing.
    let scene = waiting(10);
    let (_, batches) = hundreds(&Scripted::new(&scene), &scene, 1, false);
    let noted = batches.clone();
    let handler = move |batch: Batch| {
        noted.lock().unwrap().push((batch.len(), Instant::now()));
        std::future::ready(())
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).read_share(0.1);
    let broker = Scripted::new(&scene).pages_of(4).broker(&scene).subscribe(subscription, handler);
    broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(sizes(&batches), [4, 4, 2]);
}

/// A backlog of 30 s, in which the filter matches one record per page, or only the very first.
#[seeded::test]
async fn filtered_batch_does_not_wait_for_the_whole_backlog() {
    for each in [100, 100_000] {
        let scene = Scene::new(1);
        for number in 0..30_000 {
            let key = if number % each == 0 { "chosen" } else { "other" };
            scene.stream.put(&scene.shard(0), key, number.to_string()).unwrap();
        }
        let came = Arc::<Mutex<Vec<Instant>>>::default();
        let noted = came.clone();
        let service = Scripted::new(&scene).pages_of(100);
        let service = service.taking(|_, _| Duration::from_millis(100)).replying(move |_, page| {
            let chosen =
                |record: &&leasehold::Record| record.partition_key.as_deref() == Some("chosen");
            let chosen = page.records.iter().filter(chosen);
            noted.lock().unwrap().extend(chosen.map(|_| Instant::now()));
            Ok(page)
        });
        let waited = Arc::<Mutex<Vec<Duration>>>::default();
        let noted = waited.clone();
        let handler = move |batch: Batch| {
            let came = came.lock().unwrap();
            let mut waited = noted.lock().unwrap();
            let first = waited.len();
            waited.extend(came[first..first + batch.len()].iter().map(Instant::elapsed));
            std::future::ready(())
        };
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        let filter = Filter::parse(r#"{"partitionKey": ["chosen"]}"#).unwrap();
        let subscription = subscription.filter(filter).pace_reads(false);
        let broker = service.broker(&scene).subscribe(subscription, handler);
        broker.run(scene.once()).await.unwrap();
        let waited = waited.lock().unwrap();
        assert_eq!(waited.len(), 30_000_usize.div_ceil(each));
        assert!(waited.iter().max() <= Some(&secs(1)), "{waited:?}");
    }
}
