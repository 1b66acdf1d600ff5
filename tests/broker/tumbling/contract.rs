//! Tests which calls a handler receives when tumbling windows are on.

use std::future::ready;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold::aws_lambda_events::kinesis::{
    KinesisTimeWindowEvent, KinesisTimeWindowEventResponse,
};
use leasehold::destination::{Destination, DestinationError, FailedBatch};
use leasehold::handler::mark_done;
use leasehold::lambda_runtime::{self, LambdaEvent};
use leasehold::{Aggregate, Discard, Filter, Handled, each, esm_windowed};

use super::*;
use crate::support::Scene;

/// §windows-never-reopen. A handler may store its total before it looks at the records.
#[seeded::test]
async fn final_call_is_separate_and_no_batch_spans_windows() {
    let site = Site::new(1);
    site.put("a b c");
    site.at(60_000).await;
    site.put("d");
    site.at(300_000).await;
    site.put("e");
    site.broker(minutes().batch_size(2), site.calls.handler(0)).run(once()).await.unwrap();
    let seen =
        |call: Call| (call.window, call.state.concat(), call.records.concat(), call.is_final);
    let expected = [
        ((0, 60), "", "ab", false),
        ((0, 60), "ab", "c", false),
        ((0, 60), "abc", "", true),
        ((60, 120), "", "d", false),
        ((60, 120), "d", "", true),
        ((300, 360), "", "e", false),
    ];
    assert_eq!(
        site.calls.all().into_iter().map(seen).collect::<Vec<_>>(),
        expected.map(|(window, state, records, is_final)| (
            window,
            state.into(),
            records.into(),
            is_final
        ))
    );
}

/// §windows-never-reopen
#[seeded::test]
async fn late_stamped_record_counts_once_in_the_open_window() {
    for hands_over in [false, true] {
        let site = Site::new(1);
        site.at(59_900).await;
        site.put("a");
        site.at(60_100).await;
        site.put("b");
        if hands_over {
            site.run(once(), 0).await;
        }
        let late = EPOCH + Duration::from_millis(59_950);
        site.clock.skew(late.as_millis() - site.clock.wall().as_millis());
        site.put("c");
        site.clock.skew(0);
        site.run(Run::lasting(secs(200)), 0).await;
        assert_eq!(site.calls.results(), ["0: a", "60: b c"]);
    }
}

/// §windows-never-reopen
#[seeded::test]
async fn window_closed_while_idle_is_not_reopened() {
    let site = Site::new(1);
    site.put("a");
    site.run(Run::lasting(secs(150)), 0).await;
    site.clock.skew(-100_000);
    site.put("b");
    site.clock.skew(0);
    site.run(Run::lasting(secs(150)), 0).await;
    assert_eq!(site.calls.results(), ["0: a", "60: b"]);
}

#[seeded::test]
async fn an_idle_window_closes_a_minute_after_its_end() {
    let site = Site::new(1);
    site.put("a");
    let watch = async {
        site.at(119_000).await;
        assert!(site.calls.results().is_empty());
        site.at(125_000).await;
        assert_eq!(site.calls.results(), ["0: a"]);
    };
    tokio::join!(site.run(Run::lasting(secs(400)), 0), watch);
    assert_eq!(site.calls.all().len(), 2, "a window without records has no call");
}

#[seeded::test]
async fn an_old_window_stays_open_until_its_backlog_is_read() {
    let site = Site::new(1);
    site.put("a");
    site.run(once(), 0).await;
    site.at(55_000).await;
    site.put("b");
    // Kinesis may return empty pages in the middle of a backlog.
    site.stream.look_through(secs(5));
    site.at(3_600_000).await;
    site.run(Run::lasting(secs(600)), 0).await;
    assert_eq!(site.calls.results(), ["0: a b"]);
}

#[seeded::test]
async fn early_exit_makes_a_due_final_call_first() {
    for run in [once, || Run::lasting(secs(600)).idle_exit(secs(30))] {
        let site = Site::new(1);
        site.put("a");
        site.run(once(), 0).await;
        site.at(130_000).await;
        let calls = site.calls.clone();
        let slow = move |batch: Batch| {
            let calls = calls.clone();
            async move {
                sleep(secs(10)).await;
                calls.collect(&batch, 0, 0)
            }
        };
        site.broker(minutes(), slow).run(run()).await.unwrap();
        site.run(once(), 0).await;
        assert_eq!(site.calls.results(), ["0: a"]);
        assert!(site.clock.wall() < EPOCH + secs(160));
    }
}

#[seeded::test]
async fn a_shards_end_closes_its_window_and_children_start_fresh() {
    let site = Site::new(1);
    site.put("a b");
    site.run(once(), 2_000).await;
    let [child, _] = site.stream.split(SHARD);
    site.stream.put(&child, "c", "c").unwrap();
    site.run(Run::lasting(secs(30)), 0).await;
    assert_eq!(site.calls.results(), ["0: a b"]);
    let last = site.calls.all().pop().unwrap();
    assert_eq!((last.shard, last.window, last.state.len()), (child, (0, 60), 0));
    assert_eq!((site.stored("window").await, site.table.state_rows().await), (None, vec![]));
}

#[seeded::test]
async fn a_state_above_one_mebibyte_ends_its_window_early() {
    let frame = r#"{"payloads":["a"],"padding":""}"#.len();
    let site = Site::new(1);
    site.put("a b c");
    // Exactly the limit after one record, and above it after two.
    let broker = site.broker(minutes().batch_size(1), site.calls.handler((1 << 20) - frame));
    broker.run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a b", "0: c"]);
    let finals = site.calls.all().into_iter().filter(|call| call.is_final);
    assert_eq!(finals.map(|call| call.is_early).collect::<Vec<_>>(), [true, false]);
}

#[seeded::test]
async fn a_call_that_sets_no_state_fails() {
    let site = Site::new(1);
    site.put("a");
    let error = site.broker(minutes(), |_: Batch| ready(())).run(once()).await.unwrap_err();
    assert!(error.to_string().contains("it set no state"), "{error}");
    assert_eq!(site.stored("checkpoint").await, None);
}

#[seeded::test]
async fn a_failed_call_leaves_the_state_as_it_was() {
    let site = Site::new(1);
    site.put("a b x c d");
    let calls = site.calls.clone();
    let handler = move |batch: Batch| {
        let collected = calls.collect(&batch, batch.len(), 0);
        mark_done(&batch, 1);
        ready(if batch.iter().any(|it| it.data == "x") { Err("bad".into()) } else { collected })
    };
    let giving_up =
        minutes().bisect_batch_on_error(true).maximum_retry_attempts(1).on_failure(Discard);
    let summary = site.broker(giving_up, handler).run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!((site.calls.results(), summary.given_up), (vec!["0: a b c d".to_owned()], 1));
}

#[seeded::test]
async fn partial_failure_counts_each_record_once_even_if_the_handler_goes_on() {
    for (is_aggregate, goes_on) in [(false, false), (false, true), (true, false), (true, true)] {
        let site = Site::new(1);
        site.put("a");
        if is_aggregate {
            let users =
                ["b", "x", "c"].into_iter().fold(Aggregate::default(), |all, it| all.user("k", it));
            site.stream.put(SHARD, "k", users.seal()).unwrap();
        } else {
            site.put("b x c");
        }
        let (calls, clock) = (site.calls.clone(), site.clock.clone());
        let handler = move |batch: Batch| {
            let failed =
                batch.iter().position(|it| it.data == "x" && clock.wall() < EPOCH + secs(5));
            let collected =
                calls.collect(&batch, failed.filter(|_| !goes_on).unwrap_or(batch.len()), 0);
            let failed = failed.map(|index| batch[index].sequence.clone());
            ready(collected.map(|()| Handled::Failed(failed.into_iter().collect())))
        };
        site.broker(minutes(), handler).run(Run::lasting(secs(150))).await.unwrap();
        assert_eq!(site.calls.results(), ["0: a b x c"], "{is_aggregate} {goes_on}");
    }
}

#[seeded::test]
async fn failing_final_call_blocks_and_is_never_given_up() {
    let site = Site::new(1);
    site.put("a");
    site.at(60_000).await;
    site.put("b");
    let (calls, is_fixed) = (site.calls.clone(), Arc::new(AtomicBool::new(false)));
    let fixed = is_fixed.clone();
    let handler = move |batch: Batch| {
        let fails = batch.is_empty() && !fixed.load(Ordering::SeqCst);
        ready(if fails { Err("no database".into()) } else { calls.collect(&batch, batch.len(), 0) })
    };
    let broker = site.broker(minutes().maximum_retry_attempts(0).on_failure(Discard), handler);
    let error = broker.run(Run::lasting(secs(60))).await.unwrap_err().to_string();
    assert!(error.contains("the final call for the window from 2027-01-15T08:00:00Z"), "{error}");
    assert!(site.calls.all().len() == 1 && site.stored("blocked").await.is_some());

    is_fixed.store(true, Ordering::SeqCst);
    broker.run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a", "60: b"]);
    assert_eq!(site.stored("blocked").await, None);
}

/// Unlike Lambda's event source mapping, leasehold allows a filter together with tumbling windows.
#[seeded::test]
async fn filtered_records_affect_neither_state_nor_closing() {
    let site = Site::new(1);
    let filter = Filter::parse(r#"{"partitionKey":["a","b"]}"#).unwrap();
    let broker = site.broker(minutes().filter(filter), site.calls.handler(0));
    site.put("a x b");
    let produce = async {
        // No page is empty, so the shard is never idle.
        for _ in 0..1_300 {
            site.put("x");
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(site.calls.results(), ["0: a b"]);
    };
    tokio::join!(broker.run(Run::lasting(secs(140))), produce).0.unwrap();
    assert_eq!(site.calls.all().len(), 2);
}

/// A filtered record after the open window's end must not close it before its last records are handled.
#[seeded::test]
async fn open_window_keeps_its_records_when_the_length_changes() {
    for (old, new) in [(15, 900), (15, 15), (15, 20), (900, 7), (900, 15)] {
        let site = Site::new(1);
        let run_with = async |length, run| {
            let filter = Filter::parse(r#"{"partitionKey":[{"anything-but":"x"}]}"#).unwrap();
            let subscription = minutes().tumbling_window(secs(length)).filter(filter);
            site.broker(subscription, site.calls.handler(0)).run(run).await.unwrap();
        };
        site.put("a");
        run_with(old, once()).await;

        site.at(old * 1_000 - 500).await;
        site.put("b c d e f");
        site.at(old * 1_000).await;
        site.put("x g");
        run_with(new, Run::lasting(secs(1_100))).await;
        let expected = ["0: a b c d e f".to_owned(), format!("{old}: g")];
        assert_eq!(site.calls.results(), expected, "from {old} s to {new} s");
    }
}

#[seeded::test]
async fn a_bounded_read_closes_only_a_window_that_it_covers() {
    let site = Site::new(1);
    for (millis, word) in [(0, "a"), (40_000, "b"), (70_000, "d")] {
        site.at(millis).await;
        site.put(word);
        if word == "b" {
            // Before the end of the first read, but after a record that it excludes.
            site.clock.skew(-15_000);
            site.put("c");
            site.clock.skew(0);
        }
    }
    site.at(600_000).await;
    for (until, results) in [(30, vec![]), (60, vec!["0: a b c"])] {
        let broker = site.broker(minutes().until(EPOCH + secs(until)), site.calls.handler(0));
        broker.run(Run::lasting(secs(60))).await.unwrap();
        assert_eq!(site.calls.results(), results);
    }
}

#[seeded::test]
async fn event_source_mapping_handler_runs_unchanged() {
    let (site, results) = (Site::new(1), Arc::new(Mutex::new(Vec::new())));
    site.put("a b c");
    let stored = results.clone();
    let handler = move |event: LambdaEvent<KinesisTimeWindowEvent>| {
        let (mut window, records) =
            (event.payload.time_window_properties, event.payload.kinesis_event.records);
        let count =
            window.state.get("count").map_or(0, |count| count.parse().unwrap()) + records.len();
        if window.is_final_invoke_for_window {
            stored.lock().unwrap().push((
                window.shard_id,
                window.window.end.timestamp_millis(),
                count,
            ));
        }
        window.state.insert("count".to_owned(), count.to_string());
        let mut response = KinesisTimeWindowEventResponse::default();
        response.time_window_event_response_properties.state = window.state;
        ready(Ok::<_, lambda_runtime::Error>(response))
    };
    let broker = site.broker(minutes().batch_size(2), esm_windowed(handler));
    broker.run(Run::lasting(secs(150))).await.unwrap();
    let end = (EPOCH + secs(60)).as_millis();
    assert_eq!(*results.lock().unwrap(), [(Some(SHARD.to_owned()), end, 3)]);
}

#[seeded::test]
async fn unsupported_combinations_are_rejected_at_start() {
    let site = Site::new(1);
    let handler = || site.calls.handler(0);
    let lanes = minutes().parallelization_factor(NonZeroUsize::new(2).unwrap());
    for (broker, part) in [
        (site.broker(lanes, handler()), "Subscription::parallelization_factor"),
        (
            site.broker(minutes().transaction_tables(["totals"]), handler()),
            "combined with transactions",
        ),
        (site.broker(minutes().tumbling_window(secs(901)), handler()), "from 0 to 900"),
        (
            site.broker(minutes().tumbling_window(secs(3) / 2), handler()),
            "a whole number of seconds",
        ),
        (site.broker(minutes(), each(|_| ready(()))), "a handler that returns a window's state"),
        (
            site.broker(minutes(), leasehold::handler::Count),
            "a handler that returns a window's state",
        ),
        (Scene::new(1).broker().subscribe(minutes(), handler()), "LeaseStore::supports_windows"),
    ] {
        let error = broker.run(once()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
    assert!(site.stream.calls().is_empty());
}

/// §invalid-records
#[seeded::test]
async fn an_invalid_record_is_left_out_and_an_invalid_final_call_is_retried() {
    struct Accepting;
    impl Destination for Accepting {
        async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
            Ok(())
        }
    }

    let site = Site::new(1);
    site.put("a bad b c");
    site.at(60_000).await;
    site.put("d");
    let calls = site.calls.clone();
    let handler = move |batch: Batch| {
        calls.collect(&batch, batch.len(), 0).unwrap();
        let fails_final_call = batch.is_empty() && calls.results().len() < 3;
        let is_invalid = fails_final_call || batch.iter().any(|record| record.data == "bad");
        std::future::ready(if is_invalid { Err(HandlerError::invalid("bad")) } else { Ok(()) })
    };
    let summary = site.broker(minutes().on_failure(Accepting), handler).run(once()).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a b c"; 3]);
    assert_eq!((summary.records, summary.given_up), (4, 1));
}
