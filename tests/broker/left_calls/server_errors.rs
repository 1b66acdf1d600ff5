//! The wait after a server error of Lambda's API, or a lost reply. It is the reader's, and not the handler's.

use std::time::Duration;

use leasehold::destination::{DestinationError, DestinationErrorKind, Discard, FailedBatch};
use leasehold::{Destination, Run, Subscription};
use tokio::time::sleep;

use super::site::{Answer, OK, Request, SERVER_ERROR, Script, Site};
use super::{secs, subscription};
use crate::support::warnings::Warnings;

const NO_WRITES: Answer = Answer::Reply(r#"{"TransactItems":[]}"#);

fn transactional() -> Subscription {
    subscription().transaction_tables(["totals"])
}

/// §calls-never-overlap
#[seeded::test]
async fn retry_waits_for_the_timeout_and_a_cold_start_without_blaming_the_handler() {
    let scripts: [fn(usize, &Request) -> Script; 4] = [
        |number, _| if number == 0 { SERVER_ERROR } else { OK }.at_once(),
        |number, _| if number == 0 { Answer::ServerError("InternalFailure") } else { OK }.at_once(),
        |number, _| {
            if number == 0 { Answer::ServerError("ServiceUnavailable") } else { OK }.at_once()
        },
        |number, _| if number == 0 { Answer::Reset } else { OK }.at_once(),
    ];
    for script in scripts {
        let log = Warnings::listen_from(tracing::Level::INFO);
        let site = Site::new(30, script);
        let summary = site.serve(subscription(), sleep(secs(60))).await;

        site.assert_began_at(1, 40);
        assert!(summary.handler_ms < 1_000, "{summary:?}");
        let log = log.text();
        assert_eq!(log.matches("waiting_for_earlier_call").count(), 1, "{log}");
        assert!(!log.contains("target_timeout_exceeded") && !log.contains("call_pending"), "{log}");
    }
}

#[seeded::test]
async fn wait_counts_from_the_end_of_a_slow_upload() {
    let site = Site::new(30, |number, _| match number {
        0 => Answer::Reset.at_once().with_upload(secs(20)),
        _ => OK.at_once(),
    });
    site.serve(subscription(), sleep(secs(70))).await;
    site.assert_began_at(1, 60);
}

#[seeded::test]
async fn transaction_that_has_a_reply_is_retried_after_the_usual_backoff() {
    const FAILED: Answer = Answer::Reply(r#"{"statusCode":500}"#);
    let scripts: [fn(usize, &Request) -> Script; 2] = [
        |number, _| if number == 0 { SERVER_ERROR } else { NO_WRITES }.at_once(),
        |number, _| if number == 0 { FAILED } else { NO_WRITES }.at_once(),
    ];
    for script in scripts {
        let site = Site::new(30, script);
        assert_eq!(site.serve(transactional(), sleep(secs(3))).await.records, 1, "{site:#?}");
    }
}

/// §call-fits-the-run
#[seeded::test]
async fn burst_of_resets_gives_no_transaction_up() {
    let log = Warnings::listen();
    let site = Site::new(1, |_, request| {
        if request.began < secs(8) { Answer::Reset } else { NO_WRITES }.at_once()
    });
    let subscription = transactional().maximum_retry_attempts(2).on_failure(Discard);
    let summary = site.serve(subscription, sleep(secs(20))).await;

    assert_eq!((summary.records, summary.given_up), (1, 0), "{site:#?}");
    site.assert_began_at(1, 5);
    site.assert_began_at(2, 10);
    // The wait is longer than the function's timeout, but it is not the handler's.
    assert!(summary.handler_ms < 1_000, "{summary:?}");
    assert!(!log.text().contains("target_timeout_exceeded"), "{}", log.text());
}

/// §what-is-an-attempt
#[seeded::test]
async fn transaction_that_always_loses_its_reply_is_given_up() {
    let site = Site::new(30, |_, _| Answer::Reset.at_once());
    let subscription = transactional().maximum_retry_attempts(2).on_failure(Discard);
    let summary = site.serve(subscription, sleep(secs(30))).await;
    assert_eq!((summary.given_up, site.requests().len()), (1, 3), "{site:#?}");
}

/// The wait also follows a batch's last attempt, or the burst would take the next batches too.
#[seeded::test]
async fn burst_of_resets_costs_one_transaction_without_retries() {
    let site = Site::new(30, |_, request| {
        if request.began < secs(4) { Answer::Reset } else { NO_WRITES }.at_once()
    });
    site.scene.put(&site.shard(), ["b", "c"]);
    let subscription = transactional().batch_size(1).maximum_retry_attempts(0).on_failure(Discard);
    assert_eq!(site.serve(subscription, sleep(secs(20))).await.given_up, 1, "{site:#?}");
}

#[seeded::test]
async fn run_that_ends_in_a_transactions_wait_leaves_the_batch_to_the_next() {
    let site =
        Site::new(1, |number, _| if number == 0 { Answer::Reset } else { NO_WRITES }.at_once());
    let subscription = transactional().maximum_retry_attempts(0).on_failure(Discard);
    let broker = site.scene.broker().subscribe(subscription, site.target());
    let first = broker.run(Run::lasting(secs(4))).await.unwrap();
    let second = broker.run(Run::lasting(secs(4))).await.unwrap();
    assert_eq!((first.given_up, second.records, second.given_up), (0, 1, 0), "{site:#?}");
}

#[seeded::test]
async fn timeout_that_is_too_low_still_warns() {
    let log = Warnings::listen();
    let site = Site::new(3, |_, _| OK.after(secs(5)));
    site.serve(subscription(), sleep(secs(10))).await;
    assert!(log.text().contains("target_timeout_exceeded"), "{}", log.text());
}

/// §call-fits-the-run
#[seeded::test]
async fn wait_does_not_end_the_run_early() {
    let site = Site::new(10, |number, _| if number == 0 { SERVER_ERROR } else { OK }.at_once());
    let broker = site.scene.broker().subscribe(subscription(), site.target());
    let late_record = async {
        sleep(secs(80)).await;
        site.scene.put(&site.shard(), ["b"]);
    };
    let (summary, ()) = tokio::join!(biased; broker.run(Run::lasting(secs(100))), late_record);
    assert_eq!(summary.unwrap().records, 2);
}

/// The run ends during the wait, after more than half of its time. §what-is-an-attempt
#[seeded::test]
async fn wait_gives_no_healthy_record_up() {
    let site = Site::new(12, |number, _| match number {
        0 => SERVER_ERROR.after(Duration::from_millis(100)),
        _ => OK.at_once(),
    });
    let subscription = subscription().maximum_retry_attempts(0).on_failure(Discard);
    let broker = site.scene.broker().subscribe(subscription, site.target());
    let mut records = 0;
    for _ in 0..2 {
        records += broker.run(Run::lasting(secs(25))).await.unwrap().records;
    }
    assert_eq!((records, site.requests().len()), (1, 2), "{site:#?}");
}

/// §no-silent-failure
#[seeded::test]
async fn run_fails_if_the_wait_keeps_leaving_no_time_for_a_retry() {
    // The first two waits end within their runs, and the others are cut off.
    for (timeout, length, lanes) in [(14, 30, 1), (14, 30, 10), (8, 18, 1), (8, 18, 10)] {
        let site =
            Site::new(timeout, |number, _| if number < 5 { SERVER_ERROR } else { OK }.at_once());
        let subscription = subscription().parallelization_factor(lanes.try_into().unwrap());
        let broker = site.scene.broker().subscribe(subscription, site.target());
        let run = async || {
            let (ended, ()) = tokio::join!(biased; broker.run(Run::lasting(secs(length))), sleep(secs(length + 1)));
            ended
        };

        run().await.unwrap();
        for _ in 1..5 {
            let error = run().await.unwrap_err().to_string();
            assert!(error.contains("Lambda's API gave status 500 (ServiceException)"), "{error}");
            assert!(!error.contains("handler"), "{error}");
            let blocked = site.scene.table.attribute(&site.shard(), "blocked").await;
            assert!(format!("{blocked:?}").contains("Lambda's API"), "{blocked:?}");
        }

        assert_eq!(run().await.unwrap().records, 1);
        assert_eq!(site.scene.table.attribute(&site.shard(), "blocked").await, None);
    }
}

#[seeded::test]
async fn final_call_that_keeps_getting_server_errors_names_lambda() {
    for (timeout, length, is_closed) in [(14, 30, true), (8, 18, true), (14, 30, false)] {
        let site = Site::new(timeout, |_, request| match request.is_final {
            true => SERVER_ERROR.at_once(),
            false => Answer::Reply(r#"{"state":{}}"#).at_once(),
        });
        // The window ends with its shard, or at a record of a later window.
        if is_closed {
            site.scene.stream.split(&site.shard());
        } else {
            sleep(secs(20)).await;
            site.scene.put(&site.shard(), ["b"]);
        }
        let subscription = subscription().tumbling_window(secs(10));
        let broker = site.scene.broker().subscribe(subscription, site.target());
        broker.run(Run::lasting(secs(length))).await.unwrap();
        sleep(secs(10)).await;

        let error = broker.run(Run::lasting(secs(length))).await.unwrap_err().to_string();
        assert!(error.contains("Lambda's API") && !error.contains("handler"), "{error}");
        let blocked = site.scene.table.attribute(&site.shard(), "blocked").await;
        assert!(error.contains("the final call") && blocked.is_some(), "{error}");
    }
}

struct DeniedQueue;

impl Destination for DeniedQueue {
    async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
        Err(DestinationError::new(DestinationErrorKind::Batch, "the queue denies it"))
    }
}

#[seeded::test]
async fn failure_of_the_destination_after_the_wait_is_not_blamed_on_lambda() {
    let site = Site::new(10, |_, _| Answer::Reset.at_once());
    let subscription = subscription().maximum_retry_attempts(0).on_failure(DeniedQueue);
    let broker = site.scene.broker().subscribe(subscription, site.target());
    let error = broker.run(Run::lasting(secs(120))).await.unwrap_err().to_string();
    assert!(error.contains("the queue denies it") && !error.contains("Lambda's API"), "{error}");
}
