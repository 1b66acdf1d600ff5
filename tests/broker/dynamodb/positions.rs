//! Where reading starts and resumes, and what expires.

use leasehold::{OnGap, Reason};

use super::*;

/// Changes that take one page each.
fn put_in_pages(scene: &Scene, letters: &str) {
    for letter in letters.chars() {
        scene.put(&letter.to_string());
        scene.table.idle(&scene.shard(), 1);
    }
}

#[seeded::test]
async fn an_iterator_that_expires_behind_a_slow_handler_is_replaced() {
    let scene = Scene::with(1, Options { pads_sequences: true, ..Options::default() });
    put_in_pages(&scene, "abcdef");
    // Without a deadline, the call would be cancelled after 15 minutes.
    let run = Run::lasting(secs(3_600)).stop_when_caught_up(true);
    let summary = scene.run_slowly(orders().batch_size(1), run, secs(20 * 60)).await.unwrap();
    assert_eq!((&*scene.handled(), summary.gaps), ("abcdef", 0));
    let reopened = scene.service.calls("GetShardIterator").pop().unwrap();
    assert_eq!(reopened.request["ShardIteratorType"], "AFTER_SEQUENCE_NUMBER");
}

#[seeded::test]
async fn a_shard_that_vanishes_behind_a_slow_handler_is_one_gap() {
    for handler_time in [secs(20), secs(20 * 60)] {
        let scene = Scene::new(1);
        let parent = scene.shard();
        put_in_pages(&scene, "abcdef");
        scene.table.roll_over(&parent);
        scene.put("z");
        let run = Run::until_stopped().stop_when_caught_up(true);
        let vanish = async {
            sleep(secs(10)).await;
            scene.table.remove(&parent);
        };
        let summary =
            tokio::join!(scene.run_slowly(orders().batch_size(1), run, handler_time), vanish)
                .0
                .unwrap();
        let handled = scene.handled();
        assert!(
            handled.starts_with('a') && handled.ends_with('z') && handled.len() < 7,
            "{handled}"
        );
        assert_eq!(summary.gaps + scene.catch_up().await.gaps, 1);
        assert!(scene.service.calls("GetShardIterator").len() < 6);
    }
}

#[seeded::test]
async fn an_open_shard_that_cannot_be_found_is_never_finished() {
    let scene = Scene::new(1);
    scene.put("a");
    for code in ["ResourceNotFoundException", "TrimmedDataAccessException"] {
        scene.service.fail("GetShardIterator", 1, code);
        drop(scene.run(orders(), Run::lasting(secs(20))).await);
    }
    scene.service.heal();
    sleep(secs(120)).await;
    assert_eq!((scene.catch_up().await.gaps, &*scene.handled()), (0, "a"));
}

/// §gap-is-counted
#[seeded::test]
async fn trimming_that_get_records_reports_follows_the_setting() {
    for on_gap in [OnGap::Continue, OnGap::Fail] {
        let scene = Scene::new(1);
        scene.put("a");
        let trim = async {
            sleep(secs(5)).await;
            scene.put("b");
            scene.table.trim(&scene.shard());
            scene.put("c");
        };
        let result =
            tokio::join!(scene.run(orders().on_gap(on_gap), Run::lasting(secs(15))), trim).0;
        match on_gap {
            OnGap::Continue => assert_eq!((result.unwrap().gaps, &*scene.handled()), (1, "ac")),
            _ => {
                assert!(result.unwrap_err().to_string().contains("LEASEHOLD_ON_GAP"));
                assert_eq!(scene.handled(), "a");
            }
        }
        let reads = scene.service.calls("GetRecords");
        assert!(
            reads.windows(2).all(|pair| pair[0].request != pair[1].request),
            "an iterator was repeated"
        );
    }
}

/// §durable-latest
#[seeded::test]
async fn changes_between_two_runs_at_latest_arrive() {
    for rejects_timestamps in [false, true] {
        let scene = Scene::with(1, Options { rejects_timestamps, ..Options::default() });
        scene.put("x");
        sleep(secs(10)).await;
        let latest = || Subscription::new("dynamodb:orders");
        scene.run(latest(), until_caught_up()).await.unwrap();
        scene.put("a");
        sleep(secs(3_600)).await;
        scene.table.roll_over(&scene.shard());
        scene.put("b");
        scene.run(latest(), until_caught_up()).await.unwrap();
        assert_eq!(scene.handled(), "ab");
    }
}

#[seeded::test]
async fn a_start_time_includes_its_whole_second() {
    let scene = Scene::new(1);
    scene.put("x");
    sleep(Duration::from_millis(1_500)).await;
    let start = scene.now();
    scene.put("a");
    sleep(secs(5)).await;
    scene.run(orders().start_at(Position::AtTimestamp(start)), until_caught_up()).await.unwrap();
    assert_eq!(scene.handled(), "a");
}

/// §ends-at-a-time
#[seeded::test]
async fn a_bounded_read_that_stops_inside_a_closed_shard_does_not_finish_it() {
    let scene = Scene::new(1);
    let shard = scene.shard();
    scene.put("a");
    sleep(secs(10)).await;
    let until = scene.now();
    scene.put("b");
    scene.table.roll_over(&shard);
    sleep(secs(100)).await;
    let summary = scene.run(orders().until(until), Run::lasting(secs(100))).await.unwrap();
    assert_eq!((summary.reason, &*scene.handled()), (Reason::Finished, "a"));
    assert!(!scene.is_finished(&shard).await);
    scene.catch_up().await;
    assert_eq!(scene.handled(), "ab");
}

#[seeded::test]
async fn errors_name_the_table_or_the_permission() {
    let scene = Scene::new(1);
    let error = async |stream: &str| {
        scene.run(Subscription::new(stream), until_caught_up()).await.unwrap_err().to_string()
    };
    assert!(error("dynamodb:missing").await.contains("table missing does not exist in us-east-1"));
    assert!(error("orders").await.contains("is a Kinesis stream"));
    scene.service.fail("GetRecords", 1, "AccessDeniedException");
    assert!(
        error("dynamodb:orders").await.contains("dynamodb:GetRecords on table/orders/stream/*")
    );
    scene.table.remove_stream();
    assert!(error("dynamodb:orders").await.contains("table orders has no stream"));
}

#[seeded::test]
async fn a_last_record_that_expires_during_a_run_is_no_gap() {
    let scene = Scene::new(1);
    scene.put("a");
    sleep(secs(24 * 3_600 - 60)).await;
    let events = async {
        sleep(secs(55)).await;
        scene.table.trim(&scene.shard());
        sleep(secs(45)).await;
        scene.put("b");
    };
    let gaps = scene.run_during(120, events).await.gaps;
    assert_eq!((&*scene.handled(), gaps), ("ab", 0));
}

#[seeded::test]
async fn runs_keep_the_iterator_of_a_shard_that_is_idle_for_over_a_day() {
    let scene = Scene::new(1);
    scene.put("a");
    scene.catch_up().await;
    sleep(secs(24 * 3_600 - 300)).await;
    scene.catch_up().await;
    scene.table.trim(&scene.shard());
    sleep(secs(600)).await;
    scene.table.idle(&scene.shard(), 20);
    scene.put("b");
    for _ in 0..5 {
        assert_eq!(scene.catch_up().await.gaps, 0);
        sleep(secs(60)).await;
    }
    assert_eq!(scene.handled(), "ab");
}
