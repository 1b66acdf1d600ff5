//! `resume` after a table's stream was replaced, and after a move to the new stream was interrupted.

use leasehold_testkit::proxy::{Error, Gate, Rule};

use super::new_stream::commands;
use super::parked::assert_has;
use super::shop::{BACKFILL, Shop, keep_total};
use crate::tool::fixture::Finished;

const RESET: &str = "reset --to trim_horizon --apply";

/// The old stream has two shards, each with a handled order. They add up to 300.
async fn shop_with_handled_orders() -> Shop {
    let shop = Shop::start(keep_total).await;
    shop.order("a", 100).await;
    shop.roll_over();
    shop.order("b", 200).await;
    shop.site.tick().await;
    shop
}

/// An order of 40 waits in the old stream, and one of 5 in the new stream.
async fn replace_with_an_unread_order(shop: &Shop) {
    shop.order("unread", 40).await;
    shop.replace_stream();
    shop.order("new", 5).await;
}

/// Lets a run read the old stream to its end, and follows its error.
async fn drain_and_move(shop: &Shop) {
    let error = shop.site.failing_tick().await;
    assert_eq!(shop.total().await, 340);
    assert_eq!(commands(&error).last(), Some(&RESET));
    shop.site.agreeing(RESET, 0).await;
    shop.site.tick().await;
    assert_eq!(shop.total().await, 345);
}

/// Runs a command whose `calls` of the lease table are denied.
async fn stop_at(shop: &Shop, line: &str, calls: Rule) {
    let denial = shop.site.world.dynamo_proxy.rule(calls.answer(Error::denied_dynamo("Write")));
    shop.site.agreeing(line, 4).await;
    denial.remove();
}

/// The deletion of the second shard's row. That of the first succeeds.
fn second_deletion() -> Rule {
    Rule::on("DeleteItem").containing("-00000001")
}

/// A move's last write, after which the rows belong to the new stream.
fn last_write() -> Rule {
    Rule::on("UpdateItem").containing("stream_arn = :old")
}

async fn resume_after_a_replacement(resume: &str) {
    let shop = shop_with_handled_orders().await;
    shop.site.agreeing("pause", 0).await;
    replace_with_an_unread_order(&shop).await;

    let Finished { stdout: report, stderr: notes, .. } = shop.site.agreeing(resume, 0).await;
    assert_has(&report, &["Resumed orders@dynamodb"]);
    assert_has(&notes, &["previous stream"]);
    drain_and_move(&shop).await;
}

#[tokio::test]
async fn resume_lets_runs_finish_a_replaced_stream() {
    tokio::join!(
        Box::pin(resume_after_a_replacement("resume")),
        Box::pin(resume_after_a_replacement("resume --force"))
    );
}

#[tokio::test]
async fn backfill_that_has_not_begun_its_move_can_be_abandoned() {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.site.interrupt_after(&format!("{BACKFILL} --force --yes"), "Pausing").await;

    shop.site.agreeing("resume", 5).await;
    assert_has(&shop.site.agreeing("resume --force", 0).await.stderr, &["had changed nothing"]);
    drain_and_move(&shop).await;
}

#[tokio::test]
async fn abandoned_backfill_leaves_a_drained_stream_to_the_reset() {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.site.failing_tick().await;
    shop.site.interrupt_after(&format!("{BACKFILL} --force --yes"), "Pausing").await;

    assert_has(&shop.site.agreeing("resume --force", 0).await.stderr, &["had changed nothing"]);
    drain_and_move(&shop).await;
}

/// Tries both forms of `resume`, twice because the first `--force` abandons a backfill. No run may deliver anything
/// afterwards. Returns the last refusal.
async fn refusal_to_resume(shop: &Shop) -> String {
    let view = shop.view().await;
    let mut refusal = String::new();
    for resume in ["resume", "resume --force", "resume", "resume --force"] {
        refusal = shop.site.agreeing(resume, 5).await.stderr;
    }
    shop.site.tick().await;
    assert_eq!(shop.view().await, view);
    refusal
}

async fn finish_a_reset(stops_at: Rule) {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.site.failing_tick().await;
    stop_at(&shop, RESET, stops_at).await;

    let refusal = refusal_to_resume(&shop).await;
    let status = shop.site.agreeing("status", 0).await.stdout;
    assert!(status.contains("DISABLED") && !status.contains("wait until"), "{status}");
    shop.site.agreeing(RESET, 0).await;
    shop.site.tick().await;
    assert_eq!(shop.total().await, 345);
    assert_has(&refusal, &["may have deleted the checkpoints", "run that reset again"]);
}

#[tokio::test]
async fn half_finished_reset_stays_paused_until_it_is_repeated() {
    tokio::join!(
        Box::pin(finish_a_reset(second_deletion())),
        Box::pin(finish_a_reset(last_write()))
    );
}

/// A move fails only to end its pause. Its new stream has an unread order of 5, and is replaced too.
async fn continue_after_a_second_replacement(command: &str) {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.site.failing_tick().await;
    let gate = Gate::new();
    let proxy = &shop.site.world.dynamo_proxy;
    let last_write = proxy.rule(last_write().hold_reply(&gate));
    let deny_later_writes = async {
        last_write.hit(1).await;
        let denial = proxy.rule(Rule::on("UpdateItem").answer(Error::denied_dynamo("Write")));
        gate.open();
        denial
    };
    let (_, denial) = tokio::join!(shop.site.agreeing(RESET, 4), deny_later_writes);
    denial.remove();
    last_write.remove();
    shop.replace_stream();
    shop.order("newest", 1_000).await;

    assert_has(&shop.site.agreeing(command, 0).await.stderr, &["previous stream"]);
    shop.site.failing_tick().await;
    assert_eq!(shop.total().await, 345);
    shop.site.agreeing(RESET, 0).await;
    shop.site.tick().await;
    assert_eq!(shop.total().await, 1_345);
}

#[tokio::test]
async fn leftover_switch_id_does_not_skip_an_unread_stream() {
    tokio::join!(
        Box::pin(continue_after_a_second_replacement(RESET)),
        Box::pin(continue_after_a_second_replacement("resume --force"))
    );
}

/// The backfill takes the reset's pause over, which is then like one of an earlier release.
#[tokio::test]
async fn half_finished_reset_without_its_id_is_not_repeated_as_a_replay() {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.site.failing_tick().await;
    stop_at(&shop, RESET, last_write()).await;
    shop.site.interrupt_after(&format!("{BACKFILL} --force --yes"), "Pausing").await;

    refuse_until_a_backfill(&shop).await;
}

async fn refuse_until_a_backfill(shop: &Shop) {
    let refusal = refusal_to_resume(shop).await;
    let refusal_to_reset = shop.site.agreeing(RESET, 5).await.stderr;
    for text in [refusal, refusal_to_reset] {
        assert_has(&text, &["may have deleted the checkpoints", "backfill --apply"]);
    }

    shop.empty_view().await;
    shop.site.agreeing(BACKFILL, 0).await;
    shop.order("later", 1_000).await;
    shop.site.tick().await;
    assert_eq!(shop.total().await, 1_345);
}

/// Unlike a reset, a backfill moves on while the old stream has unread changes.
async fn finish_a_backfill(stops_at: Rule) {
    let shop = shop_with_handled_orders().await;
    replace_with_an_unread_order(&shop).await;
    shop.empty_view().await;
    stop_at(&shop, BACKFILL, stops_at).await;

    refuse_until_a_backfill(&shop).await;
}

#[tokio::test]
async fn half_finished_backfill_stays_paused_until_it_is_repeated() {
    tokio::join!(
        Box::pin(finish_a_backfill(second_deletion())),
        Box::pin(finish_a_backfill(last_write()))
    );
}
