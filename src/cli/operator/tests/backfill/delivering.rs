//! A handler that fails or shares an item during a backfill, and a redrive beside one.

use super::*;
use crate::cli::operator::backfill::RETRY_TIME;
use crate::lease::Transaction;

#[seeded::test]
async fn a_brief_outage_of_the_handler_is_shown_at_once_and_outlasted() {
    let orders = Orders::new(1, 20);
    let outage = async {
        until(async || !orders.bank.counts().is_empty()).await;
        orders.rejected.lock().unwrap().extend((0..20).map(|id| format!("+{id}:0")));
        let began = Instant::now();
        sleep(secs(10)).await;
        orders.rejected.lock().unwrap().clear();
        began
    };
    let (result, began) = tokio::join!(biased; orders.backfill(), outage);
    result.unwrap();
    let (shown, error) = orders.notes.lock().unwrap()[0].clone();
    assert!(shown - began <= secs(1) && error.ends_with(":0 is bad"), "{error}");
    assert!(orders.is_exact().await);
}

/// The keys and the error of the item that [`one_batch_with_a_bad_item`] rejects.
const BAD_ITEM: &str = r#"{"id":{"N":"12"}}: +12:0 is bad"#;

fn one_batch_with_a_bad_item() -> Orders {
    let mut orders = Orders::new(1, 64);
    orders.settings.batch_size = 64;
    orders.rejected.lock().unwrap().insert("+12:0".to_owned());
    orders
}

/// §backfill-once
#[seeded::test]
async fn a_rejected_item_stops_the_backfill_until_the_handler_is_fixed() {
    let orders = one_batch_with_a_bad_item();
    assert_fails(orders.backfill().await, Exit::Failed, &format!("the item {BAD_ITEM}; if"));
    let retried = orders.notes.lock().unwrap()[0].0.elapsed();
    assert!(retried.abs_diff(RETRY_TIME) < secs(30), "{retried:?}");
    assert!(!orders.bank.counts().is_empty() && !orders.bank.has("+12:0"));
    assert_eq!(orders.row().await.heartbeat, None);
    orders.rejected.lock().unwrap().clear();
    orders.backfill().await.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_rejected_item_is_named_once_it_fails_alone_and_after_an_interrupt() {
    let orders = one_batch_with_a_bad_item();
    let interrupt = async {
        until(async || orders.has_noted(BAD_ITEM)).await;
        orders.stop.cancel();
    };
    let (result, ()) = tokio::join!(biased; orders.backfill(), interrupt);
    let ending = format!("interrupted; the handler fails on the item {BAD_ITEM}");
    assert_fails(result, Exit::Failed, &ending);
    let notes = orders.notes.lock().unwrap().clone();
    let (named, note) = notes.iter().find(|(_, note)| note.contains(r#"{"id""#)).unwrap();
    assert!(note == BAD_ITEM && *named - notes[0].0 < secs(15), "{notes:?}");
}

#[seeded::test]
async fn emptying_the_view_during_the_retries_ends_them() {
    let orders = Orders::new(1, 20);
    orders.rejected.lock().unwrap().insert("+12:0".to_owned());
    let repair = async {
        until(async || orders.has_noted("is bad")).await;
        sleep(secs(60)).await;
        orders.empty_view();
        sleep(secs(5)).await;
        orders.rejected.lock().unwrap().clear();
    };
    let (result, ()) = tokio::join!(biased; orders.backfill(), repair);
    assert_fails(result, Exit::Refused, "the table counts is empty");
}

#[seeded::test]
async fn abandoning_a_backfill_ends_its_retries() {
    let orders = Orders::new(1, 1);
    orders.rejected.lock().unwrap().insert("+0:0".to_owned());
    let abandoning = async {
        until(async || orders.has_noted("is bad")).await;
        orders.resume_by_force().await;
        Instant::now()
    };
    let (result, abandoned) = tokio::join!(biased; orders.backfill(), abandoning);
    assert_fails(result, Exit::Refused, "abandoned this backfill");
    assert!(abandoned.elapsed() < secs(5) && orders.spool_files().is_empty());
}

#[seeded::test]
async fn a_backfill_outlasts_conflicts_and_lost_races() {
    let orders = Orders { shares_item: true, ..Orders::new(1, 40) };
    let other_writer = async {
        until(async || !orders.bank.counts().is_empty()).await;
        for _ in 0..10 {
            orders.bank.interfere(Duration::from_millis(1_300)).await;
            sleep(Duration::from_millis(400)).await;
        }
    };
    let (result, ()) = tokio::join!(biased; orders.backfill(), other_writer);
    assert_eq!(result.unwrap().items, 40);
    assert!(orders.bank.lost_races() > 0 && orders.is_exact().await);
}

#[seeded::test]
async fn an_interrupt_ends_the_free_retries() {
    let orders = Orders { shares_item: true, ..Orders::new(1, 20) };
    let other_writer = async {
        loop {
            orders.bank.interfere(Duration::ZERO).await;
            sleep(Duration::from_millis(100)).await;
            if orders.bank.lost_races() >= 3 {
                orders.stop.cancel();
            }
        }
    };
    tokio::select! {
        biased;
        result = orders.backfill() => assert_fails(result, Exit::Failed, "interrupted"),
        () = other_writer => {}
    }
    assert!((3..=4).contains(&orders.bank.lost_races()), "{}", orders.bank.lost_races());
}

/// §backfill-covers
#[seeded::test]
async fn a_redrive_commits_nothing_once_a_rebuild_has_begun() {
    let orders = Orders::new(1, 0);
    orders.write(7, false);
    orders.rejected.lock().unwrap().insert("+7:1".to_owned());
    let subscription = Subscription::new(STREAM).start_at(Position::TrimHorizon);
    orders.run(subscription.maximum_retry_attempts(0).on_failure(orders.bank.clone())).await;
    orders.rejected.lock().unwrap().clear();
    sleep(secs(600)).await;

    let slow = |_: Batch| async {
        sleep(secs(15)).await;
        increments_of(["+7:1".to_owned()].into_iter())
    };
    let documents = orders.bank.documents();
    let rebuild = async {
        sleep(secs(1)).await;
        orders.backfill().await
    };
    let redrive = orders.site.outcomes(documents.path(), paying(slow), None);
    let (redriven, rebuilt) = tokio::join!(biased; redrive, rebuild);
    assert_fails(redriven, Exit::Refused, "a backfill has begun");
    rebuilt.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_write_to_the_view_during_the_scan_is_noticed_before_the_delivery() {
    let orders = Orders::new(1, 20);
    orders.interrupt_scan(2).await;
    let writes = increments_of(["+7:0".to_owned()].into_iter());
    let late = Transaction::new(orders.site.key(9), Condition::Always, Change::default(), writes);
    orders.bank.transact(&late).await.unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "has items");
    let pages = orders.scans.lock().unwrap().len();
    orders.empty_view();
    orders.backfill().await.unwrap();
    assert!(orders.scans.lock().unwrap().len() == pages && orders.is_exact().await);
}
