//! What a backfill requires of its transaction tables (§backfill-continues).

use super::*;
use crate::lease::Value as StoredValue;

#[seeded::test]
async fn a_view_with_items_is_refused_before_the_pause() {
    let orders = Orders::new(1, 10);
    orders.backfill().await.unwrap();
    let before = orders.row().await;
    assert_fails(orders.backfill().await, Exit::Refused, "the table counts has items");
    assert_fails(orders.restart().await, Exit::Refused, "nothing was changed");
    assert_eq!(orders.site.survey().await.pause, pause_state::PauseState::Running);
    assert!(orders.row().await == before && orders.spool_files().is_empty());
}

#[seeded::test]
async fn a_delivery_continues_only_with_the_same_tables() {
    let mut orders = Orders::new(1, 20);
    set_tables(&mut orders.settings, &[COUNTS, "rare"]);
    orders.interrupt_delivery().await;
    let changes: [&[&str]; 4] = [&["new"], &[COUNTS, "rare", "new"], &[COUNTS], &[]];
    for tables in changes {
        let repeat = orders.backfill_with(|settings| {
            set_tables(settings, tables);
            settings.accepts_filled_views = true;
            settings.accepts_emptied_tables = true;
        });
        assert_fails(repeat.await, Exit::Refused, "tables have changed from counts,rare to");
    }
    orders.backfill_with(|settings| set_tables(settings, &["rare", COUNTS])).await.unwrap();
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn a_table_can_be_added_until_the_first_delivery() {
    let mut orders = Orders { fills_outbox: true, ..Orders::new(1, 20) };
    assert_fails(orders.backfill().await, Exit::Failed, "not in LEASEHOLD_TRANSACTION_TABLES");
    let id = orders.row().await.id;
    set_tables(&mut orders.settings, &[COUNTS, OUTBOX]);
    orders.settings.accepts_emptied_tables = true;
    orders.backfill().await.unwrap();
    assert!(orders.row().await.id == id && orders.is_exact().await);
}

#[seeded::test]
async fn an_older_releases_delivery_refuses_a_new_table_and_doubts_an_added_one() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    orders.make_version_6().await;
    let replaced = orders.backfill_with(|settings| set_tables(settings, &["new"]));
    assert_fails(replaced.await, Exit::Refused, "tables have changed from counts to new");
    orders.backfill_with(|settings| set_tables(settings, &[COUNTS, "new"])).await.unwrap();
    assert!(orders.has_noted("if the table new was emptied or added") && orders.is_exact().await);
}

#[seeded::test]
async fn the_tables_do_not_bind_a_backfill_that_an_older_release_begins_later() {
    let orders = Orders::new(1, 20);
    orders.interrupt_delivery().await;
    assert_eq!(orders.row().await.tables, Some([COUNTS.to_owned()].into()));
    let key = orders.site.context.shard_key("backfill");
    let edits = [("backfill_id", Edit::Set(StoredValue::text("abc")))];
    let change = Change::default();
    orders.bank.update_annotated(&key, &Condition::Always, &change, &edits).await.unwrap();
    assert_eq!(orders.row().await.tables, None);
}

fn with_outbox() -> Orders {
    let mut orders = Orders { fills_outbox: true, call_time: secs(7), ..Orders::new(1, 20) };
    set_tables(&mut orders.settings, &[COUNTS, OUTBOX]);
    orders
}

#[seeded::test]
async fn an_emptied_outbox_is_refused_until_it_is_accepted() {
    let mut orders = with_outbox();
    for _ in 0..2 {
        assert_fails(
            orders.backfill().await,
            Exit::Refused,
            "this command with --force. Otherwise",
        );
    }
    assert!(!orders.has_noted("is empty"));
    orders.settings.accepts_emptied_tables = true;
    assert_eq!(orders.backfill().await.unwrap().items, 20);
    assert!(orders.has_noted("outbox is empty") && orders.is_exact().await);
}

#[seeded::test]
async fn an_emptied_outbox_does_not_lead_to_a_second_restart() {
    let mut orders = with_outbox();
    orders.settings.restarts = true;
    assert_fails(orders.backfill().await, Exit::Refused, "with --force in place of --restart");
    orders.settings.restarts = false;
    orders.settings.accepts_emptied_tables = true;
    assert_eq!(orders.backfill().await.unwrap().items, 20);
    assert!(orders.is_exact().await);
}

#[seeded::test]
async fn an_emptied_outbox_is_not_accepted_once_the_view_is_empty_too() {
    let mut orders = with_outbox();
    orders.settings.accepts_emptied_tables = true;
    orders.interrupt_delivery().await;
    orders.empty_view();
    let error = orders.backfill().await.unwrap_err();
    assert!(
        error.to_string().contains("counts is empty") && !error.to_string().contains("--force"),
        "{error}"
    );
}
