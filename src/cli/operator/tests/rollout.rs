//! The waits for a deployment, over times that are too long for a process test.

use std::cell::Cell;

use tokio::time::{Instant, timeout};

use super::*;
use crate::cli::operator::rollout::{wait_for_old_runs, wait_for_starts};

fn no_outage(error: &ToolError) {
    panic!("{error}");
}

impl Site {
    /// Lets every read of the operator fail for this long.
    async fn fail_reads_for(&self, time: Duration) {
        self.link.fails_reads.store(true, Ordering::SeqCst);
        sleep(time).await;
        self.link.fails_reads.store(false, Ordering::SeqCst);
    }

    /// Keeps the first shard for this long, as a function's run that started at this time.
    async fn hold_as_run(&self, started: Timestamp, time: Duration) {
        let owner = format!("request/t-00000001-00000001-{:x}-00000001", started.as_millis());
        for _ in 0..time.as_secs() / 5 {
            let change = Change {
                owner: Edit::Set(owner.as_str().into()),
                expiry: Edit::Set(self.table.now() + secs(5)),
                ..Change::default()
            };
            self.table.update(&self.key(0), &Condition::Always, &change).await.unwrap();
            sleep(secs(5)).await;
        }
    }
}

/// §check-waits-for-deployment
#[seeded::test]
async fn wait_for_a_start_gives_up_after_five_minutes_without_a_run() {
    let opened = Site::new(1);
    opened.run(Position::Latest).await;
    let unopened = Site::named("refunds", 2);
    let began = Instant::now();

    let contexts = [opened.context.clone(), unopened.context.clone()];
    let error = wait_for_starts(&contexts, no_outage).await.unwrap_err();
    assert_eq!((error.exit, began.elapsed()), (Exit::Unhealthy, secs(300)));
    assert!(error.failure.ends_with("no run is known to have opened refunds"), "{error}");
    for part in ["schedule is disabled", "\"Runs fail or do not start\""] {
        assert!(error.to_string().contains(part), "{error}");
    }
    assert!(unopened.table.keys().is_empty());
}

/// §check-waits-for-deployment
#[seeded::test]
async fn record_after_the_wait_for_a_start_is_read_despite_an_outage() {
    let site = Site::new(1);
    let outages = Cell::new(0);
    let first_run = async {
        site.fail_reads_for(secs(100)).await;
        sleep(secs(100)).await;
        site.run(Position::Latest).await
    };
    let producer = async {
        site.put(0, "a");
        let contexts = [site.context.clone()];
        wait_for_starts(&contexts, |_| outages.set(outages.get() + 1)).await.unwrap();
        site.put(0, "b");
    };
    assert_eq!(tokio::join!(first_run, producer).0, "b");
    assert!(outages.get() > 0);
}

#[seeded::test]
async fn positions_fix_the_start_without_a_run() {
    let site = Site::new(2);
    site.reset(&[], HORIZON).await.unwrap();
    wait_for_starts(std::slice::from_ref(&site.context), no_outage).await.unwrap();
}

#[seeded::test]
async fn lasting_outage_is_not_blamed_on_the_schedule() {
    let site = Site::new(1);
    site.link.fails_reads.store(true, Ordering::SeqCst);
    let began = Instant::now();
    let error = wait_for_starts(std::slice::from_ref(&site.context), |_| ()).await.unwrap_err();
    assert!((secs(300)..secs(330)).contains(&began.elapsed()));
    assert!(!error.to_string().contains("schedule"), "{error}");
    assert_fails(Err::<(), _>(error), Exit::Unhealthy, "AWS did not answer");
}

/// §check-waits-for-deployment
#[seeded::test]
async fn wait_for_an_old_run_outlasts_an_outage_and_has_no_limit() {
    let site = Site::new(1);
    let started = site.table.now();
    let began = Instant::now();
    let wait = async {
        let contexts = [site.context.clone()];
        let wait = wait_for_old_runs(&contexts, started + secs(1), |_| ());
        timeout(secs(3_600), wait).await.unwrap().unwrap();
        began.elapsed()
    };
    let old_run = site.hold_as_run(started, secs(1_800));
    let ((), (), waited) = tokio::join!(old_run, site.fail_reads_for(secs(120)), wait);
    assert!((secs(1_800)..secs(1_810)).contains(&waited), "{waited:?}");
}
