//! The tip and the lag of a stream that reports neither.

use std::assert_matches;

use leasehold::Reason;

use super::*;

#[seeded::test]
async fn empty_pages_before_records_skip_nothing() {
    let scene = Scene::new(1);
    for (letter, pages) in [("a", 1), ("b", 5), ("c", 30)] {
        scene.table.idle(&scene.shard(), pages);
        scene.put(letter);
    }
    scene.run(orders(), Run::lasting(secs(45))).await.unwrap();
    assert_eq!(scene.handled(), "abc");
    assert_eq!(scene.service.calls("GetShardIterator").len(), 1);
}

/// §silence-moves-nothing
#[seeded::test]
async fn a_record_behind_60_empty_pages_arrives_with_later_runs() {
    let idle_exit = || Run::lasting(secs(300)).idle_exit(secs(5));
    // An hour outlasts the stored iterator.
    for (run, interval) in
        [until_caught_up as fn() -> Run, idle_exit].iter().flat_map(|run| [(run, 60), (run, 3_600)])
    {
        let scene = Scene::new(1);
        scene.put("a");
        scene.table.idle(&scene.shard(), 60);
        scene.put("b");
        for _ in 0..11 {
            let summary = scene.run(orders(), run()).await.unwrap();
            assert_matches!(summary.reason, Reason::CaughtUp | Reason::Idle, "{summary:?}");
            let resume = scene.row(&scene.shard()).await.progress().resume.unwrap();
            let last_record = Timestamp::from_secs(EPOCH_SECONDS as i64);
            assert!(
                resume.empty_at <= Some(last_record) && resume.iterator.is_some(),
                "{resume:?}"
            );
            sleep(secs(interval)).await;
        }
        assert_eq!(scene.handled(), "ab", "every {interval} s");
    }
}

#[seeded::test]
async fn a_closed_shard_is_read_at_full_pace() {
    let scene = Scene::new(1);
    scene.table.idle(&scene.shard(), 60);
    scene.put("a");
    scene.table.roll_over(&scene.shard());
    let summary = scene.run(orders().poll(secs(60)), until_caught_up()).await.unwrap();
    assert_eq!(scene.handled(), "a");
    assert!(summary.duration_ms < 15_000, "{summary:?}");
}

#[seeded::test]
async fn pages_of_two_large_items_follow_each_other_at_once() {
    let scene = Scene::new(1);
    for id in "abcdefgh".chars() {
        scene
            .table
            .put(json!({ "id": { "S": id.to_string() }, "text": { "S": "x".repeat(400_000) } }));
    }
    let began = Instant::now();
    scene.run(orders().poll(secs(60)), Run::lasting(secs(10))).await.unwrap();
    assert_eq!(scene.handled(), "abcdefgh");
    assert!(scene.handled.lock().unwrap()[7].1 - began < secs(2));
}

#[seeded::test]
async fn an_idle_shard_is_polled_at_the_poll_interval() {
    let scene = Scene::new(1);
    scene.run(orders().poll(secs(5)), Run::lasting(secs(65))).await.unwrap();
    let calls = scene.service.calls("GetRecords").len();
    assert!((16..=19).contains(&calls), "six to find the tip, and one every 5 s: {calls}");
}

#[seeded::test]
async fn the_lag_is_the_age_of_the_records_and_zero_at_the_tip() {
    let scene = Scene::new(1);
    scene.put("a");
    sleep(secs(600)).await;
    let lags = Arc::new(Mutex::new(Vec::new()));
    let (of_batches, of_metrics) = (lags.clone(), lags.clone());
    let handler = move |batch: Batch| {
        of_batches.lock().unwrap().push(batch.behind_ms());
        async {}
    };
    let broker = scene.broker(orders(), handler).observe(move |metrics| {
        of_metrics.lock().unwrap().push(metrics.lag_ms);
    });
    let summary = broker.run(Run::lasting(secs(200))).await.unwrap();
    assert_eq!(summary.shards[0].behind_ms, Some(0));
    let lags = lags.lock().unwrap();
    assert_eq!(lags[0], Some(600_000));
    assert!(lags[2..].iter().all(|lag| lag.is_some_and(|lag| lag < 5_000)), "{lags:?}");
}

#[seeded::test]
async fn a_bounded_read_ends_only_after_60_empty_pages() {
    let scene = Scene::new(1);
    scene.table.idle(&scene.shard(), 59);
    scene.put("a");
    sleep(secs(10)).await;
    let summary = scene.run(orders().until(scene.now()), Run::lasting(secs(300))).await.unwrap();
    assert_eq!((summary.reason, &*scene.handled()), (Reason::Finished, "a"));
}
