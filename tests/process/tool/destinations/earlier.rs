//! `status` counts the destinations that a reader had before its present one (§earlier-destination-counts).

use std::future::pending;

use axum::Router;
use axum::http::StatusCode;

use super::*;
use crate::moto_destinations::{bucket, missing_bucket, missing_queue, queue};
use crate::tool::fixture::scripted;

const CHECK: &str = "status --exit-code";
const SQS: &str = "AWS_ENDPOINT_URL_SQS";
const NOTE: &str = "note: status may miss records that await a redrive in an earlier destination";

impl Reader {
    /// Deploys another destination, and lets a run begin with it.
    async fn change_destination(&mut self, arn: &str) {
        self.set_destination(arn);
        self.tick().await;
    }

    /// The earlier destinations that `status` has counted, or has tried to count.
    async fn earlier_destinations(&self) -> Vec<String> {
        let status = self.scripted("status --json", 0).await.json();
        let earlier = status["stored_earlier"].as_array().unwrap().iter();
        earlier.map(|stored| stored["destination"].as_str().unwrap().to_owned()).collect()
    }

    /// Asserts that the health check passes if SQS answers with these `routes`, and returns its notes.
    async fn check_with_sqs(&mut self, routes: Router) -> String {
        self.set(SQS, serve(routes).await);
        let notes = self.scripted(CHECK, 0).await.stderr;
        self.unset(SQS);
        notes
    }
}

fn denial() -> Router {
    let denied = async || (StatusCode::FORBIDDEN, r#"{"__type": "AccessDeniedException"}"#);
    Router::new().fallback(denied)
}

async fn record_waits_after_a_change(old: &str, new: &str) {
    let mut reader = Reader::start(old).await;
    let record = reader.give_up().await;

    // No run has seen the new destination yet, as after a deployment to a paused stream.
    reader.set_destination(new);
    assert_has(&reader.scripted(CHECK, 6).await.stdout, old);
    reader.tick().await;
    let status = reader.scripted(CHECK, 6).await.stdout;
    assert_has(&status, "an EARLIER destination");

    let redrive = printed_command(&status, "A REDRIVE");
    assert_has(redrive, &format!("--from {old}"));
    assert_eq!(redrive.contains(&format!("--bucket-owner {ACCOUNT}")), old.contains(":s3:"));
    scripted(reader.shell(redrive), 0).await;
    reader.scripted(CHECK, 6).await;

    let applied = scripted(reader.shell(&format!("{redrive} {APPLY}")), 0).await;
    assert_has(&applied.stderr, "status no longer counts the earlier destination");
    assert_eq!(reader.applied(), [record]);
    assert_eq!(reader.scripted(CHECK, 0).await.stderr, "");
    assert!(reader.earlier_destinations().await.is_empty());
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn record_in_an_earlier_destination_fails_the_check_until_its_redrive() {
    let old_queue = queue("earlier-old").await.arn;
    let old_fifo_queue = queue("earlier-old.fifo").await.arn;
    let old_bucket = bucket("earlier-old").await.arn;
    let new = queue("earlier-new").await.arn;
    tokio::join!(
        Box::pin(record_waits_after_a_change(&old_queue, &new)),
        Box::pin(record_waits_after_a_change(&old_bucket, &new)),
        Box::pin(record_waits_after_a_change(&old_fifo_queue, "discard")),
    );
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn shared_queue_is_forgotten_only_once_it_has_none_of_this_readers_batches() {
    let shared = queue("earlier-shared").await;
    let mut other = Reader::start(&shared.arn).await;
    other.set("LEASEHOLD_NAMESPACE", "billing");
    let mut reader = Reader::start(&shared.arn).await;
    let (record, _) = tokio::join!(reader.give_up(), other.give_up());
    reader.change_destination("discard").await;
    let redrive = format!("redrive --from {}", shared.arn);

    let listed = reader.scripted(&format!("{redrive} --json"), 0).await.json();
    let id = listed["batches"][0]["id"].as_str().unwrap();
    reader.set_broken(true);
    for (options, code) in [("", 1), ("--keep-going", 1), (&format!("--skip {id}"), 0)] {
        reader.scripted(&format!("{redrive} {APPLY} {options}"), code).await;
        reader.scripted(CHECK, 6).await;
    }

    reader.set_broken(false);
    reader.scripted(&format!("{redrive} {APPLY}"), 0).await;
    assert_eq!(reader.applied(), [record]);
    reader.scripted(CHECK, 0).await;
    assert_has(&shared.bodies().await.concat(), "billing");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unseen_earlier_queue_is_a_note_that_its_redrive_ends() {
    let old = queue("earlier-denied").await.arn;
    let mut reader = Reader::start(&old).await;
    let record = reader.give_up().await;
    reader.change_destination("discard").await;

    let silence = Router::new().fallback(pending::<()>);
    assert_has(&reader.check_with_sqs(silence).await, NOTE);
    let notes = reader.check_with_sqs(denial()).await;
    assert_has(&notes, "sqs:GetQueueAttributes");

    let redrive = printed_command(&notes, NOTE);
    scripted(reader.shell(&format!("{redrive} --out-of-order")), 0).await;
    assert_eq!(reader.applied(), [record]);
    assert_eq!(reader.check_with_sqs(denial()).await, "");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn deleted_destination_is_ignored_and_its_redrive_ends_a_probes_note() {
    let mut reader = Reader::start(&missing_bucket()).await;
    reader.tick().await;
    reader.change_destination(&missing_queue()).await;
    reader.change_destination("discard").await;
    assert_eq!(reader.scripted(CHECK, 0).await.stderr, "");

    // A probe that is denied cannot see that the queue is gone.
    let notes = reader.check_with_sqs(denial()).await;
    let error = scripted(reader.shell(printed_command(&notes, NOTE)), 3).await.stderr;
    assert_has(&error, "status no longer counts the earlier destination");
    assert_eq!(reader.check_with_sqs(denial()).await, "");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn destination_of_the_latest_run_is_never_forgotten() {
    let old = queue("earlier-latest").await.arn;
    let new = queue("earlier-latest-new").await.arn;
    let mut reader = Reader::start(&old).await;
    reader.give_up().await;
    reader.set_destination(&new);
    reader.scripted(&format!("redrive --from {old} {APPLY}"), 0).await;
    assert_eq!(reader.earlier_destinations().await, [old.as_str()]);

    // After a rollback, the present destination is not counted twice.
    reader.tick().await;
    reader.change_destination(&old).await;
    assert_eq!(reader.earlier_destinations().await, [new]);
}
