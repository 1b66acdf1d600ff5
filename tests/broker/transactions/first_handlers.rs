//! The transactional handlers that people write first, with the default settings.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use leasehold::destination::GivenUp;
use leasehold::handler::AnyHandler;
use leasehold::{
    Aggregate, Batch, Cause, Error, Handled, Handler, HandlerError, Record, Run, Writes, each,
    each_with, with,
};

use super::service::Fault;
use super::{Stage, action, increment, increments, once_each, subscription, text};
use crate::support::warnings::Warnings;

const MINUTE: Duration = Duration::from_secs(60);

const TURN_OFF: &str =
    "give LEASEHOLD_TRANSACTION_TABLES (the stack's TransactionTables) an empty value";

/// Adds each payment, on the condition that it was not added before.
fn with_markers(batch: &[Record]) -> Writes {
    let marked = |record| increment(&text(record)).condition_expression("attribute_not_exists(n)");
    batch.iter().map(marked).map(action).collect()
}

/// Payment 7, committed by an earlier run, and then 40 payments of which the 8th repeats it.
async fn with_repeated_payment() -> Stage {
    let stage = Stage::with([7]);
    stage.writing(subscription(), with_markers).run(stage.scene.once()).await.unwrap();
    stage.scene.put(&stage.scene.shard(0), 0..40);
    stage
}

#[seeded::test]
async fn only_a_repeated_payment_is_given_up() {
    let stage = with_repeated_payment().await;
    stage.writing(stage.without_retries(), with_markers).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(0..40));
    assert_eq!(stage.given_up(), [("7".to_owned(), GivenUp::RetryAttemptsExhausted)]);
    assert_eq!(stage.calls()[1..4], [40, 40, 20]);
}

#[seeded::test]
async fn only_a_repeated_payment_blocks_and_the_error_names_its_action() {
    let stage = with_repeated_payment().await;
    let error =
        stage.writing(subscription(), with_markers).run(Run::lasting(MINUTE)).await.unwrap_err();
    for part in ["the record 9 ", "action 0 on table counts", "docs/exactly-once.md"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    assert_eq!(stage.service.counts(), once_each(0..8));
}

#[seeded::test]
async fn one_action_per_payment_warns_once_to_sum_by_item() {
    // The number of calls follows from the order of the accounts alone, so that order is fixed.
    let mut random = fastrand::Rng::with_seed(1);
    let (stage, warnings) =
        (Stage::with((0..1_000).map(|_| random.u32(0..20))), Warnings::listen());
    stage.run(subscription()).await.unwrap();
    assert_eq!(stage.service.counts().into_values().sum::<u32>(), 1_000);
    assert_eq!(warnings.text().matches("sum by item").count(), 1);
    assert!(stage.calls().len() <= 653, "{} calls", stage.calls().len());
}

#[seeded::test]
async fn one_write_per_record_fills_the_transactions() {
    let stage = Stage::with(0..4_060);
    stage.run(subscription()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(0..4_060));
    assert_eq!(stage.calls(), [&[100, 99, 1][..], &[99; 40]].concat());
}

#[seeded::test]
async fn an_aggregate_that_exceeds_a_transaction_names_the_setting() {
    let stage = Stage::with([""; 0]);
    let packed = (0..150).fold(Aggregate::default(), |all, n| all.user("key", n.to_string()));
    stage.scene.stream.put(&stage.scene.shard(0), "key", packed.seal()).unwrap();
    let all_payments = |_: &[Record]| (0..150).map(|n| action(increment(&n.to_string()))).collect();
    let whole = stage.writing(subscription().deaggregate(false), all_payments);
    let error = whole.run(Run::lasting(MINUTE)).await.unwrap_err();
    assert!(error.to_string().contains("LEASEHOLD_DEAGGREGATE=true"), "{error}");
}

#[seeded::test]
async fn a_handler_that_keeps_returning_no_writes_is_called_once_a_minute() {
    let stage = Stage::with(0..3);
    let calls = stage.calls.clone();
    // Unlike `()`, this type can hold writes, so only the calls show that there are none.
    let writes_by_itself = move |batch: Batch| {
        calls.lock().unwrap().push(batch.len());
        std::future::ready(Handled::All)
    };
    let broker = stage.broker(subscription(), writes_by_itself);
    let error = broker.run(Run::lasting(5 * MINUTE)).await.unwrap_err();
    assert_eq!(stage.calls().len(), 3 + 4);
    assert!(error.to_string().contains("a version that writes by itself"), "{error}");
    assert!(error.to_string().contains(TURN_OFF), "{error}");
}

#[seeded::test]
async fn a_handler_that_returns_nothing_is_refused_before_its_first_call() {
    let stage = Stage::with(0..3);
    let calls = stage.calls.clone();
    let plain = move |batch: Batch| {
        calls.lock().unwrap().push(batch.len());
        std::future::ready(())
    };
    let fallible = |_: Batch| async { Ok::<_, HandlerError>(()) };
    let handlers = [
        AnyHandler::new(plain.clone()),
        AnyHandler::new(Arc::new(plain)),
        AnyHandler::new(fallible),
        AnyHandler::new(each(|_: Record| async {})),
        AnyHandler::new(each_with((), |(), _, _| async { anyhow::Ok(()) })),
        AnyHandler::new(with((), |(), _| async { anyhow::Ok(()) })),
    ];
    for handler in handlers {
        let error =
            stage.broker(subscription(), handler).run(stage.scene.once()).await.unwrap_err();
        assert_matches!(error, Error::Config(_));
        assert!(error.to_string().contains(TURN_OFF), "{error}");
    }
    assert_eq!(stage.calls(), [0; 0]);

    stage.run(subscription()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(0..3));
}

#[seeded::test]
async fn a_handler_whose_type_can_hold_writes_is_called() {
    struct Own;
    impl Handler for Own {
        async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
            Ok(Handled::Commit(increments(&batch)))
        }
    }
    let commit = |record: Record| Handled::Commit(increments(&[record]));
    let handlers = [
        AnyHandler::new(Own),
        AnyHandler::new(|batch: Batch| async move { Own.handle(batch).await }),
        AnyHandler::new(each(move |record| async move { commit(record) })),
        AnyHandler::new(each_with((), move |(), _, it| async move { anyhow::Ok(commit(it)) })),
    ];
    for handler in handlers {
        let stage = Stage::with(0..3);
        stage.broker(subscription(), handler).run(stage.scene.once()).await.unwrap();
        assert_eq!(stage.service.counts(), once_each(0..3));
    }
}

#[seeded::test]
async fn a_missing_or_throttled_table_is_blamed_and_not_the_handler() {
    for code in ["ResourceNotFoundException", "ProvisionedThroughputExceededException"] {
        let (stage, warnings) = (Stage::with(0..3), Warnings::listen());
        stage
            .service
            .inject(move |it| if it.is_transaction { Fault::Error(code) } else { Fault::None });
        let error =
            stage.writing(subscription(), increments).run(Run::lasting(MINUTE)).await.unwrap_err();
        let Error::Failed { failures, .. } = &error else { panic!("{error}") };
        assert_matches!(failures[0].problem.cause(), Cause::Store(_), "{error:?}");
        assert!(
            error.to_string().contains("nothing is committed")
                && error.to_string().contains("counts"),
            "{error}"
        );
        assert_eq!(warnings.text().matches("cause=\"table\"").count(), 1);
    }
}
