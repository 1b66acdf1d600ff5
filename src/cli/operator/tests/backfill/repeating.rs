//! What a repeated command continues, and what it refuses (§backfill-continues).

use super::*;

const WITHOUT_12: &str = r#"{"dynamodb.Keys.id.N": [{"anything-but": "12"}]}"#;

#[seeded::test]
async fn an_emptied_view_needs_a_restart() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    let first = orders.row().await;
    orders.empty_view();
    let accepting = orders.backfill_with(|settings| {
        settings.accepts_filled_views = true;
        settings.accepts_emptied_tables = true;
    });
    assert_fails(accepting.await, Exit::Refused, "the table counts is empty");
    assert_fails(orders.backfill().await, Exit::Refused, "--restart");

    assert_eq!(orders.restart().await.unwrap().items, 20);
    let second = orders.row().await;
    assert!(second.id != first.id && second.position > first.position);
    assert!(orders.is_exact().await && orders.spool_files().is_empty());
}

#[seeded::test]
async fn a_table_that_was_never_written_may_be_empty() {
    let mut orders = Orders::new(1, 20);
    orders.settings.views.push("rare".to_owned());
    orders.interrupt_delivery().await;
    orders.backfill().await.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_restart_ends_the_old_backfill_before_it_looks_at_the_view() {
    let orders = Orders::new(1, 20);
    orders.backfill().await.unwrap();
    pause::pause(&orders.site.context).await.unwrap();
    orders.empty_view();
    orders.interrupt_delivery().await;
    let before = orders.row().await;
    assert_fails(orders.restart().await, Exit::Refused, "has items");
    let after = orders.row().await;
    assert!(after.id != before.id && after.incomplete_since().is_some());
    assert!(after.covered_to.is_some() && after.covered_to == before.covered_to);

    orders.empty_view();
    assert_eq!(orders.backfill().await.unwrap().pause, pause_state::PauseState::Paused);
    pause::resume(&orders.site.context, false).await.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_new_filter_needs_a_restart_which_passes_a_rejected_item() {
    let mut orders = Orders::new(1, 20);
    orders.rejected.lock().unwrap().insert("+12:0".to_owned());
    assert_fails(orders.backfill().await, Exit::Failed, "--restart");
    set_filter(&mut orders.settings, WITHOUT_12);
    assert_fails(orders.backfill().await, Exit::Refused, "the filter has changed");

    orders.empty_view();
    let pages = orders.scans.lock().unwrap().len();
    orders.settings.restarts = true;
    orders.interrupt_scan(pages + 2).await;
    orders.settings.restarts = false;
    let unfiltered = orders.backfill_with(|settings| settings.filter_text = None);
    assert_fails(unfiltered.await, Exit::Refused, "the filter has changed");
    set_filter(&mut orders.settings, &WITHOUT_12.replace(' ', ""));
    let Completed { items, excluded, .. } = orders.backfill().await.unwrap();
    assert_eq!((items, excluded, orders.bank.counts().len()), (19, 1, 19));
}

#[seeded::test]
async fn a_running_backfill_is_left_alone_with_or_without_its_spool() {
    let orders = Orders::new(1, 200);
    orders.rejected.lock().unwrap().insert("+100:0".to_owned());
    let elsewhere = tempfile::tempdir().unwrap();
    let colleague = async {
        for step in ["scan", "delivery", "retries"] {
            until(async || match step {
                "scan" => !orders.scans.lock().unwrap().is_empty(),
                "delivery" => !orders.bank.counts().is_empty(),
                _ => orders.has_noted("is bad"),
            })
            .await;
            assert_fails(orders.backfill().await, Exit::Refused, "still running");
            for restarts in [false, true] {
                if restarts {
                    let name = format!("leasehold-backfill-{}.sqlite", orders.row().await.id);
                    std::fs::copy(orders.spools.path().join(&name), elsewhere.path().join(&name))
                        .unwrap();
                }
                let repeat = orders.backfill_with(|settings| {
                    settings.spool_directory = elsewhere.path().to_owned();
                    settings.restarts = restarts;
                });
                assert_fails(repeat.await, Exit::Refused, "still running");
            }
        }
        orders.rejected.lock().unwrap().clear();
    };
    tokio::join!(biased; orders.backfill(), colleague).0.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_delivery_continues_only_with_its_spool_and_its_position() {
    let orders = Orders::new(2, 20);
    orders.interrupt_delivery().await;
    let [spool] = &orders.spool_files()[..] else { panic!("one spool") };
    let aside = spool.with_extension("aside");
    std::fs::rename(spool, &aside).unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "is missing");

    let other = Orders::new(1, 20);
    other.interrupt_delivery().await;
    std::fs::copy(&other.spool_files()[0], spool).unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "of another backfill");

    std::fs::rename(&aside, spool).unwrap();
    // A reset that ignores the backfill's pause.
    orders.site.reset(&[], LATEST).await.unwrap();
    assert_fails(orders.backfill().await, Exit::Refused, "was moved or read");
}

#[seeded::test]
async fn an_older_releases_delivery_continues_unless_its_views_are_empty() {
    let mut orders = Orders::new(1, 20);
    orders.settings.views.push("rare".to_owned());
    orders.interrupt_delivery().await;
    orders.make_older().await;
    let delivered = orders.row().await.delivered;
    orders.kill_when(async || orders.row().await.delivered > delivered).await;
    orders.notes.lock().unwrap().clear();
    orders.backfill().await.unwrap();
    assert!(orders.has_noted("if the table rare was emptied") && orders.is_exact().await);

    orders.empty_view();
    orders.interrupt_delivery().await;
    orders.make_older().await;
    orders.empty_view();
    assert_fails(orders.backfill().await, Exit::Refused, "the table counts is empty");
}

#[seeded::test]
async fn an_emptied_view_is_noticed_after_an_older_release_has_continued_the_delivery() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    orders.remove_from_row(&["written", "written_to"]).await;
    orders.empty_view();
    assert_fails(orders.backfill().await, Exit::Refused, "the table counts is empty");
}

#[seeded::test]
async fn a_view_that_is_emptied_after_the_plan_is_noticed() {
    let mut orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    orders.answer_time = secs(60);
    let emptying = async {
        sleep(secs(30)).await;
        orders.empty_view();
    };
    let (result, ()) = tokio::join!(biased; orders.backfill(), emptying);
    assert_fails(result, Exit::Refused, "the table counts is empty");
}
