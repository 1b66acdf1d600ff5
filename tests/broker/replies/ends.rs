//! One reply is not enough to end a shard, unless it names the children (§ends-where-closed).

use leasehold::stream::{Page, SourceError, SourceErrorKind, Start};
use leasehold::time::{Clock, Timestamp};
use leasehold::{Error, Outcome, Position, Reason, Run, Subscription};
use tokio::time::sleep;

use super::{nothing, secs, thin};
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

/// A scene of one shard with ten records.
fn ten() -> (Scene, String) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    (scene, shard)
}

fn in_order(texts: std::ops::Range<usize>) -> Vec<String> {
    texts.map(|n| n.to_string()).collect()
}

#[seeded::test]
async fn reply_without_an_iterator_does_not_end_an_open_shard() {
    type Change = fn(Page) -> Page;
    let changes: [(&str, bool, Change); 4] = [
        ("{}", false, |_| thin()),
        ("nothing, and no lag", false, |_| nothing()),
        ("records and no iterator", true, |page| Page { next: None, ..page }),
        ("records, no iterator, no lag", true, |page| Page {
            next: None,
            behind_ms: Some(0),
            ..page
        }),
    ];
    for (what, has_records, change) in changes {
        for at in 0..4 {
            let (scene, shard) = ten();
            let service = Scripted::new(&scene)
                .pages_of(3)
                .replying(move |asked, page| Ok(if asked.n == at { change(page) } else { page }));
            let broker = service.noting(&scene);
            let later = async {
                sleep(secs(30)).await;
                scene.put(&shard, 10..12);
            };
            let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), later);
            let summary = summary.unwrap();
            assert_eq!(scene.notes.all(), in_order(0..12), "{what} at {at}");
            assert_eq!(summary.malformed_replies, 1, "{what} at {at}");
            assert_eq!(summary.shards[0].outcome, Outcome::Released, "{what} at {at}");
            assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("12"));
            // A reply without records is retried with the same iterator.
            let opened = if has_records { 2 } else { 1 };
            assert_eq!(service.calls("iterator"), opened, "{what} at {at}");
        }
    }
}

#[seeded::test]
async fn malformed_reply_neither_catches_up_nor_finishes_a_read() {
    let (scene, _) = ten();
    let wrong_first = |service: Scripted| {
        service.replying(|asked, page| Ok(if asked.n == 0 { nothing() } else { page }))
    };
    let service = wrong_first(Scripted::new(&scene));
    let summary = service.noting(&scene).run(scene.once()).await.unwrap();
    assert_eq!((summary.reason, scene.notes.take().len()), (Reason::CaughtUp, 10));

    sleep(secs(3_600)).await;
    let service = wrong_first(Scripted::new(&scene));
    let (start, end) = (scene.clock.wall() - secs(7_200), scene.clock.wall() - secs(60));
    let window =
        Subscription::new(name()).namespace("replay").start_at(Position::AtTimestamp(start));
    let broker = service.broker(&scene).subscribe(window.until(end), scene.notes.handler());
    let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((summary.reason, scene.notes.take().len()), (Reason::Finished, 10));
}

#[seeded::test]
async fn one_listing_confirms_the_ends_of_many_shards() {
    let scene = Scene::new(16);
    for parent in scene.stream.shards() {
        scene.put(&parent, [0, 1]);
        for child in scene.stream.split(&parent) {
            scene.put(&child, [2]);
        }
    }
    let service = Scripted::new(&scene).without_children();
    let summary = service.noting(&scene).run(scene.once()).await.unwrap();
    let finished = |shard: &&leasehold::ShardSummary| shard.outcome == Outcome::Finished;
    assert_eq!(summary.shards.iter().filter(finished).count(), 16);
    assert_eq!((scene.notes.all().len(), summary.malformed_replies), (64, 0));
    // The initial listing, one to confirm the ends, and one for the children.
    assert!(service.calls("list_shards") <= 3, "{}", service.calls("list_shards"));
    assert_eq!(
        service.calls("iterator"),
        16 * 2 + 32,
        "each end is confirmed with a second iterator"
    );
}

/// If a service names no children, a shard's end looks like a malformed reply.
#[seeded::test]
async fn one_bad_reply_does_not_end_a_closed_shard_early() {
    let wrong: [fn(Page) -> Page; 3] =
        [|_| thin(), |_| nothing(), |page| Page { next: None, behind_ms: Some(0), ..page }];
    for wrong in wrong {
        for at in 0..4 {
            let (scene, shard) = ten();
            scene.stream.split(&shard);
            let service = Scripted::new(&scene)
                .without_children()
                .pages_of(4)
                .replying(move |asked, page| Ok(if asked.n == at { wrong(page) } else { page }));
            service.noting(&scene).run(scene.once()).await.unwrap();
            assert_eq!(scene.notes.of(&shard), in_order(0..10), "{at}");
            assert!(scene.table.row(&shard).await.is_finished());
        }
    }
}

/// A day without records has many pages. A false end is forgotten once later pages make progress.
#[seeded::test]
async fn scattered_bad_replies_do_not_end_a_closed_shard_early() {
    // Three bad replies in a row cause a new iterator.
    for (wrong, every, in_a_row) in
        [thin, nothing].into_iter().flat_map(|wrong| [(wrong, 5, 1), (wrong, 50, 3)])
    {
        let (scene, shard) = ten();
        sleep(secs(24 * 3_600)).await;
        scene.put(&shard, 10..12);
        scene.stream.split(&shard);
        scene.stream.look_through(secs(600));
        let service = Scripted::new(&scene).without_children();
        let service = service.replying(move |asked, page| {
            Ok(if asked.n < 200 && asked.n % every >= every - in_a_row { wrong() } else { page })
        });
        service.noting(&scene).run(Run::lasting(secs(120))).await.unwrap();
        assert_eq!(scene.notes.of(&shard), in_order(0..12));
        assert!(scene.table.row(&shard).await.is_finished());
    }
}

/// Reopening a quiet shard rereads its last hour.
#[seeded::test]
async fn frequent_false_ends_in_a_quiet_hour_lose_nothing() {
    for wrong in [thin, nothing] {
        let (scene, shard) = ten();
        sleep(secs(3_000)).await;
        scene.put(&shard, 10..12);
        scene.stream.split(&shard);
        scene.stream.look_through(secs(60));
        let service = Scripted::new(&scene).without_children();
        let service =
            service.replying(move |asked, page| Ok(if asked.n % 5 == 4 { wrong() } else { page }));
        service.noting(&scene).run(Run::lasting(secs(120))).await.unwrap();
        assert_eq!(scene.notes.of(&shard), in_order(0..12));
        assert!(scene.table.row(&shard).await.is_finished());
    }
}

/// Each reopening rereads some of the empty pages.
#[seeded::test]
async fn closed_shard_ends_after_a_day_without_records() {
    let (scene, shard) = ten();
    sleep(secs(24 * 3_600)).await;
    scene.put(&shard, ["no record, but the end"]);
    scene.stream.split(&shard);
    scene.stream.look_through(secs(420));
    let service = Scripted::new(&scene).without_children().replying(|_, page| {
        let is_end = page.records.iter().any(|record| record.data.ends_with(b"the end"));
        Ok(if is_end { Page { records: Vec::new(), next: None, ..page } } else { page })
    });
    service.noting(&scene).run(Run::lasting(secs(120))).await.unwrap();
    assert_eq!(scene.notes.of(&shard), in_order(0..10));
    assert!(scene.table.row(&shard).await.is_finished());
}

/// Some emulators start before the requested position, so every reopening repeats the last page.
#[seeded::test]
async fn closed_shard_ends_although_its_last_page_repeats() {
    let (scene, shard) = ten();
    let children = scene.stream.split(&shard);
    scene.put(&children[0], 10..12);
    let service = Scripted::new(&scene).without_children().starting(|_| Start::TrimHorizon);
    let summary = service.noting(&scene).run(Run::lasting(secs(60))).await.unwrap();
    assert!(scene.table.row(&shard).await.is_finished());
    assert_eq!((scene.notes.all(), summary.malformed_replies), (in_order(0..12), 0));
}

#[seeded::test]
async fn closed_shard_ends_although_its_replies_omit_the_lag() {
    let (scene, shard) = ten();
    scene.stream.split(&shard);
    let service = Scripted::new(&scene).without_children();
    let service = service.replying(|_, page| Ok(Page { behind_ms: None, ..page }));
    service.noting(&scene).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(scene.notes.of(&shard), in_order(0..10));
    assert!(scene.table.row(&shard).await.is_finished());
}

#[seeded::test]
async fn shard_ends_only_once_a_listing_shows_it_closed() {
    let (scene, shard) = ten();
    scene.stream.split(&shard);
    let table = scene.table.clone();
    let refuse = |n: usize| match n {
        1..4 => Some(SourceError::new(SourceErrorKind::Throttled, "LimitExceededException")),
        4..7 => Some(SourceError::new(SourceErrorKind::Unavailable, "no answer")),
        _ => None,
    };
    let lacking = shard.clone();
    let service = Scripted::new(&scene).without_children().listing(move |n, mut shards| {
        if (7..9).contains(&n) {
            shards.retain(|listed| listed.id != lacking);
        }
        refuse(n).map_or(Ok(shards), Err)
    });
    let summary = service.noting(&scene).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(scene.notes.of(&shard), in_order(0..10));
    assert!(table.row(&shard).await.is_finished(), "it ends once it is listed");
    assert!(service.calls("list_shards") >= 9 && summary.throttled >= 3);
    assert!(summary.malformed_replies > 0, "an unconfirmed end counts as malformed");
}

#[seeded::test]
async fn persistent_malformed_replies_back_off_and_fail_the_run() {
    let (scene, shard) = ten();
    for wrong in [thin, nothing] {
        let service = Scripted::new(&scene).replying(move |_, _| Ok(wrong()));
        let result = service.noting(&scene).run(scene.once()).await;
        let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
        assert!(
            failures[0].to_string().contains("malformed reply")
                && failures[0].to_string().contains(&shard)
        );
        let calls = service.calls("records");
        assert!((10..40).contains(&calls), "{calls} in a minute");
        // The last reply may arrive during shutdown, and is then not counted.
        assert!((calls as u64 - 1..=calls as u64).contains(&summary.malformed_replies));
        assert!(service.calls("list_shards") < 40);
        assert_eq!(scene.table.checkpoint(&shard).await, None);
    }
    Scripted::new(&scene).noting(&scene).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), in_order(0..10));
}

/// Following the same iterator after a page with records would repeat them forever.
#[seeded::test]
async fn iterator_that_points_back_is_replaced() {
    let (scene, _) = ten();
    let service = Scripted::new(&scene).pages_of(2).replying(|asked, page| {
        let circle = asked.n % 2 == 0 && !page.records.is_empty();
        Ok(Page { next: if circle { Some(asked.iterator.clone()) } else { page.next }, ..page })
    });
    let summary = service.noting(&scene).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), in_order(0..10));
    assert!(summary.malformed_replies > 0);
    assert!(service.calls("records") < 20, "{}", service.calls("records"));
}

/// Every reply has records, but no new ones.
#[seeded::test]
async fn page_that_always_points_back_fails_the_run() {
    for has_iterator in [true, false] {
        let (scene, _) = ten();
        let mut first = None;
        let service = Scripted::new(&scene).pages_of(4).replying(move |asked, page| {
            let stale: &Page = first.get_or_insert(page);
            let next = has_iterator.then(|| asked.iterator.clone());
            Ok(Page { next, ..stale.clone() })
        });
        let result = service.noting(&scene).run(Run::lasting(secs(300))).await;
        let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
        assert!(failures[0].to_string().contains("malformed reply"), "{failures:?}");
    }
}

/// §no-silent-failure: a malformed reply stands as an error until the shard makes progress.
#[seeded::test]
async fn malformed_page_followed_by_silence_fails_the_run() {
    let (scene, _) = ten();
    let service = Scripted::new(&scene)
        .pages_of(4)
        .taking(|asked, _| if asked.n > 1 { secs(9_999) } else { secs(10) })
        .replying(|asked, page| {
            Ok(Page {
                next: if asked.n == 1 { Some(asked.iterator.clone()) } else { page.next },
                ..page
            })
        });
    let result = service.noting(&scene).run(Run::lasting(secs(40))).await;
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("malformed reply"), "{failures:?}");
}

#[seeded::test]
async fn unordered_records_are_sorted_and_deduplicated() {
    let (scene, _) = ten();
    let service = Scripted::new(&scene).pages_of(5).replying(|_, mut page| {
        let again = page.records.first().cloned();
        page.records.reverse();
        page.records.extend(again);
        Ok(page)
    });
    let summary = service.noting(&scene).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), in_order(0..10));
    assert!(summary.malformed_replies >= 2);
}

#[seeded::test]
async fn repeating_page_does_not_cause_a_busy_loop() {
    let (scene, _) = ten();
    let mut first = None;
    let service = Scripted::new(&scene).pages_of(4).replying(move |asked, page| {
        let stale: &Page = first.get_or_insert(page);
        Ok(Page { next: Some(format!("{}#{}", asked.iterator, asked.n)), ..stale.clone() })
    });
    service.noting(&scene).run(Run::lasting(secs(30))).await.unwrap();
    assert_eq!(scene.notes.all(), in_order(0..4));
    assert!(service.calls("records") < 5 * 30, "{}", service.calls("records"));
}

/// Imitates Kinesalite: the last page's lag is the time since the shard closed, and each new
/// iterator reaches it only after `1 + more` empty pages.
fn like_kinesalite(scene: &Scene, closed_at: Timestamp, more: usize) -> Scripted {
    let clock = scene.clock.clone();
    let marker = format!("#anew{}", "+".repeat(more));
    Scripted::new(scene)
        .without_children()
        .opening(move |_, iterator| format!("{iterator}{marker}"))
        .replying(move |asked, page| {
            let since = u64::try_from(clock.wall().since(closed_at).as_millis()).ok();
            match page.next {
                None if asked.iterator.contains("#anew") => {
                    let nearer = asked.iterator.strip_suffix('+').map(str::to_owned);
                    let next = nearer.or_else(|| Some(asked.iterator.replace("anew", "end")));
                    Ok(Page { next, records: Vec::new(), ..nothing() })
                }
                None => Ok(Page { behind_ms: since, ..page }),
                Some(_) => Ok(page),
            }
        })
}

/// §caught-up: this holds even if no records are left in it.
#[seeded::test]
async fn catch_up_run_reads_a_closed_shard_to_its_end() {
    let (scene, shard) = ten();
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    let children = scene.stream.split(&shard);
    scene.put(&children[0], 10..12);
    let closed_at = scene.clock.wall();
    sleep(secs(600)).await;
    let service = like_kinesalite(&scene, closed_at, 4);
    service.noting(&scene).run(scene.once()).await.unwrap();
    assert!(scene.table.row(&shard).await.is_finished());
    assert_eq!(scene.notes.of(&children[0]), ["10", "11"]);
}

#[seeded::test]
async fn closed_shard_ends_although_its_last_page_reports_lag() {
    for has_records in [true, false] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, 0..if has_records { 10 } else { 0 });
        let children = scene.stream.split(&shard);
        scene.put(&children[0], 10..12);
        let closed_at = scene.clock.wall();
        sleep(secs(9)).await;
        let service = like_kinesalite(&scene, closed_at, 0);
        let summary = service.noting(&scene).run(Run::lasting(secs(30))).await.unwrap();
        assert!(scene.table.row(&shard).await.is_finished(), "{has_records}");
        assert_eq!(scene.notes.of(&shard).len(), if has_records { 10 } else { 0 });
        assert_eq!(scene.notes.of(&children[0]), ["10", "11"]);
        assert_eq!(summary.malformed_replies, 0);
    }
}

#[seeded::test]
async fn run_fails_if_every_iterator_is_expired() {
    let (scene, shard) = ten();
    let expired = || SourceError::new(SourceErrorKind::ExpiredIterator, "it has expired");
    let service = Scripted::new(&scene).replying(move |_, _| Err(expired()));
    let result = service.noting(&scene).run(scene.once()).await;
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert!(
        failures[0].to_string().contains(&shard)
            && failures[0].to_string().contains("it has expired"),
        "{failures:?}"
    );
    assert!(service.calls("records") < 40, "{}", service.calls("records"));
}

/// A reply that names the children ends the shard, even without a lag.
#[seeded::test]
async fn gap_is_counted_when_the_final_page_omits_the_lag() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let day = secs(24 * 3_600);
    scene.stream.retain(day, true);
    scene.put(&shard, ["done"]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    scene.put(&shard, ["lost"]);
    scene.stream.split(&shard);
    tokio::time::advance(2 * day).await;
    let service = Scripted::new(&scene).replying(|_, page| Ok(Page { behind_ms: None, ..page }));
    let summary = service.noting(&scene).run(Run::lasting(secs(30))).await.unwrap();
    assert!(scene.table.row(&shard).await.is_finished());
    assert_eq!((summary.gaps, scene.notes.all()), (1, vec!["done".to_owned()]));
}
