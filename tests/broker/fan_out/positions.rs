//! Shard ends, the tip and gaps behave as they do with polling.

use leasehold::Reason;
use leasehold::time::Clock;
use leasehold_testkit::kinesis::fan_out::EventFault;

use super::*;

/// §ends-where-closed
#[seeded::test]
async fn final_event_ends_its_shard_after_its_records() {
    let scene = Pushed::new(1);
    let parent = scene.shard(0);
    let meanwhile = async {
        scene.produce(0..3).await;
        scene.put(&parent, 3..6);
        let [left, right] = scene.stream.split(&parent);
        scene.put(&left, 6..9);
        sleep(secs(5)).await;
        scene.put(&scene.stream.merge(&left, &right), 9..12);
    };
    scene.read(30, meanwhile).await;
    assert_eq!((scene.notes.all(), scene.polls()), (texts(0..12), 0));
    assert!(scene.table.row(&parent).await.is_finished());
    let calls = scene.service.fan_out.calls();
    assert!(calls.len() == 4 && calls.iter().all(|it| it.position["Type"] == "TRIM_HORIZON"));
}

/// §distrust-one-reply
#[seeded::test]
async fn incomplete_final_event_ends_no_shard() {
    for fault in [EventFault::NoContinuation, EventFault::EarlyChildren] {
        let scene = Pushed::new(1);
        scene.service.fan_out.behave(|it| it.event_records = 10);
        scene.service.fan_out.inject([fault]);
        scene.put(&scene.shard(0), 0..30);
        scene.read(30, scene.produce(30..45)).await;
        assert_eq!(scene.notes.all(), texts(0..45), "{fault:?}");
        assert_eq!(scene.service.fan_out.calls().len(), 2, "the shard resubscribes after polling");
    }
}

#[seeded::test]
async fn runs_end_at_the_tip_at_an_end_time_and_when_idle() {
    let scene = Pushed::new(2);
    scene.produce(0..5).await;
    let end = scene.clock.wall();
    sleep(secs(100)).await;
    scene.produce(5..8).await;
    scene.noting(subscription().until(end)).run(Run::lasting(secs(600))).await.unwrap();
    assert_eq!(scene.notes.take(), texts(0..5));

    let summary = scene.catch_up().await;
    assert_eq!((scene.notes.take(), summary.reason), (texts(5..8), Reason::CaughtUp));
    assert!(summary.duration_ms < 17_000, "{summary:?}");
    assert!(summary.shards.iter().all(|shard| shard.behind_ms == Some(0)), "{summary:?}");

    let run = Run::lasting(secs(600)).idle_exit(secs(30));
    let summary = scene.noting(subscription()).run(run).await.unwrap();
    assert!(summary.duration_ms < 60_000, "{summary:?}");
    assert_eq!(scene.polls(), 0);
}

#[seeded::test]
async fn latest_skips_older_records_and_misses_none_between_runs() {
    let scene = Pushed::new(1);
    scene.put(&scene.shard(0), ["old"]);
    sleep(secs(60)).await;
    let broker = scene.noting(subscription().start_at(Position::Latest));
    broker.run(scene.once()).await.unwrap();
    scene.produce(0..3).await;
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), texts(0..3));
}

/// §gap-is-counted
#[seeded::test]
async fn records_that_expired_unread_are_counted_as_one_gap() {
    for refuses in [false, true] {
        let scene = Pushed::new(1);
        let (shard, day) = (scene.shard(0), secs(24 * 3_600));
        scene.stream.retain(day, refuses);
        scene.put(&shard, ["done"]);
        scene.catch_up().await;
        sleep(secs(3_600)).await;
        scene.put(&shard, ["lost"]);
        sleep(2 * day).await;
        scene.put(&shard, ["left"]);
        let summary = scene.read(30, scene.produce(0..15)).await;
        assert_eq!(scene.notes.all()[..2], ["done", "left"]);
        assert_eq!((&scene.notes.all()[2..], summary.gaps), (&texts(0..15)[..], 1), "{refuses}");
        assert!(scene.service.fan_out.calls().len() > 1, "it subscribes after the probe");
    }
}

#[seeded::test]
async fn polling_and_subscribing_runs_share_checkpoints() {
    let scene = Pushed::new(1);
    for round in 0..4 {
        scene.produce(round * 5..round * 5 + 5).await;
        let polling = Subscription::new(name()).start_at(Position::TrimHorizon);
        let subscription = if round % 2 == 0 { polling } else { subscription() };
        scene.noting(subscription).run(scene.once()).await.unwrap();
    }
    assert_eq!(scene.notes.all(), texts(0..20));
}

#[seeded::test]
async fn quiet_shard_resumes_at_its_continuation_number() {
    let scene = Pushed::new(1);
    scene.read(30, scene.produce(0..3)).await;
    scene.put(&scene.shard(0), 3..5);
    scene.read(30, async {}).await;
    assert_eq!(scene.notes.all(), texts(0..5));
    let resumed = scene.service.fan_out.calls().remove(1).position;
    assert_eq!(resumed["SequenceNumber"].as_str().unwrap().len(), 60, "{resumed}");
}

#[seeded::test]
async fn continuation_number_is_not_stored_past_unhandled_records() {
    let scene = Pushed::new(1);
    scene.put(&scene.shard(0), 0..3);
    let blocked = scene.broker().subscribe(subscription(), scene.notes.handler_after(secs(600)));
    let _ = blocked.run(Run::lasting(secs(30))).await;
    sleep(secs(60)).await;
    scene.catch_up().await;
    assert_eq!(scene.notes.all(), texts(0..3));
}
