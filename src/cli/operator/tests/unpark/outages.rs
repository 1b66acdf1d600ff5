//! A repair during trouble at S3.

use super::*;
use crate::cli::operator::ErrorKind;

impl Shop {
    /// The bucket's requests whose method begins with `prefix` fail for this `time`.
    async fn outage(&self, prefix: &'static str, time: Duration) {
        self.storage.contents().fault = Some((prefix, "InternalError"));
        sleep(time).await;
        self.storage.contents().fault = None;
    }
}

#[seeded::test]
async fn repair_outlasts_an_outage_at_any_step() {
    // The listing, the collection, the deliveries, and the listing of the paused pass.
    for start in [0, 2_150, 2_600, 5_000] {
        let shop = Shop::with_backlog(Mode::OneLane, 16, 3).await;
        let outage = async {
            sleep(Duration::from_millis(start)).await;
            shop.outage("", secs(55)).await;
        };
        tokio::join!(Box::pin(shop.unpark()), outage).0.unwrap();
        shop.assert_repaired(false).await;
    }
}

#[seeded::test]
async fn only_a_transient_failure_gets_a_minute() {
    for (code, exit, seconds) in [
        ("SlowDown", Exit::Failed, 62..65),
        ("AccessDenied", Exit::Denied, 2..3),
        ("ExpiredToken", Exit::Denied, 2..3),
    ] {
        let shop = Shop::with_backlog(Mode::OneLane, 1, 1).await;
        shop.storage.contents().fault = Some(("", code));
        let began = Instant::now();
        assert_fails(shop.unpark().await, exit, code);
        assert!(seconds.contains(&began.elapsed().as_secs()), "{code}: {:?}", began.elapsed());
    }
}

#[seeded::test]
async fn outages_share_one_minute_only_during_the_pause() {
    let shop = Shop::with_backlog(Mode::OneLane, 4, 1).await;
    let two_outages = async || {
        shop.outage("GET", secs(45)).await;
        shop.outage("DELETE", secs(45)).await;
    };
    let trouble = async {
        two_outages().await;
        while shop.paused_at.get().is_none() {
            sleep(Duration::from_millis(100)).await;
        }
        for shard in 0..4 {
            shop.store_in(&id(shard), &format!("key{shard}")).await;
        }
        two_outages().await;
        panic!("the pause has outlasted both");
    };
    assert_fails(beside(shop.unpark(), trouble).await, Exit::Failed, "pause has ended");
    assert!((secs(60)..secs(72)).contains(&shop.paused_at.get().unwrap().elapsed()));

    shop.storage.contents().fault = None;
    shop.unpark().await.unwrap();
    shop.assert_repaired(true).await;
}

#[seeded::test]
async fn outage_is_no_reason_to_pause_early() {
    for method in ["GET", "DELETE"] {
        let shop = Shop::open(Setup::BUCKET).await;
        let history = async {
            shop.park_tea().await;
            let repair = async {
                sleep(secs(10)).await;
                tokio::join!(Box::pin(shop.unpark()), shop.outage(method, secs(55))).0.unwrap();
                assert!(shop.paused_at.get().unwrap().elapsed() < secs(10));
            };
            shop.while_producing(&["tea"], secs(1), repair).await;
            shop.assert_repaired(false).await;
        };
        shop.while_reading(history).await;
        assert!(
            !shop.steps.borrow().iter().any(|it| matches!(it, UnparkStep::FallingBehind { .. }))
        );
    }
}

#[seeded::test]
async fn ctrl_c_ends_the_retries_of_a_deletion_but_not_its_first_attempt() {
    let undisturbed = Calls::default();
    Shop::with_backlog(Mode::OneLane, 1, 1).await.unpark_with(&undisturbed, None).await.unwrap();
    let call = undisturbed.names().iter().position(|name| name == "invoke").unwrap();

    // During the handler's call, and during the third attempt.
    for (index, attempts) in [(call, 1), (call + 3, 3)] {
        let shop = Shop::with_backlog(Mode::OneLane, 1, 1).await;
        shop.storage.contents().fault = Some(("DELETE", "InternalError"));
        let calls = Calls::with(index, Event::CtrlC);
        assert_fails(shop.unpark_with(&calls, None).await, Exit::Failed, "may repeat");
        assert_eq!(calls.names().iter().filter(|name| *name == "DELETE").count(), attempts);
    }
}

#[seeded::test]
async fn deletion_outlasts_the_failure_of_another_shard() {
    let shop = Shop::with_backlog(Mode::OneLane, 2, 1).await;
    shop.reject(Some("key1"));
    let error =
        tokio::join!(Box::pin(shop.unpark()), shop.outage("DELETE", secs(30))).0.unwrap_err();
    assert!(
        matches!(error.kind, ErrorKind::Records { .. })
            && !error.to_string().contains("not deleted")
    );
    assert_eq!(shop.storage.len(), FOREIGN + 1);
}
