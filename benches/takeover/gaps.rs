//! The take-over time: from a release or a kill to the successor's first record.

use std::future::Future;
use std::sync::Arc;

use leasehold_testkit::World;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::processes::{Kind, TABLE, millis, now_ms, secs};
use crate::report::Report;
use crate::scene::{Scene, epoch_ms};

const TRIALS: usize = 20;
/// The number of concurrent trials, which mostly wait.
const AT_ONCE: usize = 5;
/// Records per second; enough that there is always one to read.
const RATE: u64 = 100;

pub async fn measure(report: &mut Report) {
    for (name, relay) in [("relay", true), ("announced", false)] {
        let gaps = trials(name, move |scene, _| clean(scene, relay)).await;
        report.at_most(&format!("after a clean return, {name}, s"), gaps, Some(0.3), 1.0);
    }
    let gaps = trials("kill", killed).await;
    report.at_most("after SIGKILL, s", gaps, None, 10.5);
}

/// Runs [`TRIALS`] trials, each on its own stream, and returns their measurements.
async fn trials<F: Future<Output = f64> + Send + 'static>(
    name: &str,
    one: impl Fn(Scene, usize) -> F + Clone + Send + 'static,
) -> Vec<f64> {
    let world = Arc::new(World::start().await);
    world.dynamo.create_lease_table(TABLE).await;
    world.dynamo_proxy.record(true);
    let folder = Arc::new(tempfile::tempdir().expect("a folder"));
    let lanes = Arc::new(Semaphore::new(AT_ONCE));
    let mut running = JoinSet::new();
    for n in 0..TRIALS {
        let scene = Scene::new(&world, &folder, &format!("{name}-{n}"), 1).await;
        let (lanes, one) = (lanes.clone(), one.clone());
        running.spawn(async move {
            let _lane = lanes.acquire().await;
            one(scene, n).await
        });
    }
    running.join_all().await
}

/// One run ends normally while another stands by.
async fn clean(mut scene: Scene, relay: bool) -> f64 {
    if relay {
        scene = scene.setting("LEASEHOLD_RELAY_MS", "75000");
    }
    scene.produce(RATE, secs(20));
    let first = scene.start("first", secs(10)).await;
    scene.first(|line| line.invocation == "first").await;
    let second = scene.start("second", secs(60)).await;
    first.outcome.await.expect("it ran").expect("a clean return");
    let at = scene.first(|line| line.invocation == "second").await;
    second.function.kill();
    let release = scene.writes().into_iter().find(|write| write.kind == Kind::Release);
    seconds(at - epoch_ms(release.expect("the first run released the shard").at))
}

/// One run is killed while another stands by.
async fn killed(mut scene: Scene, n: usize) -> f64 {
    scene.produce(RATE, secs(25));
    let first = scene.start("first", secs(120)).await;
    scene.first(|line| line.invocation == "first").await;
    let second = scene.start("second", secs(240)).await;
    // Spread the kills over the 3 s renewal interval.
    sleep(secs(2) + millis(3_000 * n as u64 / TRIALS as u64)).await;
    let killed_at = now_ms();
    first.function.kill();
    let at = scene.first(|line| line.invocation == "second").await;
    second.function.kill();
    seconds(at - killed_at)
}

fn seconds(millis: i64) -> f64 {
    millis as f64 / 1_000.0
}
