//! §resume, §ends-at-a-time: a server time that is too far ahead must not cause later records to be
//! skipped.

use std::time::Duration;

use leasehold::stream::Page;
use leasehold::time::Clock;
use leasehold::{Broker, Position, Reason, Run, Subscription};

use super::{HOUR, MINUTE, pass};
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

/// A broker whose pages report a server time that is `ahead`.
fn reading_ahead(scene: &Scene, ahead: Duration, subscription: Subscription) -> Broker {
    let stream = Scripted::new(scene).replying(move |_, page| {
        let server_time = page.server_time.map(|time| time + ahead);
        Ok(Page { server_time, ..page })
    });
    stream.broker(scene).subscribe(subscription, scene.notes.handler())
}

#[seeded::test]
async fn server_time_ahead_skips_no_records_on_resume() {
    for ahead in [5 * MINUTE, 24 * HOUR] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, ["old"]);
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        let broker = reading_ahead(&scene, ahead, subscription);
        broker.run(scene.once()).await.unwrap();
        pass(2 * MINUTE).await;
        scene.put(&shard, ["new"]);
        pass(8 * MINUTE).await;
        scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.all(), ["old", "new"], "{ahead:?}");
    }
}

#[seeded::test]
async fn server_time_ahead_does_not_end_a_bounded_read_early() {
    let scene = Scene::new(1);
    let start = scene.clock.wall();
    let window =
        Subscription::new(name()).namespace("replay").start_at(Position::AtTimestamp(start));
    let broker = reading_ahead(&scene, 2 * HOUR, window.until(start + HOUR));
    assert_eq!(broker.run(scene.once()).await.unwrap().reason, Reason::CaughtUp);
    pass(59 * MINUTE).await;
    scene.put(&scene.shard(0), ["in time"]);
    let second = broker.run(Run::lasting(10 * MINUTE)).await.unwrap();
    assert_eq!((second.reason, scene.notes.all().len()), (Reason::Finished, 1));
}
