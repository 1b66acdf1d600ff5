//! Reads that keep failing after the first page (§log-obstacles, §no-silent-failure).

use std::time::Duration;

use leasehold::stream::{Page, SourceError, SourceErrorKind};
use leasehold::{Batch, Error, Position, Run, Subscription, Summary};
use tokio::time::{Instant, advance, sleep};

use super::secs;
use crate::support::scripted::Scripted;
use crate::support::warnings::Warnings;
use crate::support::{Scene, name};

const KINDS: [SourceErrorKind; 2] = [SourceErrorKind::Throttled, SourceErrorKind::Unavailable];

/// A 15-minute run whose reads fail from second `from` to second `to`. Returns its result and its
/// warnings.
async fn failing(kind: SourceErrorKind, from: u64, to: u64) -> (Result<Summary, Error>, String) {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["first"]);
    let began = Instant::now();
    let service = Scripted::new(&scene).replying(move |_, page| {
        match (secs(from)..secs(to)).contains(&began.elapsed()) {
            true => Err(SourceError::new(kind, "GetRecords: no luck")),
            false => Ok(page),
        }
    });
    let result = service.noting(&scene).run(Run::lasting(secs(900))).await;
    (result, warnings.text())
}

#[seeded::test]
async fn reads_failing_until_the_deadline_fail_the_run() {
    for kind in KINDS {
        let (result, log) = failing(kind, 3, 900).await;
        let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
        assert!(failures[0].to_string().contains("failing for the last 89"), "{failures:?}");
        assert!(failures[0].to_string().contains("no luck"), "{failures:?}");
        assert_eq!((summary.records, summary.shards[0].behind_ms), (1, None), "{kind:?}");
        let lines = log.lines().filter(|line| line.contains("call_failing")).count();
        assert!((13..=16).contains(&lines), "{kind:?}: once a minute: {lines} lines");
    }
}

#[seeded::test]
async fn recovered_or_brief_read_failures_do_not_fail_the_run() {
    for kind in KINDS {
        for (from, to) in [(3, 850), (893, 900)] {
            let (result, _) = failing(kind, from, to).await;
            assert_eq!(result.unwrap().shards[0].behind_ms, Some(0), "{kind:?} {from}");
        }
    }
}

/// Throttling is normal when other consumers read the shard too.
#[seeded::test]
async fn brief_throttling_is_neither_a_warning_nor_an_error() {
    let (result, log) = failing(SourceErrorKind::Throttled, 860, 900).await;
    assert!(result.unwrap().throttled > 5);
    assert_eq!(log, "");
}

#[seeded::test]
async fn unanswered_read_fails_the_run() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["first"]);
    let service = Scripted::new(&scene);
    let service = service.taking(|asked, _| if asked.n > 3 { secs(9_999) } else { secs(1) });
    let result = service.noting(&scene).run(Run::lasting(secs(900))).await;
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert!(
        failures[0].to_string().contains("GetRecords")
            && failures[0].to_string().contains("had no answer for 8")
    );
}

/// No further read is made while the handler has enough to do.
#[seeded::test]
async fn malformed_page_with_records_does_not_fail_a_busy_run() {
    for has_iterator in [true, false] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 0..10);
        let service = Scripted::new(&scene).pages_of(4).replying(move |asked, page| {
            let same = has_iterator.then(|| asked.iterator.clone());
            Ok(if asked.n == 1 { Page { next: same, ..page } } else { page })
        });
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        let slow = |_: Batch| sleep(secs(17));
        let broker = service.broker(&scene).subscribe(subscription.batch_size(1), slow);
        let summary = broker.run(Run::lasting(secs(20))).await.unwrap();
        assert_eq!((summary.records, summary.malformed_replies), (1, 1), "{has_iterator}");
    }
}

/// §gap-is-counted: for example, the role has lacked read permission since the first deployment.
#[seeded::test]
async fn shard_that_was_never_readable_counts_its_gap() {
    const DAY: Duration = Duration::from_secs(24 * 3_600);
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    scene.put(&scene.shard(0), ["lost"]);
    let denied = |_: &_, _| Err(SourceError::new(SourceErrorKind::Shard, "not allowed"));
    Scripted::new(&scene).replying(denied).noting(&scene).run(scene.once()).await.unwrap_err();
    advance(2 * DAY).await;
    scene.put(&scene.shard(0), ["left"]);
    let summary = Scripted::new(&scene).noting(&scene).run(scene.once()).await.unwrap();
    assert_eq!((summary.gaps, scene.notes.all()), (1, vec!["left".to_owned()]));
}

/// Any call may fail briefly, including a shard's first.
#[seeded::test]
async fn shard_acquired_near_the_deadline_may_fail_briefly() {
    for kind in KINDS {
        for (taken, is_failure) in [(53, false), (30, true)] {
            let scene = Scene::new(1);
            let parent = scene.shard(0);
            scene.put(&parent, ["first"]);
            let first = parent.clone();
            let service = Scripted::new(&scene).replying(move |asked, page| {
                match asked.iterator.starts_with(&first) {
                    true => Ok(page),
                    false => Err(SourceError::new(kind, "GetRecords: no luck")),
                }
            });
            let split = async {
                sleep(secs(taken)).await;
                scene.stream.split(&parent);
            };
            let broker = service.noting(&scene);
            let (result, _) = tokio::join!(broker.run(Run::lasting(secs(60))), split);
            assert!(service.calls("iterator") > 1, "the children were started");
            assert_eq!(result.is_err(), is_failure, "{kind:?}: {result:?}");
        }
    }
}

#[seeded::test]
async fn permanent_read_error_is_logged_while_the_handler_hangs() {
    let (warnings, scene) = (Warnings::listen(), Scene::new(1));
    scene.put(&scene.shard(0), ["first"]);
    let service = Scripted::new(&scene).replying(|asked, page| match asked.n {
        0 => Ok(page),
        _ => Err(SourceError::new(SourceErrorKind::Shard, "GetRecords: no such shard")),
    });
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let hangs = |_: Batch| std::future::pending::<()>();
    let broker = service.broker(&scene).subscribe(subscription, hangs);
    let look = async {
        sleep(secs(10)).await;
        assert!(warnings.text().contains("no such shard"), "{}", warnings.text());
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), look);
    result.unwrap_err();
}
