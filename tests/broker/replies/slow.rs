//! A link so slow that large pages time out (§every-call-ends).

use leasehold::stream::{Page, SourceError, SourceErrorKind};
use leasehold::{Error, Run};

use super::cut_off;
use super::secs;
use crate::support::Scene;
use crate::support::scripted::{Asked, Scripted};

/// The largest page that arrives in time.
const IN_TIME: usize = 3_000;

fn waiting(records: usize) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..records);
    scene
}

/// A link with a timeout of 10 s, which is what a page of [`IN_TIME`] records takes.
fn slow_link(scene: &Scene) -> Scripted {
    let takes = |_: &Asked, page: &Page| {
        (secs(10) * page.records.len() as u32 / IN_TIME as u32).min(secs(10))
    };
    Scripted::new(scene)
        .taking(takes)
        .replying(|_, page| if page.records.len() > IN_TIME { Err(cut_off()) } else { Ok(page) })
}

#[seeded::test]
async fn page_size_is_halved_after_a_timeout() {
    let scene = waiting(50_000);
    let service = slow_link(&scene);
    let broker = service.noting(&scene);
    let summary = broker.run(Run::lasting(secs(300))).await.unwrap();
    assert_eq!(summary.records, 50_000);
    let limits: Vec<_> = service.asked.lock().unwrap().iter().map(|asked| asked.limit).collect();
    let large = limits.iter().filter(|limit| **limit > IN_TIME as u32).count();
    assert!(large <= limits.len() / 2, "at most half of the calls time out: {limits:?}");

    // The process's next run starts with the reduced limit.
    scene.put(&scene.shard(0), 0..9_000);
    let before = service.asked.lock().unwrap().len();
    let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(summary.records, 9_000);
    assert!(service.asked.lock().unwrap()[before].limit < 10_000);
}

#[seeded::test]
async fn run_fails_if_every_page_times_out() {
    let scene = waiting(10);
    // A call that outlasts the run, and one short enough for its timeout to be seen.
    for (takes, expected) in [(60, "had no answer for"), (7, "cut off")] {
        let service = Scripted::new(&scene).taking(move |_, _| secs(takes));
        let service = service.replying(|_, _| Err(cut_off()));
        let result = service.noting(&scene).run(Run::lasting(secs(30))).await;
        let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
        assert!(failures[0].to_string().contains(expected), "{failures:?}");
    }
}

#[seeded::test]
async fn other_errors_do_not_reduce_the_page_size() {
    let scene = waiting(10);
    let service = Scripted::new(&scene).replying(|asked, page| match asked.n {
        0..3 => Err(SourceError::new(SourceErrorKind::Unavailable, "500")),
        _ => Ok(page),
    });
    service.noting(&scene).run(scene.once()).await.unwrap();
    let asked = service.asked.lock().unwrap();
    assert!(asked.len() > 3 && asked.windows(2).take(3).all(|pair| pair[0].limit == pair[1].limit));
}
