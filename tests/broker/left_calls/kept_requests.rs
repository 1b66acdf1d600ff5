//! A run that loses its lease during a call keeps the request, and waits only until the reply (§calls-never-overlap).
//!
//! In most tests the first call starts at once, and an outage from 1 s to 9 s ends the lease at 7.5 s.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold::handler::LambdaTarget;
use leasehold::lease::{Change, Edit, LEASE_DURATION, LeaseStore};
use leasehold::{Batch, Handled, Handler, HandlerError};
use leasehold_testkit::sample::sized;
use tokio::time::sleep;

use super::site::{Answer, OK, Request, SERVER_ERROR, Script, Site};
use super::{secs, subscription};

/// Loses the lease in the first call, and goes on for so many more `seconds`.
async fn lose_lease(site: &Site, seconds: u64) {
    sleep(secs(1)).await;
    site.outage().await;
    sleep(secs(seconds)).await;
}

fn only_first(number: usize, script: Script) -> Script {
    if number == 0 { script } else { OK.at_once() }
}

/// Each lane is half busy: it gets a record every 0.4 s, and a call of one record takes 0.2 s.
#[seeded::test]
async fn half_busy_shard_keeps_up_with_an_outage_each_minute() {
    let minutes = sized(2, 10);
    for (timeout, lanes) in [(30, 1), (50, 1), (30, 10), (50, 10)] {
        let site = Site::new(timeout, |_, _| OK.after(Duration::from_millis(200)));
        let load = minutes * 150 * lanes;
        let producing = async {
            for number in 1..load {
                site.scene.put(&site.shard(), [number]);
                sleep(Duration::from_millis(400 / lanes)).await;
            }
        };
        let outages = async {
            for minute in 0..minutes {
                // Each outage begins just before a renewal, so it outlasts the lease.
                sleep(secs(60 * minute + 5).saturating_sub(site.now())).await;
                site.outage().await;
            }
        };
        let subscription = subscription()
            .batch_size(1)
            .parallelization_factor((lanes as usize).try_into().unwrap());
        let summary = site.serve(subscription, async { tokio::join!(producing, outages).0 }).await;

        let rest = site.scene.noting(leasehold::Position::TrimHorizon);
        rest.run(site.scene.once()).await.unwrap();
        let handled = 100 - 100 * site.scene.notes.all().len() as u64 / load;
        println!("timeout {timeout} s, {lanes} lanes: {handled} %, {} lost leases", summary.lost);
        assert!(summary.lost >= minutes, "{summary:?}");
        assert!(handled >= 95, "{handled} % with a timeout of {timeout} s and {lanes} lanes");
    }
}

#[seeded::test]
async fn reply_ends_the_wait_and_its_result_is_discarded() {
    let scripts: [fn(usize, &Request) -> Script; 3] = [
        |number, _| only_first(number, OK.after(secs(15))),
        |number, _| only_first(number, Answer::LargeReply.after(secs(15))),
        |number, _| only_first(number, Answer::Reply(r#"{"statusCode":500}"#).after(secs(15))),
    ];
    for script in scripts {
        let site = Site::new(30, script);
        // A late failure that counted would give the record up.
        let subscription =
            subscription().maximum_retry_attempts(0).on_failure(leasehold::destination::Discard);
        let summary = site.serve(subscription, lose_lease(&site, 50)).await;

        site.assert_began_at(1, 15);
        assert_eq!((summary.lost, summary.records, site.requests().len()), (1, 1, 2), "{site:#?}");
    }
}

#[seeded::test]
async fn late_reply_reaches_no_window() {
    let site = Site::new(30, |number, _| match number {
        0 => Answer::Reply(r#"{"state":{"call":"late"}}"#).after(secs(15)),
        _ => Answer::Reply(r#"{"state":{"call":"repeated"}}"#).at_once(),
    });
    site.serve(subscription().tumbling_window(secs(900)), lose_lease(&site, 20)).await;

    site.assert_began_at(1, 15);
    assert_eq!(site.requests()[1].state, serde_json::json!({}));
}

#[seeded::test]
async fn server_error_or_lost_reply_does_not_end_the_wait() {
    let scripts: [fn(usize, &Request) -> Script; 4] = [
        |number, _| only_first(number, SERVER_ERROR.after(secs(15))),
        |number, _| only_first(number, Answer::Reset.after(secs(15))),
        |number, _| only_first(number, OK.after(secs(900))),
        // The lease is lost during the call's own wait.
        |number, _| only_first(number, SERVER_ERROR.at_once()),
    ];
    for script in scripts {
        let site = Site::new(30, script);
        site.serve(subscription(), lose_lease(&site, 50)).await;
        site.assert_began_at(1, 40);
    }
}

#[seeded::test]
async fn stalled_upload_is_cut_and_waited_for_in_full() {
    let site = Site::new(30, |number, _| only_first(number, OK.at_once().with_upload(secs(12))));
    site.serve(subscription(), lose_lease(&site, 50)).await;

    let stalled = &site.requests()[0];
    assert!(!stalled.is_uploaded && stalled.closed < Some(secs(8)), "{stalled:?}");
    // The timeout and a cold start count from the cut.
    site.assert_began_at(1, 47);
}

#[seeded::test]
async fn second_loss_keeps_the_request() {
    let site = Site::new(50, |number, _| only_first(number, OK.after(secs(40))));
    let meanwhile = async {
        lose_lease(&site, 5).await;
        site.scene.table.is_down(true);
        sleep(secs(11)).await;
        site.scene.table.is_down(false);
        sleep(secs(50)).await;
    };
    assert_eq!(site.serve(subscription(), meanwhile).await.lost, 2);
    site.assert_began_at(1, 40);
}

#[seeded::test]
async fn end_of_the_run_drops_the_request_and_leaves_the_expiry() {
    let site = Site::new(30, |number, _| only_first(number, OK.after(secs(29))));
    site.serve(subscription(), lose_lease(&site, 6)).await;
    sleep(secs(1)).await;
    assert!(site.requests()[0].closed.is_some(), "{site:#?}");

    let row = site.scene.table.row(&site.shard()).await;
    assert!(row.owner.is_none() && row.expiry.is_some(), "{row:?}");
    // The next run allows for 2.5 s of clock skew.
    site.serve(subscription(), sleep(secs(40))).await;
    site.assert_began_at(1, 42);
}

#[seeded::test]
async fn run_also_waits_for_an_owner_that_came_between() {
    // The other owner either crashes, or releases the shard without having waited.
    for (releases, due) in [(false, 62), (true, 25)] {
        let site = Site::new(30, |number, _| only_first(number, OK.after(secs(25))));
        let table = &site.scene.table;
        let meanwhile = async {
            sleep(secs(1)).await;
            table.is_down(true);
            sleep(secs(11)).await;
            table.is_down(false);
            let (owner, expiry) = match releases {
                true => (Edit::Remove, Edit::Remove),
                false => (Edit::Set("other".into()), Edit::Set(table.now() + LEASE_DURATION)),
            };
            let change = Change { owner, expiry, counter: Edit::Set(50), ..Change::default() };
            table.edit(&site.shard(), change).await;
            sleep(secs(70)).await;
        };
        site.serve(subscription(), meanwhile).await;
        site.assert_began_at(1, due);
    }
}

/// Counts the calls that go on after their function has replied.
struct Wrapper(LambdaTarget, Arc<AtomicUsize>);

impl Handler for Wrapper {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let handled = self.0.handle(batch).await;
        self.1.fetch_add(1, Ordering::SeqCst);
        handled
    }

    fn function_arn(&self, stream_arn: &str) -> Option<String> {
        self.0.function_arn(stream_arn)
    }

    fn time(&self) -> Option<Duration> {
        self.0.time()
    }
}

#[seeded::test]
async fn neither_a_wrapper_nor_a_further_request_outlasts_the_lease() {
    let site = Site::new(30, |number, _| only_first(number, OK.after(secs(15))));
    // The batch takes two requests.
    for _ in 0..6 {
        site.scene.stream.put(&site.shard(), "large", vec![0; 900_000]).unwrap();
    }
    let returned = Arc::new(AtomicUsize::new(0));
    let handler = Wrapper(site.target(), returned.clone());
    let summary = site.serve_with(subscription(), handler, lose_lease(&site, 20)).await;

    let records = Vec::from_iter(site.requests().iter().map(|request| request.records));
    assert!(records[0] < 7 && records[1..].iter().sum::<usize>() == 7, "{records:?}");
    site.assert_began_at(1, 15);
    assert_eq!((summary.records, returned.load(Ordering::SeqCst)), (7, 1));
}
