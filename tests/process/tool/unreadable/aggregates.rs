//! A change of `Deaggregate` while keys are parked, which lets new records pass the stored ones (§redrive-not-overtaken).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use leasehold::Aggregate;
use leasehold_testkit::target::Reply;

use super::*;
use crate::moto_destinations::bucket;
use crate::tool::fixture::{Fixture, wraps_fixture};

const UNPARK: &str = "redrive --apply --unpark";

/// A reader that parks keys. Its handler keeps each key's last value, and unpacks aggregates by itself.
struct Site {
    fixture: Fixture,
    values: Arc<Mutex<BTreeMap<u8, u8>>>,
}

wraps_fixture!(Site);

impl Site {
    /// An aggregate with the value 1 for six keys is parked, and the handler is fixed.
    async fn with_parked_keys(bucket_name: &str, deaggregates: bool) -> Self {
        let values = Arc::new(Mutex::new(BTreeMap::new()));
        let is_fixed = Arc::new(AtomicBool::new(false));
        let noted = values.clone();
        let works = is_fixed.clone();
        let handler = move |event: Value| {
            if !works.load(Ordering::SeqCst) {
                return Reply::function_error("ValueError", "broken");
            }
            for payload in event["Records"].as_array().unwrap().iter().map(payload) {
                for window in payload.windows(5) {
                    if let [b'k', key, b':', b'=', value] = window {
                        noted.lock().unwrap().insert(*key, value - b'0');
                    }
                }
            }
            Reply::ok(Value::Null)
        };

        let mut fixture = Fixture::with_handler(1, handler).await;
        fixture.set_destination(&bucket(bucket_name).await.arn);
        fixture.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        fixture.set("LEASEHOLD_PARK_FAILING_KEYS", true);
        let mut site = Self { fixture, values };
        site.deaggregate(deaggregates);
        site.write_and_run(1).await;
        is_fixed.store(true, Ordering::SeqCst);
        site
    }

    fn deaggregate(&mut self, is_on: bool) {
        self.set("LEASEHOLD_DEAGGREGATE", is_on);
    }

    async fn write_and_run(&self, value: u8) {
        let add = |all: Aggregate, key| all.user(&format!("k{key}"), format!("k{key}:={value}"));
        crate::processes::put(&self.world, &(0..6).fold(Aggregate::default(), add).seal()).await;
        self.tick().await;
    }

    fn values(&self) -> Vec<u8> {
        self.values.lock().unwrap().values().copied().collect()
    }
}

async fn change_before_the_repair(deaggregates: bool) {
    let mut site =
        Site::with_parked_keys(&format!("changed-to-{deaggregates}"), !deaggregates).await;
    site.deaggregate(deaggregates);
    site.write_and_run(2).await;

    let error = site.scripted(UNPARK, 5).await.stderr;
    assert!(error.contains("run `leasehold pause --wait`, and repeat this command"), "{error}");
    site.scripted("pause --wait", 0).await;
    let error = site.scripted(UNPARK, 5).await.stderr;
    assert!(error.contains("has gone past") && error.contains(r#"follow "Replay""#), "{error}");
    assert_eq!(site.values(), [2; 6]);

    // That procedure replays the stream after the redrive.
    for line in
        [&format!("{UNPARK} --out-of-order"), "reset --to trim_horizon --apply --yes", "resume"]
    {
        site.scripted(line, 0).await;
    }
    site.tick().await;
    assert_eq!(site.values(), [2; 6]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unpark_refuses_records_that_the_other_mode_has_overtaken() {
    tokio::join!(
        Box::pin(change_before_the_repair(true)),
        Box::pin(change_before_the_repair(false))
    );
}

async fn change_after_the_repair(deaggregates: bool) {
    let mut site =
        Site::with_parked_keys(&format!("repaired-for-{deaggregates}"), !deaggregates).await;
    site.write_and_run(2).await;
    site.scripted("pause --wait", 0).await;
    site.scripted(UNPARK, 0).await;
    assert_eq!(site.values(), [2; 6]);

    site.deaggregate(deaggregates);
    site.scripted("resume", 0).await;
    site.write_and_run(3).await;
    assert_eq!(site.values(), [3; 6]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn repair_before_the_change_keeps_the_order() {
    tokio::join!(Box::pin(change_after_the_repair(true)), Box::pin(change_after_the_repair(false)));
}
