//! Bad input, missing permissions, and where the settings come from.

use aws_sdk_dynamodb::types::AttributeValue;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::{get, post};
use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{Error, Rule};
use serde_json::json;

use super::*;
use crate::moto_destinations::{missing_queue, queue, topic};

#[tokio::test]
async fn bad_input_gives_a_one_line_error_and_changes_nothing() {
    let world = world(2).await;
    world.dynamo.create_table("users", "id", None).await;
    let tool = Tool::of(&world);
    for (line, code, part) in [
        ("pause --stream typo", 3, "stream typo does not exist"),
        ("pause --stream orders,typo", 3, "check --stream"),
        ("pause --table typo", 3, "table typo does not exist"),
        ("pause --table users", 3, "not a lease table"),
        ("pause --namespace a:b", 2, "a:b"),
        ("puase", 2, "pause"),
        ("reset --apply", 2, "--to"),
        ("reset --to yesterday --apply", 2, "RFC 3339"),
        ("reset --to 2999-01-01T00:00:00Z --apply", 2, "ahead"),
        ("reset --shard 0 --after 12x --apply", 2, "sequence number"),
        ("reset --shard 0 --shard 1 --after 12 --apply", 2, "one shard"),
        ("reset --shard 0,1 --after 12 --apply", 2, "one shard"),
        ("reset --shard 0 --after 12.x --apply", 2, "after the dot"),
        ("reset --to 2026-12-01 --apply", 2, "write 2026-12-01T00:00:00Z"),
        ("reset --restore /no/such/file --apply", 3, "/no/such/file"),
        ("redrive --from typo", 2, "no such file"),
        ("reset --shard 0 --after 12 --apply", 3, "no record 12"),
        ("reset --shard 9 --to latest --apply", 3, "no shard"),
        ("reset --stream a,b --to latest --apply", 2, "one of a, b"),
        ("import --from typo --apply", 3, "table typo was not found"),
        ("import --from users --apply", 3, "no KCL leases"),
        ("redrive --from arn:aws:s3:::failed --handler count --apply", 2, "keeps the records"),
    ] {
        tool.fails(line, code, part).await;
    }
    Tool(Vec::new()).fails("status", 2, "no stream is given").await;
    Tool(Vec::new()).fails("status orders-reader", 2, "--function orders-reader").await;
    world.dynamo_proxy.rule(Rule::on("UpdateItem").answer(Error::denied_dynamo("UpdateItem")));
    tool.fails("reset --to trim_horizon --apply", 4, "dynamodb:UpdateItem").await;
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

/// A Lambda API with a configured function `reader`, and a function `target` that only the key
/// `OPS` may invoke, as a dry run.
async fn lambda() -> String {
    let variables = json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, "LEASEHOLD_NAMESPACE": "blue", "LEASEHOLD_HANDLER": "jsonl:-", "LEASEHOLD_NEW": "1"});
    let configuration = json!({"Environment": {"Variables": variables}}).to_string();
    let invoke = async |headers: HeaderMap| {
        assert_eq!(headers["x-amz-invocation-type"], "DryRun");
        let signature = headers["authorization"].to_str().unwrap();
        match signature.contains("Credential=OPS/") {
            true => Ok(StatusCode::NO_CONTENT),
            false => {
                Err((StatusCode::FORBIDDEN, [("x-amzn-errortype", "AccessDeniedException")], "{}"))
            }
        }
    };
    let routes = axum::Router::new()
        .route("/2015-03-31/functions/reader/configuration", get(configuration))
        .route("/2015-03-31/functions/target/invocations", post(invoke))
        .route("/2015-03-31/functions", get("{}"))
        .route("/2015-03-31/event-source-mappings", get("{}"));
    serve(routes).await
}

/// S3's reply to a part of a nonexistent upload. moto returns an internal error there.
pub(super) async fn s3() -> String {
    let part = async |uri: Uri| {
        assert!(uri.query().unwrap().contains("uploadId="), "an object would be stored");
        (StatusCode::NOT_FOUND, "<Error><Code>NoSuchUpload</Code></Error>")
    };
    serve(axum::Router::new().fallback(part)).await
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn options_win_over_the_environment() {
    let world = world(1).await;
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, "[ops]\naws_access_key_id = OPS\naws_secret_access_key = secret\n")
        .unwrap();
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_LAMBDA", lambda().await);
    let tool = tool.with("AWS_SHARED_CREDENTIALS_FILE", keys.path().display());
    assert!(tool.ok("--function reader status").await.starts_with("blue/orders"));
    assert!(tool.ok("--function reader status --namespace red").await.starts_with("red/orders"));
    let line = "--function reader redrive --from arn:aws:s3:::failed --apply";
    tool.clone()
        .with("AWS_ENDPOINT_URL_S3", Moto::shared().url())
        .fails(line, 2, "not on this machine")
        .await;
    tool.fails("check --handler lambda:target", 4, "lambda:InvokeFunction").await;
    tool.ok("check --handler lambda:target --profile ops").await;
    tool.fails("status --profile typo", 4, "the profile typo does not exist").await;

    let elsewhere = World::start().await;
    let line = format!("status --region eu-north-1 --endpoint-url {}", elsewhere.kinesis.url());
    tool.fails(&line, 3, "does not exist in eu-north-1").await;
}

/// Its variables name a stream and a table in its own account, and the caller's account may have
/// others of the same names.
#[tokio::test]
async fn a_function_of_another_account_is_refused() {
    const OWN: &str = "arn:aws:lambda:us-east-1:123456789012:function:reader";
    let world = world(1).await;
    let configuration = async |Path(name): Path<String>| {
        let arn = name.strip_prefix("reader").map_or(name.clone(), |alias| format!("{OWN}{alias}"));
        let namespace = if arn.ends_with(":live") { "live" } else { "latest" };
        let variables = json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, "LEASEHOLD_NAMESPACE": namespace});
        json!({"FunctionArn": arn, "Environment": {"Variables": variables}}).to_string()
    };
    let routes =
        axum::Router::new().route("/2015-03-31/functions/{name}/configuration", get(configuration));
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_LAMBDA", serve(routes).await);
    for other in [
        "arn:aws:lambda:us-east-1:210987654321:function:reader",
        "210987654321:function:reader",
        "arn:aws:lambda:eu-west-1:123456789012:function:reader --region us-east-1",
    ] {
        tool.fails(&format!("pause --function {other}"), 2, "--profile").await;
    }
    assert!(world.dynamo.rows(TABLE).await.is_empty());
    assert!(tool.ok(&format!("status --function {OWN}:live")).await.starts_with("live/orders"));
    tool.ok("status --function 123456789012:function:reader").await;
}

/// §check-changes-nothing
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn check_tries_every_call_and_names_all_denials() {
    let world = world(1).await;
    let calls = || {
        let proxies = [&world.kinesis_proxy, &world.dynamo_proxy];
        let calls: Vec<_> = proxies.iter().flat_map(|proxy| proxy.counts().into_keys()).collect();
        proxies.iter().for_each(|proxy| proxy.reset_counts());
        calls
    };
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL", Moto::shared().url());
    let (tool, queue) = (tool.with("AWS_ENDPOINT_URL_S3", s3().await), queue("checked").await);
    for arn in [queue.arn.clone(), topic("checked", &queue).await, "arn:aws:s3:::checked".into()] {
        assert!(
            tool.ok(&format!("check --on-failure {arn} --bucket-owner {ACCOUNT}"))
                .await
                .contains("likely")
        );
    }
    tool.fails(&format!("check --on-failure {}", missing_queue()), 3, "not found").await;
    assert!(queue.bodies().await.is_empty());
    assert!(world.dynamo.rows(TABLE).await.is_empty());
    let checked = calls();
    handled(&world).await;
    // A first run also searches the other lease tables. It reads on if that is denied, so `check` does not try it.
    let (search, needed): (Vec<_>, Vec<_>) = calls().into_iter().partition(|it| it == "ListTables");
    assert_eq!((search.len(), needed), (1, checked));

    let before = world.dynamo.rows(TABLE).await;
    world.kinesis_proxy.rule(Rule::on("ListShards").answer(Error::denied_kinesis("ListShards")));
    world.dynamo_proxy.rule(Rule::on("GetItem").answer(Error::denied_dynamo("GetItem")));
    let missing = ": kinesis:ListShards on stream orders, dynamodb:GetItem on table leases\n";
    tool.fails("check", 4, missing).await;
    assert_eq!(world.dynamo.rows(TABLE).await, before);
}

#[tokio::test]
async fn completions_and_man_pages_need_no_settings() {
    let (tool, pages) = (Tool(Vec::new()), tempfile::tempdir().unwrap());
    assert!(tool.ok("completions zsh").await.contains("--overwrite"));
    assert!(tool.ok("man").await.contains(".TH leasehold 1"));
    tool.ok(&format!("man {}", pages.path().display())).await;
    let reset = std::fs::read_to_string(pages.path().join("leasehold-reset.1")).unwrap();
    assert!(reset.contains("only discard its open tumbling window"), "{reset}");
}

/// The template's role may write only below `leasehold/NAMESPACE/`.
#[tokio::test]
async fn check_tries_the_bucket_prefix_that_the_function_uses() {
    let part = async |uri: Uri| match uri.path().contains("/leasehold/blue/orders/") {
        true => (StatusCode::NOT_FOUND, "<Error><Code>NoSuchUpload</Code></Error>"),
        false => (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>"),
    };
    let (world, s3) = (world(1).await, serve(axum::Router::new().fallback(part)).await);
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_S3", s3).with(BUCKET_OWNER, ACCOUNT);
    tool.ok("check --on-failure arn:aws:s3:::failed --namespace blue").await;
    tool.fails("check --on-failure arn:aws:s3:::failed --namespace red", 4, "s3:PutObject").await;
}

#[tokio::test]
async fn a_partition_key_does_not_control_the_terminal() {
    let (world, key) = (world(1).await, "\x1b[2J\u{9b}2J\u{202e}");
    let row = world.dynamo.client().put_item().table_name(TABLE);
    let row = row.item("lease_key", AttributeValue::S(format!("{STREAM}:{SHARD}")));
    row.item("parked", AttributeValue::Ss(vec![key.to_owned()])).send().await.unwrap();
    let tool = Tool::of(&world);
    let (json, table) = (tool.ok("status --json").await, tool.ok("parked").await);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["shards"][0]["parked"][0], key);
    for text in [json, table] {
        assert!(text.contains("2J") && !text.contains(['\x1b', '\u{9b}', '\u{202e}']), "{text:?}");
    }
}

#[tokio::test]
async fn what_people_type_is_accepted_or_gets_a_pointer() {
    let world = world(1).await;
    let mut tool = Tool::of(&world);
    tool.0.retain(|(name, _)| name != "LEASEHOLD_STREAMS");
    assert!(tool.ok("status orders").await.contains("1 shard"));
    tool.ok("check orders --on-failure discard").await;
    tool.fails(r#"put orders {"id":1}"#, 2, "in --data").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"[{"id": 1}, {"id": 2}]"#).unwrap();
    let put = format!("put orders {}", file.path().display());
    tool.fails(&put, 2, "--format json").await;
    assert!(tool.ok(&format!("{put} --format json")).await.contains("Put 2 records"));
    let refused = tool.with("AWS_ENDPOINT_URL_KINESIS", "http://127.0.0.1:1");
    refused.fails("streams", 1, "at 127.0.0.1:1").await;
}

#[tokio::test]
async fn every_help_fits_the_terminal() {
    for width in [80, 120] {
        let tool = Tool(Vec::new()).with("COLUMNS", width);
        let top = tool.ok("--help").await;
        let listed = top.lines().take_while(|line| *line != "Options:");
        let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
        assert!(names.contains(&"redrive"), "{top}");
        for name in names.into_iter().chain([""]) {
            for flag in ["-h", "--help"] {
                let help = tool.ok(&format!("{name} {flag}")).await;
                assert!(help.lines().all(|line| line.chars().count() <= width), "{help}");
            }
        }
    }
}

#[tokio::test]
async fn import_reads_a_table_in_the_region_of_its_arn() {
    const KCL: &str = "arn:aws:dynamodb:eu-west-1:123456789012:table/kcl";
    let dynamodb = async |headers: HeaderMap, body: String| {
        let is_abroad = headers["authorization"].to_str().unwrap().contains("/eu-west-1/");
        let lease = json!({
            "leaseKey": { "S": SHARD }, "checkpoint": { "S": "TRIM_HORIZON" }, "leaseCounter": { "N": "1" },
        });
        let (status, reply) = match (body.contains(KCL), is_abroad) {
            (true, true) => (StatusCode::OK, json!({ "Items": [lease] })),
            (false, false) => (StatusCode::OK, json!({ "Responses": { TABLE: [] }, "Items": [] })),
            _ => (StatusCode::BAD_REQUEST, json!({ "__type": "ResourceNotFoundException" })),
        };
        (status, reply.to_string())
    };
    let world = world(1).await;
    let url = serve(axum::Router::new().fallback(dynamodb)).await;
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_DYNAMODB", url);
    let plan = tool.ok(&format!("import --from {KCL}")).await;
    assert!(plan.contains("add --apply to move 1 shard"), "{plan}");
}
