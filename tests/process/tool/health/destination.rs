//! What `status` sees of the on-failure destination, and what it says if a search for given-up records fails.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::Router;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::target::Reply;

use super::*;
use crate::moto_destinations::{bucket, queue};

/// Gives one record up to `destination`, and checks that `status` shows it until it is redriven.
async fn shows_until_redriven(destination: &str, expected: &str) {
    let world = world(1).await;
    put(&world, 1).await;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let seen = is_fixed.clone();
    let target = Target::start(move |_| match seen.load(Ordering::SeqCst) {
        true => Reply::ok(Value::Null),
        false => Reply::function_error("KeyError", "'total'"),
    })
    .await;
    let settings = [
        ("LEASEHOLD_HANDLER", "lambda:handler"),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_ON_FAILURE", destination),
        (BUCKET_OWNER, ACCOUNT),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        ("AWS_ENDPOINT_URL_SQS", Moto::shared().url()),
        ("AWS_ENDPOINT_URL_S3", Moto::shared().url()),
    ];
    catch_up(&reader(&world).envs(settings).spawn().await).await.unwrap();
    let tool = settings.iter().fold(Tool::of(&world), |tool, (name, it)| tool.with(name, it));

    let probe = Probe::new(&tool, "");
    probe.assert_has("awaits_redrive", expected).await;
    probe.assert_has("awaits_redrive", "may include another reader's").await;
    assert_eq!(probe.json().await["stored"]["batches"], 1);

    // This finds the batch only if `status` has hidden nothing.
    is_fixed.store(true, Ordering::SeqCst);
    tool.ok("redrive --apply --out-of-order").await;
    probe.assert_healthy().await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn given_up_batch_is_a_problem_until_it_is_redriven() {
    let queue = queue("status-given-up").await;
    let bucket = bucket("status-given-up").await;
    tokio::join!(
        shows_until_redriven(&queue.arn, "1 message AWAITS A REDRIVE: see `leasehold redrive`"),
        shows_until_redriven(&bucket.arn, "1 object AWAITS A REDRIVE: see `leasehold redrive`"),
    );
}

/// A tool whose destination is a queue with these routes, for a stream that has been read.
async fn with_queue(world: &World, routes: Router) -> Tool {
    handled(world).await;
    let tool = Tool::of(world).with("LEASEHOLD_ON_FAILURE", QUEUE);
    tool.with("AWS_ENDPOINT_URL_SQS", serve(routes).await)
}

#[tokio::test]
async fn queue_costs_one_call_for_all_streams_also_with_transactions() {
    let world = world(1).await;
    world.kinesis.create_stream("clicks", 1).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let counts = move || {
        counted.fetch_add(1, Ordering::SeqCst);
        let attributes = json!({
            "ApproximateNumberOfMessages": "1",
            "ApproximateNumberOfMessagesNotVisible": "2",
            "ApproximateNumberOfMessagesDelayed": "3",
        });
        ready(json!({ "Attributes": attributes }).to_string())
    };
    let tool = with_queue(&world, Router::new().fallback(counts)).await;

    let text = tool.ok("status --stream orders,clicks").await;
    assert_eq!(text.matches("6 messages AWAIT A REDRIVE").count(), 2, "{text}");
    assert!(text.contains("`leasehold --stream clicks redrive`"), "{text}");
    assert_eq!(calls.load(Ordering::SeqCst), 1);

    let probe = Probe::new(&tool.with("LEASEHOLD_TRANSACTION_TABLES", "totals"), "");
    probe.assert_has("awaits_redrive", "6 messages AWAIT A REDRIVE").await;
}

#[tokio::test]
async fn unseen_queue_is_a_problem_but_plain_status_succeeds() {
    let cannot_see = async |routes, part| {
        let world = world(1).await;
        let probe = Probe::new(&with_queue(&world, routes).await, "");
        let (text, ()) = tokio::join!(probe.text(), probe.assert_has("cannot_see", part));
        assert!(
            text.contains("Cannot see whether records await") && text.contains("SHARD"),
            "{text}"
        );
    };
    let denied = async || (StatusCode::FORBIDDEN, r#"{"__type": "AccessDeniedException"}"#);
    tokio::join!(
        cannot_see(Router::new().fallback(denied), "sqs:GetQueueAttributes"),
        cannot_see(Router::new().fallback(pending::<()>), "did not answer in 5 s"),
        cannot_see(Router::new().fallback(async || "{}"), "lacks a count"),
    );
}

#[tokio::test]
async fn topic_and_unknown_destination_get_a_note() {
    let world = world(1).await;
    handled(&world).await;
    let notes = async |tool: Tool| {
        let [_, notes] = tool.run("status --exit-code", 0).await;
        notes
    };
    let tool = Tool::of(&world);
    let topic = tool.clone().with("LEASEHOLD_ON_FAILURE", QUEUE.replace("sqs", "sns"));
    assert!(notes(topic).await.contains("go to a topic, so status cannot see"));
    assert!(notes(tool.clone()).await.contains("no on-failure destination was examined"));
    assert!(!notes(tool.with("LEASEHOLD_TRANSACTION_TABLES", "totals")).await.contains("note: "));

    let Probe { tool, line } = Probe::of_function(&world, json!({})).await;
    assert_eq!(tool.run(&line, 0).await[1], "");
}

/// Asserts that the probe passes, with a note that it may miss records for a reason that has `part`.
async fn assert_only_notes(tool: &Tool, part: &str) {
    let [text, notes] = tool.run("status --exit-code", 0).await;
    let is_it = |line: &str| {
        line.starts_with("note: status may miss records that await a redrive")
            && line.contains(part)
    };
    assert!(notes.lines().any(is_it) && !text.contains("Cannot see"), "{text}{notes}");
    Probe::new(tool, "").assert_healthy().await;
}

#[tokio::test]
async fn denied_count_is_only_a_note_with_transactions() {
    let world = world(1).await;
    let denied = async || (StatusCode::FORBIDDEN, r#"{"__type": "AccessDeniedException"}"#);
    let tool = with_queue(&world, Router::new().fallback(denied)).await;
    let tool = tool.with("LEASEHOLD_TRANSACTION_TABLES", "totals");
    assert_only_notes(&tool, "sqs:GetQueueAttributes").await;
}

#[tokio::test]
async fn denied_scan_is_only_a_note_without_transactions() {
    let world = world(1).await;
    handled(&world).await;
    world.dynamo_proxy.rule(Rule::on("Scan").answer(Error::denied_dynamo("dynamodb:Scan")));
    assert_only_notes(&Tool::of(&world), "dynamodb:Scan").await;

    let tool = with_queue_of(Tool::of(&world), 1).await;
    assert_eq!(kinds(&Probe::new(&tool, "").json().await), ["awaits_redrive"]);
}

#[tokio::test]
async fn bucket_is_listed_past_empty_pages() {
    let world = world(1).await;
    handled(&world).await;
    let listing = async |RawQuery(query): RawQuery| {
        let query = query.unwrap_or_default();
        let token = query.split('&').find_map(|it| it.strip_prefix("continuation-token="));
        let more = |token| {
            format!(
                "<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
            )
        };
        let page = match token {
            None => more("second"),
            Some("second") => more("third"),
            Some(_) => "<IsTruncated>false</IsTruncated><Contents><Key>a</Key></Contents>".into(),
        };
        format!("<ListBucketResult>{page}</ListBucketResult>")
    };
    let tool = Tool::of(&world)
        .with("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::failed")
        .with(BUCKET_OWNER, ACCOUNT)
        .with("AWS_ENDPOINT_URL_S3", serve(Router::new().fallback(listing)).await);
    Probe::new(&tool, "").assert_has("awaits_redrive", "1 object AWAITS A REDRIVE").await;
}
