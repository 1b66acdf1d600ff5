//! What a backfill says about its views, skipped deletions, failing items and permissions.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

async fn with_two_items(handler: impl Fn(Value) -> Reply + Send + Sync + 'static) -> Orders {
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.put(0, AttributeValue::Null(true)).await;
    orders.put(1, AttributeValue::S("poison".into())).await;
    orders
}

async fn fill_view(world: &World) {
    let put = world.dynamo.client().put_item().table_name("totals");
    put.item("name", AttributeValue::S("copy".into())).send().await.unwrap();
}

#[tokio::test]
async fn a_view_with_items_is_refused_before_any_change() {
    let Orders { world, tool, .. } = &with_two_items(|event| count_items(&event)).await;
    fill_view(world).await;
    for line in [APPLY, APPLY_INEXACT] {
        let [_, notes] = tool.run(line, 5).await;
        assert_has(&notes, ["totals has items", "leasehold pause --wait", "nothing was changed"]);
        assert_has(&notes, ["add --force"]);
    }
    // The option lifts that refusal, and answers no question.
    tool.fails(&format!("{APPLY} --force"), 5, "needs --yes").await;
    assert!(world.dynamo.rows(TABLE).await.is_empty());

    assert_has(&tool.ok(&format!("{APPLY_INEXACT} --force")).await, ["Delivered 2 items"]);
}

/// §risks-need-consent
#[tokio::test]
async fn a_script_may_rebuild_only_a_view_that_the_tool_sees_empty() {
    let orders = Orders::start(StreamViewType::NewAndOldImages, |event| count_items(&event)).await;
    let Orders { world, tool, .. } = &orders;
    orders.put(0, AttributeValue::Null(true)).await;
    catch_up(tool).await;
    orders.fill(vec![AttributeValue::Bool(true); 2]).await;

    let mut copying = tool.clone();
    copying.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    let elsewhere = copying.with("LEASEHOLD_NAMESPACE", "copy");
    elsewhere.ok("reset --to trim_horizon --apply").await;
    elsewhere.fails(APPLY, 5, "needs --yes").await;
    tool.fails(&format!("{APPLY} --yes"), 5, "totals has items").await;
    assert_eq!(orders.counted().await, "1");

    let delete = world.dynamo.client().delete_item().table_name("totals");
    delete.key("name", AttributeValue::S("items".into())).send().await.unwrap();
    tool.ok(APPLY).await;
    catch_up(tool).await;
    assert_eq!(orders.counted().await, "2");
}

#[tokio::test]
async fn a_dry_run_prints_its_plan_without_permission_to_invoke() {
    let Orders { tool, .. } = &with_two_items(|event| count_items(&event)).await;
    let denial = [("x-amzn-errortype", "AccessDeniedException")];
    let deny = async move || (axum::http::StatusCode::FORBIDDEN, denial, "{}");
    let lambda = serve(axum::Router::new().fallback(deny)).await;
    let without_invoke = tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", lambda);
    let [plan, notes] = without_invoke.run("backfill", 0).await;
    assert_has(&plan, ["Commits: totals", "Dry run"]);
    assert_has(&notes, ["warning: --apply would fail: lambda:InvokeFunction"]);
    assert!(plan.contains("--apply would FAIL") && !plan.contains("add --apply"), "{plan}");
}

#[tokio::test]
async fn time_and_disk_are_checked_before_the_advice_to_empty_a_view() {
    let Orders { world, tool, .. } = &with_two_items(|event| count_items(&event)).await;
    fill_view(world).await;
    let [_, no_disk] = tool.run(&format!("{APPLY} --spool /no/such/directory"), 2).await;
    assert_has(&no_disk, ["see --spool", "nothing was changed"]);

    let many_items = |reply: &mut Value| reply["Table"]["ItemCount"] = json!(1_000_000_000);
    world.dynamo_proxy.rule(Rule::on("DescribeTable").change_reply(many_items));
    let [_, no_time] = tool.run(APPLY, 5).await;
    assert_has(&no_time, ["the backfill would take", "nothing was changed"]);

    assert!(!(no_disk + &no_time).contains("empty it"));
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn the_plan_for_a_filled_copy_counts_a_deletion_within_the_margin() {
    let orders = with_two_items(|event| count_items(&event)).await;
    fill_view(&orders.world).await;
    orders.delete(0).await;
    let [_, notes] = orders.tool.run("backfill --force", 0).await;
    assert_has(&notes, ["SKIPS 3 unhandled records", "KEEPS deleted items"]);
}

#[tokio::test]
async fn a_move_past_the_plans_count_warns_of_deletions() {
    let Orders { tool, .. } = &with_two_items(|event| count_items(&event)).await;
    // After a run, the pause alone takes longer than the margin.
    catch_up(tool).await;
    let [_, notes] = tool.run(&format!("{APPLY_INEXACT} --force"), 0).await;
    assert_has(&notes, ["SKIPS any unhandled changes from its plan", "KEEPS deleted items"]);
}

#[tokio::test]
async fn an_item_is_named_the_first_time_that_it_fails_alone() {
    let has_failed_alone = AtomicBool::new(false);
    let handler = move |event: Value| {
        let is_alone = event["Records"].as_array().unwrap().len() == 1;
        let fails = event.to_string().contains("poison")
            && !has_failed_alone.fetch_or(is_alone, Ordering::Relaxed);
        if fails { Reply::function_error("ValueError", "a bad item") } else { count_items(&event) }
    };
    let Orders { tool, .. } = &with_two_items(handler).await;
    let [_, notes] = tool.run(APPLY_INEXACT, 0).await;
    assert_has(
        &notes,
        ["a batch failed", r#"the item {"id":{"N":"1"},"part":{"B":"AP8="}} failed"#],
    );
}

#[tokio::test]
async fn a_repeat_refuses_an_added_table_and_accepts_an_emptied_outbox_with_force() {
    let put = |table| json!({ "Put": { "TableName": table, "Item": { "name": { "S": "a" } } } });
    let writes = json!({ "TransactItems": [put("totals"), put("outbox")] });
    let Orders { world, tool, .. } = &with_two_items(refusing_second_item(writes.clone())).await;
    for table in ["outbox", "added"] {
        world.dynamo.create_table(table, "name", None).await;
    }
    let tool = tool.clone().with("LEASEHOLD_TRANSACTION_TABLES", "totals,outbox");
    // A worker would empty the outbox at any time. Here it waits, so that a slow machine gives the same result.
    assert_has(&tool.run(APPLY_INEXACT, 1).await[1], ["continues after 1 of 2"]);
    let delete = world.dynamo.client().delete_item().table_name("outbox");
    delete.key("name", AttributeValue::S("a".into())).send().await.unwrap();

    let repaired = Target::start(move |_| Reply::ok(writes.clone())).await;
    let tool = tool.with("AWS_ENDPOINT_URL_LAMBDA", repaired.url());
    let accepting = format!("{APPLY} --force");
    let with_added = tool.clone().with("LEASEHOLD_TRANSACTION_TABLES", "totals,outbox,added");
    with_added.fails(&accepting, 5, "changed from outbox,totals to added,outbox,totals").await;
    tool.fails(&format!("{APPLY} --yes"), 5, "as for an outbox, repeat this command with --force")
        .await;
    let [report, notes] = tool.run(&accepting, 0).await;
    assert_eq!(notes.matches("warning: the table outbox is empty").count(), 1, "{notes}");
    assert_has(&report, ["Delivered 2 items; the table outbox was emptied meanwhile."]);
}
