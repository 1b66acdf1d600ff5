//! What a backfill's plan says, and what it refuses.

use super::*;
use crate::tool::denials::lambda_with_unusable_role;

async fn with_one_item() -> Orders {
    let orders = Orders::start(StreamViewType::NewAndOldImages, |event| count_items(&event)).await;
    orders.put(0, AttributeValue::Null(true)).await;
    orders
}

#[tokio::test]
async fn a_backfill_that_cannot_work_is_refused_before_any_change() {
    let Orders { world, tool, .. } =
        &Orders::start(StreamViewType::NewAndOldImages, |_| Reply::raw("")).await;
    for (name, value, code, part) in [
        ("LEASEHOLD_STREAMS", "orders", 2, "is a Kinesis stream"),
        ("LEASEHOLD_HANDLER", "count", 2, "needs the reader's handler"),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "10", 5, "tumbling windows"),
        (
            "LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS",
            "120",
            5,
            "over half of LEASEHOLD_MAXIMUM_RECORD_AGE",
        ),
        ("LEASEHOLD_FILTER", "{", 2, "LEASEHOLD_FILTER cannot be used"),
        ("TMPDIR", "/no/such/directory", 2, "see --spool"),
    ] {
        tool.clone().with(name, value).fails("backfill --apply", code, part).await;
    }
    assert!(world.dynamo.rows(TABLE).await.is_empty());
    let keys_only = Orders::start(StreamViewType::KeysOnly, |_| Reply::raw("")).await;
    keys_only.tool.fails("backfill --apply", 5, "view type is KEYS_ONLY").await;
}

#[tokio::test]
async fn a_missing_permission_shows_before_the_pause() {
    let Orders { world, tool, .. } = &with_one_item().await;
    let denial = [("x-amzn-errortype", "AccessDeniedException")];
    let deny = async move || (axum::http::StatusCode::FORBIDDEN, denial, "{}");
    let lambda = serve(axum::Router::new().fallback(deny)).await;
    let without_invoke = tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", lambda);
    without_invoke.fails(APPLY, 4, "lambda:InvokeFunction").await;

    let deny =
        |action| world.dynamo_proxy.rule(Rule::on(action).answer(Error::denied_dynamo(action)));
    deny("GetRecords");
    let proxied = tool.clone().with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", world.dynamo_proxy.url());
    proxied.fails(APPLY, 4, "GetRecords").await;
    deny("TransactWriteItems");
    assert_has(&tool.run("backfill", 0).await[1], ["no trial write to table totals"]);
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn an_unusable_role_shows_before_the_pause() {
    let Orders { world, tool, .. } = &with_one_item().await;
    let tool = tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", lambda_with_unusable_role().await);

    let dry_run = tool.run("backfill", 0).await.concat();
    assert_has(&dry_run, ["its own role", "do not empty a view"]);
    tool.fails(APPLY, 4, "its own role").await;
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn the_plan_respects_an_on_demand_maximum_and_admits_an_unknown_size() {
    let Orders { world, tool, .. } = &with_one_item().await;
    world.dynamo_proxy.rule(Rule::on("DescribeTable").change_reply(|reply| {
        reply["Table"]["OnDemandThroughput"] = json!({ "MaxReadRequestUnits": 100 });
        reply["Table"]["ItemCount"] = json!(0);
        reply["Table"]["TableSizeBytes"] = json!(0);
    }));
    let plan = tool.ok("backfill").await;
    assert_has(&plan, ["at most 25 a second", "unknown size"]);
    assert!(!plan.contains("about"), "{plan}");
}

#[tokio::test]
async fn the_plan_of_a_tiny_table_has_one_read_unit() {
    let Orders { world, tool, .. } = &with_one_item().await;
    world.dynamo_proxy.rule(Rule::on("DescribeTable").change_reply(|reply| {
        reply["Table"]["ItemCount"] = json!(1);
        reply["Table"]["TableSizeBytes"] = json!(400);
    }));
    assert_has(&tool.ok("backfill").await, [" 1 read unit, at most"]);
}

#[tokio::test]
async fn an_empty_page_with_a_last_key_does_not_make_a_view_empty() {
    let Orders { world, tool, .. } = &with_one_item().await;
    for name in ["a", "b"] {
        let put = world.dynamo.client().put_item().table_name("totals");
        put.item("name", AttributeValue::S(name.into())).send().await.unwrap();
    }
    let is_first =
        |body: &Value| body["TableName"] == "totals" && body["ExclusiveStartKey"].is_null();
    let first_pages = Rule::on("Scan").matching(is_first);
    world.dynamo_proxy.rule(first_pages.change_reply(|reply| reply["Items"] = json!([])));
    assert_has(&tool.run(APPLY, 5).await[1], ["leasehold: the table totals has items"]);
}

#[tokio::test]
async fn a_rebuild_warns_of_what_it_cannot_check_and_of_the_changes_that_it_skips() {
    let orders = Orders::start(StreamViewType::NewAndOldImages, |_| Reply::ok(Value::Null)).await;
    let mut copying = orders.tool.clone();
    copying.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    let in_source = (copying.clone().with("LEASEHOLD_TRANSACTION_TABLES", "orders"))
        .with("LEASEHOLD_FILTER", r#"{"dynamodb.Keys.id.N":[{"anything-but":"-1"}]}"#);
    for id in 0..3 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    for tool in [&copying, &in_source] {
        assert!(!tool.run("backfill", 0).await[1].contains("warning"));
    }
    catch_up(&copying).await;
    let [_, notes] = in_source.run("backfill", 0).await;
    assert_has(&notes, ["runs have delivered", "a view in the source table cannot be checked"]);

    for id in 0..3 {
        orders.delete(id).await;
    }
    tokio::time::sleep(secs(3)).await;
    let [_, notes] = copying.run("backfill --margin 1", 0).await;
    assert_has(&notes, ["SKIPS 3 unhandled records", "COVERS any given-up", "KEEPS deleted items"]);

    copying.ok("reset --to trim_horizon --apply").await;
    assert_has(&in_source.run("backfill", 0).await[1], ["a view in the source table cannot"]);
}

#[tokio::test]
async fn dry_run_with_a_doubtful_filter_does_not_advise_apply() {
    let orders = Orders::start(StreamViewType::NewImage, |event| count_items(&event)).await;
    orders.fill([AttributeValue::Null(true)]).await;
    let filtering = |filter| orders.tool.clone().with("LEASEHOLD_FILTER", filter);
    let sound = filtering(r#"{"dynamodb":{"Keys":{"id":{"N":[{"prefix":"0"}]}}}}"#);
    assert_has(&sound.run("backfill", 0).await.concat(), ["add --apply"]);

    let without_type = filtering(r#"{"dynamodb":{"Keys":{"id":[{"prefix":"o-"}]}}}"#);
    let of_old_image = filtering(r#"{"dynamodb":{"OldImage":{"id":{"N":["0"]}}}}"#);
    for tool in [&without_type, &of_old_image] {
        for line in ["check", "backfill", APPLY] {
            assert_has(&tool.run(line, 2).await[1], ["can never match"]);
        }
    }

    let doubtful = filtering(r#"{"dynamodb":{"Keys":{"id":[{"exists":false}]}}}"#);
    let [_, warnings] = doubtful.run("check", 0).await;
    let of_check = warnings.lines().find(|line| line.contains("a filter pattern")).unwrap();
    let dry_run = doubtful.run("backfill", 0).await.concat();
    assert_has(&dry_run, [of_check, "do not empty a view"]);
    assert!(!dry_run.contains("add --apply"), "{dry_run}");

    let of_others = filtering(r#"{"dynamodb":{"Keys":{"id":{"N":["7"]}}}}"#);
    assert_has(
        &of_others.ok(APPLY_INEXACT).await,
        ["the filter excluded 1. The next run delivers"],
    );
}

#[tokio::test]
async fn advice_to_empty_a_view_comes_with_the_filters_warning() {
    let Orders { world, tool, .. } = &with_one_item().await;
    let put = world.dynamo.client().put_item().table_name("totals");
    put.item("name", AttributeValue::S("items".into())).send().await.unwrap();
    let tool = tool.clone().with("LEASEHOLD_FILTER", r#"{"dynamodb.Keys.id":[{"exists":false}]}"#);
    assert_has(&tool.run(APPLY, 5).await[1], ["warning: a filter pattern", "totals has items"]);
}
