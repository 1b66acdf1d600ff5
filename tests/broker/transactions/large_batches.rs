//! Batches of 1,000 that fail because of their size, and failures that only look like that (§size-is-no-fault).

use std::future::pending;
use std::time::Duration;

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::destination::GivenUp;
use leasehold::handler::LambdaTarget;
use leasehold::{Batch, Position, Record, Run, Subscription, Writes};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::service::{COUNTS, Fault, LEASES};
use super::{Stage, action, increment, increments, once_each, subscription, text};
use crate::scripted_function::scripted_function;
use crate::support::name;
use crate::support::warnings::Warnings;

const TOTAL: &str = "total";

const MINUTE: Duration = Duration::from_secs(60);

/// Lambda's errors for a call that exceeds a limit.
const TIMEOUT: &str = r#"{"errorType":"Sandbox.Timedout","errorMessage":"RequestId: 1 Error: Task timed out after 10.00 seconds"}"#;
const OVERSIZED: [&str; 5] = [
    TIMEOUT,
    r#"{"errorMessage":"2026-01-01T00:00:00.000Z 1 Task timed out after 10.01 seconds"}"#,
    r#"{"errorType":"Function.ResponseSizeTooLarge","errorMessage":"Response payload size exceeded maximum allowed payload size (6291556 bytes)."}"#,
    r#"{"errorType":"Runtime.OutOfMemory","errorMessage":"RequestId: 1 Error: Runtime exited with error: signal: killed"}"#,
    r#"{"errorType":"Runtime.ExitError","errorMessage":"RequestId: 1 Error: Runtime exited with error: signal: killed"}"#,
];

fn total_of(batch: &[Record]) -> Writes {
    let count = AttributeValue::N(batch.len().to_string());
    vec![action(increment(TOTAL).expression_attribute_values(":one", count))].into()
}

impl Stage {
    /// A function that adds its records to the total, and fails with `error` if it gets more than `most`.
    fn function(&self, most: usize, error: &'static str) -> LambdaTarget {
        self.function_failing_if(move |_, records| records.len() > most, error)
    }

    /// The same function, where `fails` gets the number of the call, from 1, and its records.
    fn function_failing_if(
        &self,
        fails: impl Fn(usize, &[Value]) -> bool + Send + Sync + 'static,
        error: &'static str,
    ) -> LambdaTarget {
        let calls = self.calls.clone();
        scripted_function(move |records| {
            let mut calls = calls.lock().unwrap();
            calls.push(records.len());
            if fails(calls.len(), records) {
                return Err(error);
            }
            Ok(json!({ "TransactItems": [{ "Update": {
                "TableName": COUNTS, "Key": { "id": { "S": TOTAL } }, "UpdateExpression": "ADD n :count",
                "ExpressionAttributeValues": { ":count": { "N": records.len().to_string() } },
            } }] }))
        })
    }

    fn total(&self) -> u32 {
        self.service.counts().get(TOTAL).copied().unwrap_or_default()
    }

    fn single_calls(&self) -> usize {
        self.calls().iter().filter(|records| **records == 1).count()
    }
}

fn exhausted(texts: impl IntoIterator<Item = impl ToString>) -> Vec<(String, GivenUp)> {
    texts.into_iter().map(|text| (text.to_string(), GivenUp::RetryAttemptsExhausted)).collect()
}

/// Counts every product in an attribute of one item.
fn in_one_item(batch: &[Record]) -> Writes {
    let products = batch.iter().map(|record| format!(", product_{} :one", text(record)));
    let expression = format!("ADD n :count{}", String::from_iter(products));
    let count = AttributeValue::N(batch.len().to_string());
    let update = increment(TOTAL).update_expression(expression);
    vec![action(update.expression_attribute_values(":count", count))].into()
}

#[seeded::test]
async fn an_expression_of_over_4_kb_is_halved_and_nothing_is_given_up() {
    let stage = Stage::with(0..400);
    let warnings = Warnings::listen();
    // No rule of the engine knows this wording.
    stage.service.inject(|request| {
        let expression = request.body["TransactItems"][0]["Update"]["UpdateExpression"].as_str();
        let is_too_long = expression.is_some_and(|expression| expression.len() > 4_096);
        if is_too_long { Fault::Error("ValidationException") } else { Fault::None }
    });
    let broker = stage.writing(stage.without_retries().batch_size(1_000), in_one_item);
    broker.run(stage.scene.once()).await.unwrap();
    assert_eq!(
        (stage.total(), stage.calls(), stage.given_up()),
        (400, vec![400, 200, 200], vec![])
    );

    let sent = stage.service.transactions();
    assert!(sent[1].at - sent[0].at >= Duration::from_millis(100), "the retry backs off");
    let log = warnings.text();
    assert!(log.contains("batch_failed") && log.contains("the writes to counts"), "{log}");
    assert!(!log.contains(LEASES), "{log}");
}

#[seeded::test]
async fn a_call_that_exceeds_a_limit_is_halved_and_later_batches_are_smaller() {
    for error in OVERSIZED {
        let stage = Stage::with(0..3_000);
        let function = stage.function(625, error);
        let broker = stage.broker(stage.without_retries().batch_size(1_000), function);
        broker.run(stage.scene.once()).await.unwrap();
        assert_eq!((stage.total(), stage.given_up()), (3_000, vec![]), "{error}");
        assert_eq!(stage.calls(), [1_000, 500, 500, 1_000, 500, 500, 500, 500], "{error}");
    }
}

#[seeded::test]
async fn other_errors_and_calls_without_transactions_follow_the_bisect_setting() {
    let key_error = r#"{"errorType":"KeyError","errorMessage":"Task timed out after 1 second"}"#;
    let plain = Subscription::new(name()).start_at(Position::TrimHorizon);
    for (subscription, error) in [(subscription(), key_error), (plain, TIMEOUT)] {
        let stage = Stage::with(0..4);
        let subscription =
            subscription.maximum_retry_attempts(0).on_failure(stage.given_up.clone());
        stage.broker(subscription, stage.function(2, error)).run(stage.scene.once()).await.unwrap();
        assert_eq!((stage.calls(), stage.given_up()), (vec![4], exhausted(0..4)), "{error}");
    }
}

fn with_reserved_word(batch: &[Record]) -> Writes {
    let update = |record| increment(&text(record)).update_expression("ADD count :one");
    batch.iter().map(update).map(action).collect()
}

#[seeded::test]
async fn without_a_retry_limit_a_typo_or_a_hanging_database_gives_nothing_up() {
    for is_typo in [true, false] {
        let stage = Stage::with(0..64);
        let subscription = subscription().batch_size(1_000).on_failure(stage.given_up.clone());
        let (broker, says) = match is_typo {
            true => (stage.writing(subscription, with_reserved_word), "reserved keyword"),
            false => (stage.broker(subscription, stage.function(0, TIMEOUT)), "timed out"),
        };
        let error = broker.run(Run::lasting(2 * MINUTE)).await.unwrap_err().to_string();
        assert!(error.contains("the record 1 ") && error.contains(says), "{error}");
        assert_eq!(stage.calls()[..7], [64, 32, 16, 8, 4, 2, 1]);
        assert!(stage.single_calls() < 25, "the retries back off: {:?}", stage.calls());
        assert_eq!(stage.given_up(), []);

        sleep(MINUTE).await;
        stage.run(self::subscription()).await.unwrap();
        assert_eq!(stage.service.counts(), once_each(0..64));
    }
}

#[seeded::test]
async fn with_a_retry_limit_each_record_gets_all_its_attempts() {
    for is_typo in [true, false] {
        let stage = Stage::with(0..8);
        let subscription = stage.without_retries().maximum_retry_attempts(2).batch_size(1_000);
        let broker = match is_typo {
            true => stage.writing(subscription, with_reserved_word),
            false => stage.broker(subscription, stage.function(0, TIMEOUT)),
        };
        broker.run(stage.scene.once()).await.unwrap();
        assert_eq!((stage.given_up(), stage.single_calls()), (exhausted(0..8), 8 * 3));
    }
}

#[seeded::test]
async fn halving_continues_in_the_next_run() {
    let stage = Stage::with(0..1_000);
    let broker =
        stage.broker(stage.without_retries().batch_size(1_000), stage.function(0, TIMEOUT));
    // The function's timeout of 3 s leaves a second for calls.
    let _ = broker.run(Run::lasting(Duration::from_secs(4))).await;
    let earlier = stage.calls();
    let last = *earlier.last().unwrap();
    assert!((2..1_000).contains(&last), "{earlier:?}");

    sleep(MINUTE).await;
    let broker = stage.writing(stage.without_retries().batch_size(1_000), total_of);
    broker.run(stage.scene.once()).await.unwrap();
    assert_eq!((stage.calls()[earlier.len()], stage.total()), (last.div_ceil(2), 1_000));
}

/// A handler in the reader, which never returns from more than 300 records.
fn overwhelmed(batch: Batch) -> impl Future<Output = Writes> {
    let writes = total_of(&batch);
    async move { if batch.len() > 300 { pending().await } else { writes } }
}

#[seeded::test]
async fn a_batch_that_outlasts_runs_or_crashes_them_is_halved() {
    for lifetime in [2 * MINUTE, Duration::from_secs(5)] {
        let stage = Stage::with(0..1_000);
        for _ in 0..12 {
            let broker = stage.broker(stage.without_retries().batch_size(1_000), overwhelmed);
            let _ =
                timeout(lifetime, broker.run(Run::lasting(MINUTE).stop_when_caught_up(true))).await;
            sleep(MINUTE).await;
        }
        assert_eq!((stage.total(), stage.given_up()), (1_000, vec![]), "{lifetime:?}");
    }
}

#[seeded::test]
async fn records_for_a_full_item_cost_no_more_calls_than_other_bad_records() {
    let stage =
        Stage::with((0..2_000).map(|n| if n % 500 == 321 { "full".into() } else { n.to_string() }));
    let full = json!({
        "__type": "com.amazonaws.dynamodb.v20120810#ValidationException",
        "Message": "Item size to update has exceeded the maximum allowed size",
    });
    stage.service.inject(move |request| {
        let mut actions = request.body["TransactItems"].as_array().into_iter().flatten();
        let has_full = actions.any(|action| action["Update"]["Key"]["id"]["S"] == "full");
        if has_full { Fault::Rejected(full.clone()) } else { Fault::None }
    });
    let broker = stage.writing(stage.without_retries().batch_size(1_000), increments);
    assert_eq!(broker.run(stage.scene.once()).await.unwrap().records, 1_996);
    assert_eq!(stage.given_up(), vec![("full".to_owned(), GivenUp::RecordTooLarge); 4]);
    assert!(stage.calls().len() <= 82, "{} calls", stage.calls().len());
}

#[seeded::test]
async fn one_small_call_that_times_out_does_not_shrink_later_batches() {
    let stage = Stage::with(0..4_000);
    let warnings = Warnings::listen();
    let function = stage.function_failing_if(|call, _| call == 5, TIMEOUT);
    let broker = stage.broker(stage.without_retries().batch_size(1_000), function);
    let produce = async {
        for records in [2, 10_000] {
            sleep(MINUTE / 4).await;
            stage.scene.put(&stage.scene.shard(0), 0..records);
        }
    };
    let (summary, ()) = tokio::join!(biased; broker.run(Run::lasting(MINUTE)), produce);

    assert_eq!((summary.unwrap().given_up, stage.total()), (0, 14_002));
    assert_eq!(stage.calls()[4..7], [2, 1, 1]);
    assert_eq!(stage.calls()[7..], [1_000; 10]);
    assert!(!warnings.text().contains("BatchSize"), "{}", warnings.text());
}

#[seeded::test]
async fn a_leases_first_timeout_limits_no_later_batch() {
    let stage = Stage::with(0..2);
    let warnings = Warnings::listen();
    let function = stage.function_failing_if(|call, _| call == 1, TIMEOUT);
    let broker = stage.broker(stage.without_retries().batch_size(1_000), function);
    let produce = async {
        sleep(MINUTE / 4).await;
        stage.scene.put(&stage.scene.shard(0), 0..10_000);
    };
    let (summary, ()) = tokio::join!(biased; broker.run(Run::lasting(MINUTE)), produce);

    assert_eq!((summary.unwrap().given_up, stage.total()), (0, 10_002));
    assert_eq!(stage.calls()[..3], [2, 1, 1]);
    assert_eq!(stage.calls()[3..], [1_000; 10]);
    assert!(!warnings.text().contains("BatchSize"), "{}", warnings.text());
}

#[seeded::test]
async fn batches_keep_their_size_if_every_fiftieth_call_times_out() {
    // A timeout among the first calls lowers the ceiling, and later ones then meet its raises.
    for first in [1, 50] {
        let stage = Stage::with(0..10_000);
        let function = stage.function_failing_if(move |call, _| call % 50 == first % 50, TIMEOUT);
        let broker = stage.broker(stage.without_retries().batch_size(32), function);
        broker.run(Run::lasting(15 * MINUTE).stop_when_caught_up(true)).await.unwrap();

        assert_eq!((stage.total(), stage.given_up()), (10_000, vec![]));
        let transactions = stage.service.transactions().len();
        println!("first timeout at call {first}: {transactions} transactions");
        assert!(transactions <= 345, "313 would be full: {:?}", stage.calls());
    }
}

#[seeded::test]
async fn the_log_advises_a_batch_size_that_fits_in_the_timeout() {
    for (batch_size, timeouts, advice) in [(1_000, 4, 1), (125, 0, 0)] {
        let stage = Stage::with(0..2_000);
        let warnings = Warnings::listen();
        let subscription = stage.without_retries().batch_size(batch_size);
        let broker = stage.broker(subscription, stage.function(130, TIMEOUT));
        broker.run(stage.scene.once()).await.unwrap();

        let log = warnings.text();
        assert_eq!((stage.total(), stage.calls().len()), (2_000, 16 + timeouts));
        assert_eq!(log.matches("batch_size_lowered").count(), advice, "{log}");
        assert_eq!(log.matches("(BatchSize) to 125 or less").count(), advice, "{log}");
    }
}

#[seeded::test]
async fn a_record_that_times_out_alone_brings_no_advice_on_the_batch_size() {
    for slow in ["1", "37", "64"] {
        let stage = Stage::with(1..=200);
        let warnings = Warnings::listen();
        let is_slow = move |record: &Value| record["kinesis"]["partitionKey"] == slow;
        let function =
            stage.function_failing_if(move |_, records| records.iter().any(is_slow), TIMEOUT);
        let broker = stage.broker(stage.without_retries().batch_size(64), function);
        broker.run(stage.scene.once()).await.unwrap();

        assert_eq!(stage.given_up(), exhausted([slow]));
        assert!(!warnings.text().contains("BatchSize"), "{}", warnings.text());
    }
}
