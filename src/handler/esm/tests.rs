//! §same-handler

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

use aws_lambda_events::streams::KinesisEventResponse;
use lambda_runtime::Error;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::broker::Broker;
use crate::esm::EventSource;
use crate::handler::testing::{SHARD, STREAM_ARN, batch, plain};
use crate::handler::{AnyHandler, TumblingWindow, each, esm_windowed};
use crate::lease::MemoryLeaseStore;
use crate::record::Aggregate;
use crate::record::position::Position;
use crate::source::StreamName;
use crate::subscription::Subscription;
use crate::subscription::run::Run;

async fn replying<R>(reply: R) -> Result<Handled, HandlerError>
where
    R: Serialize + Clone + Send + Sync + 'static,
{
    let handler = esm(move |_| ready(Ok::<_, Error>(reply.clone())));
    // The default comes from the environment.
    handler.report_batch_item_failures(true).handle(batch([1, 2, 3].map(plain))).await
}

fn failures(identifiers: &[&str]) -> KinesisEventResponse {
    let mut response = KinesisEventResponse::default();
    response.set_failures(identifiers.iter().copied());
    response
}

#[test]
fn the_event_equals_that_of_the_lambda_handler() {
    let arrived_at = Some(Timestamp::from_millis(1_700_000_000_123));
    let batch = batch([plain(1), Record { data: vec![0, 0xFF].into(), arrived_at, ..plain(2) }]);
    let sent = serde_json::to_vec(&EventSource::new(SHARD, STREAM_ARN, "").event(&batch)).unwrap();
    assert_eq!(event(&batch, &batch), serde_json::from_slice(&sent).unwrap());
}

/// §key-may-be-absent
#[test]
fn a_record_needs_neither_a_key_nor_a_plausible_time() {
    for (millis, year) in [(None, "1970"), (Some(i64::MIN), "1970"), (Some(i64::MAX), "9999")] {
        let arrived_at = millis.map(Timestamp::from_millis);
        let batch = batch([Record { partition_key: None, arrived_at, ..plain(1) }]);
        let record = entry(&batch, &batch[0]).kinesis;
        assert_eq!(record.partition_key, "");
        assert!(record.approximate_arrival_timestamp.to_string().starts_with(year));
    }
}

#[tokio::test]
async fn replies_are_read_as_by_the_esm() {
    assert_eq!(replying(()).await, Ok(Handled::All));
    assert_eq!(replying("3 records").await, Ok(Handled::All));
    assert_eq!(replying(failures(&[])).await, Ok(Handled::All));
    assert_eq!(replying(failures(&["2"])).await, Ok(Handled::Failed(vec![2.into()])));
    assert!(replying(failures(&["2", "4"])).await.is_err());
    assert!(replying(failures(&[""])).await.is_err());
    assert!(replying(json!({ "batchItemFailures": [{}] })).await.is_err());
    assert!(replying(BTreeMap::from([((1, 2), "no key of JSON")])).await.is_err());
}

#[tokio::test]
async fn an_error_keeps_its_message_and_kind() {
    let fails = esm(|_| async { Err::<(), _>("no table") });
    assert_eq!(fails.handle(batch([plain(1)])).await, Err(HandlerError::new("no table")));
    let waits = esm(|_| async { Err::<(), Error>(HandlerError::throttled("busy").into()) });
    assert_eq!(waits.handle(batch([plain(1)])).await, Err(HandlerError::throttled("busy")));
}

/// §what-is-an-attempt
#[tokio::test]
async fn a_diagnostics_type_declares_the_kind_of_failure() {
    let window = TumblingWindow::new(Timestamp::from_secs(0), Timestamp::from_secs(60), "{}");
    for (name, expected) in [
        ("LeaseholdUnavailable", HandlerError::unavailable("LeaseholdThrottled")),
        ("orders::LeaseholdThrottled", HandlerError::throttled("LeaseholdThrottled")),
        ("LeaseholdInvalid", HandlerError::invalid("LeaseholdThrottled")),
        ("orders::BadOrder", HandlerError::new("LeaseholdThrottled")),
    ] {
        let fail = move || {
            let error_message = "LeaseholdThrottled".to_owned();
            ready(Err::<(), _>(Diagnostic { error_type: name.to_owned(), error_message }))
        };
        assert_eq!(esm(move |_| fail()).handle(batch([plain(1)])).await, Err(expected.clone()));
        let windowed = esm_windowed(move |_: LambdaEvent<serde_json::Value>| fail());
        let in_window = batch([plain(1)]).with_window(window.clone());
        assert_eq!(windowed.handle(in_window).await, Err(expected));
    }
}

#[tokio::test]
async fn a_large_batch_takes_several_calls_of_which_the_first_stay_done() {
    let sized = |(n, mb): (u64, usize)| Record { data: vec![0; mb << 20].into(), ..plain(n) };
    let batch = batch([(1, 2), (2, 2), (3, 10), (4, 1)].map(sized));
    let calls = Arc::new(Mutex::new(Vec::new()));
    let noted = calls.clone();
    let handler = esm(move |LambdaEvent { payload, context }| {
        noted.lock().unwrap().push((payload.records.len(), context.request_id));
        ready(if payload.records[0].kinesis.sequence_number == "4" { Err("no") } else { Ok(()) })
    });
    assert!(handler.handle(batch.clone()).await.is_err());
    let (sizes, ids): (Vec<_>, BTreeSet<_>) = calls.lock().unwrap().drain(..).unzip();
    assert_eq!((sizes, ids.len(), batch.done()), (vec![2, 1, 1], 3, 3));
}

#[seeded::test]
async fn the_deadline_is_when_the_call_is_cancelled() {
    let now = Timestamp::from_secs(1_000);
    let batch = Batch::of(["one"]);
    assert_eq!(context(&batch.clone().build(), now).deadline, 1_900_000);
    assert_eq!(context(&batch.time_left(Duration::from_secs(7)).build(), now).deadline, 1_007_000);
}

#[seeded::test]
async fn a_timeout_brings_the_deadline_forward() {
    let batch = Batch::of(["one"]).time_left(Duration::from_secs(7)).build();
    batch.set_timeout(Duration::from_secs(2));
    assert_eq!(context(&batch, Timestamp::from_secs(1_000)).deadline, 1_002_000);
}

/// §aggregates-opened, however the handler is wrapped.
#[seeded::test]
async fn aggregates_come_whole_unless_the_subscription_says_otherwise() {
    let clock = crate::time::TestClock::starting_at(Timestamp::from_secs(1_700_000_000));
    let name = StreamName::parse("orders").unwrap();
    let stream = crate::source::MemoryStream::new(name.clone(), 1, clock.clone());
    stream.put(SHARD, "a", Aggregate::default().user("a", "1").user("b", "2").seal()).unwrap();
    let unset = Subscription::new(name).start_at(Position::TrimHorizon);
    for (subscription, records) in [(unset.clone(), 1), (unset.deaggregate(true), 2)] {
        let handler = Arc::new(esm(|_| ready(Ok::<_, Error>(()))));
        let broker = Broker::new(stream.clone(), MemoryLeaseStore::with_clock(clock.clone()))
            .clock(clock.clone())
            .subscribe(subscription, AnyHandler::new(handler));
        let summary = broker.run(Run::lasting(Duration::from_secs(20))).await.unwrap();
        assert_eq!(summary.records, records);
    }
}

/// A function that never yields could otherwise not be cancelled between calls.
#[tokio::test]
async fn no_further_call_begins_once_the_lease_is_lost() {
    for is_esm in [true, false] {
        let lost = CancellationToken::new();
        let records = [1, 2].map(|n| Record { data: vec![0; 3 << 20].into(), ..plain(n) });
        let batch = Batch::of_records(records).cancelled_by(lost.clone()).build();
        let loses = lost.clone();
        let loses = move || loses.cancel();
        let handler = match is_esm {
            true => AnyHandler::new(esm(move |_| {
                loses();
                ready(Ok::<_, Error>(()))
            })),
            false => AnyHandler::new(each(move |_| {
                loses();
                ready(Ok(()))
            })),
        };
        let handled = lost.run_until_cancelled(handler.handle(batch.clone())).await;
        assert_eq!((handled, batch.done()), (None, 1), "esm: {is_esm}");
    }
}

#[tokio::test]
async fn a_reply_is_ignored_without_report_batch_item_failures() {
    for identifiers in [&["2"][..], &["unknown"]] {
        let handler = esm(move |_| ready(Ok::<_, Error>(failures(identifiers))));
        let handler = handler.report_batch_item_failures(false);
        assert_eq!(handler.handle(batch([1, 2].map(plain))).await, Ok(Handled::All));
    }
    let failing = esm(|_| ready(Err::<(), _>(std::io::Error::other("secret"))));
    let error = failing.report_batch_item_failures(false).handle(batch([plain(1)])).await;
    let error = error.unwrap_err().type_only();
    assert!(error.text().ends_with("io::error::Error (message withheld)"), "{error:?}");
}

#[tokio::test]
async fn a_wrapped_invalid_error_stays_invalid() {
    let handler = esm(|_| ready(Err::<(), Error>(HandlerError::invalid("no amount").into())));
    assert!(handler.handle(batch([plain(1)])).await.unwrap_err().is_invalid());
}

#[test]
fn user_records_of_an_aggregate_have_distinct_event_ids() {
    let user = |index| Record { sub_sequence: Some(index), ..plain(7) };
    let batch = batch([plain(6), user(0), user(1), user(12)]);
    let sent = serde_json::to_vec(&EventSource::new(SHARD, STREAM_ARN, "").event(&batch)).unwrap();
    let expected = ["6", "7", "7:1", "7:12"].map(|id| format!("{SHARD}:{id}"));
    for event in [event(&batch, &batch), serde_json::from_slice(&sent).unwrap()] {
        let ids: Vec<_> = event.records.into_iter().filter_map(|entry| entry.event_id).collect();
        assert_eq!(ids, expected);
    }
}

/// Runs itself again with each value of the variable, because a test cannot change its own environment.
#[tokio::test]
async fn report_batch_item_failures_defaults_to_its_setting() {
    const SETTING: &str = "LEASEHOLD_REPORT_BATCH_ITEM_FAILURES";
    // Set only in the child processes: whether they must read the reply.
    const EXPECTED: &str = "ESM_TEST_READS_THE_REPLY";
    if let Ok(expected) = std::env::var(EXPECTED) {
        let handler = esm(|_| ready(Ok::<_, Error>(failures(&["2"]))));
        let handled = handler.handle(batch([1, 2].map(plain))).await.unwrap();
        assert_eq!((handled != Handled::All).to_string(), expected);
        return;
    }
    for (setting, expected) in [(None, "true"), (Some("false"), "false")] {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.arg("report_batch_item_failures_defaults_to_its_setting").env_clear();
        child.env(EXPECTED, expected).envs(setting.map(|value| (SETTING, value)));
        let report = leasehold_testkit::wait::output(child).await.stdout;
        let report = String::from_utf8(report).unwrap();
        assert!(report.contains("ok. 1 passed"), "{setting:?}: {report}");
    }
}

/// The arrival time that a windowed function gets, if its own event type reads that time as a `T`.
async fn windowed_arrival<T: DeserializeOwned + Send + 'static>() -> Result<T, HandlerError> {
    #[derive(serde::Deserialize)]
    struct Event<T> {
        #[serde(rename = "Records")]
        records: [Entry<T>; 1],
        state: BTreeMap<String, u32>,
    }
    #[derive(serde::Deserialize)]
    struct Entry<T> {
        kinesis: Kinesis<T>,
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Kinesis<T> {
        approximate_arrival_timestamp: T,
    }

    let (sender, arrivals) = std::sync::mpsc::channel();
    let handler = esm_windowed(move |event: LambdaEvent<Event<T>>| {
        let Event { records: [entry], state } = event.payload;
        assert_eq!(state["count"], 7);
        sender.send(entry.kinesis.approximate_arrival_timestamp).unwrap();
        ready(Ok::<_, Error>(json!({ "state": state })))
    });
    let window =
        TumblingWindow::new(Timestamp::from_secs(0), Timestamp::from_secs(60), r#"{"count":7}"#);
    let arrived_at = Some(Timestamp::from_millis(1_700_000_000_250));
    assert_eq!(
        handler.handle(batch([Record { arrived_at, ..plain(1) }]).with_window(window)).await?,
        Handled::All
    );
    Ok(arrivals.try_recv().unwrap())
}

#[tokio::test]
async fn windowed_event_has_the_arrival_time_that_its_type_accepts() {
    assert_eq!(windowed_arrival::<String>().await.unwrap(), "1700000000.250");
    assert_eq!(windowed_arrival::<serde_json::Value>().await.unwrap(), "1700000000.250");
    assert_eq!(windowed_arrival::<f64>().await.unwrap(), 1_700_000_000.25);

    let error = windowed_arrival::<bool>().await.unwrap_err();
    assert!(error.text().contains("invalid type: string"), "{error:?}");
    assert!(error.text().contains("invalid type: floating point"), "{error:?}");
}
