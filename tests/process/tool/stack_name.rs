//! `--function` with a stack's name.

use axum::extract::Path;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;

use super::*;

/// Each function's name, which is also its namespace, and the stack whose log group it has.
const FUNCTIONS: [(&str, &str); 6] = [
    ("reader-2-Function-a1", "reader-2"),
    ("named", "elsewhere"),
    ("twins-Function-b1", "twins"),
    ("named-Function-c1", "named"),
    ("twins-Function-b2", "twins"),
    ("reader-Function-d1", "reader"),
];

fn described((name, stack): (&str, &str)) -> Value {
    let variables =
        json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, "LEASEHOLD_NAMESPACE": name});
    json!({
        "FunctionName": name,
        "FunctionArn": format!("arn:aws:lambda:us-east-1:123456789012:function:{name}"),
        "LoggingConfig": {"LogGroup": format!("/aws/lambda/{stack}")},
        "Environment": {"Variables": variables},
    })
}

fn error(status: StatusCode, kind: &str) -> Response {
    (status, [("x-amzn-errortype", kind)], "{}").into_response()
}

async fn configuration(Path(name): Path<String>) -> Response {
    match FUNCTIONS.into_iter().find(|function| function.0 == name) {
        Some(function) => Json(described(function)).into_response(),
        None if name == "reader-2" => error(StatusCode::FORBIDDEN, "AccessDeniedException"),
        None => error(StatusCode::NOT_FOUND, "ResourceNotFoundException"),
    }
}

/// Lists the functions in two pages.
async fn listing(uri: Uri) -> Json<Value> {
    let functions = FUNCTIONS.map(described);
    Json(match uri.query().is_some_and(|query| query.contains("Marker=next")) {
        false => json!({"Functions": functions[..3], "NextMarker": "next"}),
        true => json!({"Functions": functions[3..]}),
    })
}

async fn tool(world: &World, others: Router) -> Tool {
    let routes = others.route("/2015-03-31/functions/{name}/configuration", get(configuration));
    Tool::of(world).with("AWS_ENDPOINT_URL_LAMBDA", serve(routes).await)
}

#[tokio::test]
async fn stack_name_finds_the_function_by_its_log_group() {
    let world = world(1).await;
    let tool = tool(&world, Router::new().fallback(listing)).await;

    let [out, note] = tool.run("--function reader status", 0).await;
    assert!(out.starts_with("reader-Function-d1/orders"), "{out}");
    assert_eq!(note, "");
    let [json, plan] = tool.run("--function reader reset --to trim_horizon --json", 0).await;
    assert!(plan.starts_with("Function: reader-Function-d1\n"), "{plan}");
    serde_json::from_str::<Value>(&json).expect("the name is not on standard output");

    assert!(tool.ok("--function named status").await.starts_with("named/orders"));
    assert_eq!(tool.run("--function named resume", 0).await[1], "");

    assert!(tool.ok("--function reader-2 status").await.starts_with("reader-2-Function-a1/"));

    tool.fails("--function twins pause", 2, "one of twins-Function-b1, twins-Function-b2").await;
    tool.fails("--function read status", 3, "logs to /aws/lambda/read either").await;
    tool.fails("--function reader:live status", 3, "reader:live was not found").await;
}

#[tokio::test]
async fn denied_listing_is_still_not_found_and_names_the_permission() {
    let world = world(1).await;
    let deny = async || error(StatusCode::FORBIDDEN, "AccessDeniedException");
    let tool = tool(&world, Router::new().fallback(deny)).await;
    tool.fails("--function reader status", 3, "lambda:ListFunctions on this account is not").await;
    tool.fails("--function reader-2 status", 4, "lambda:GetFunctionConfiguration on").await;
    tool.ok("--function named status").await;
}

#[tokio::test]
async fn throttled_search_fails_without_blaming_the_name() {
    let world = world(1).await;
    let throttle = async || error(StatusCode::TOO_MANY_REQUESTS, "TooManyRequestsException");
    let tool = tool(&world, Router::new().fallback(throttle)).await;
    let search = async |stack: &str| {
        let [_, error] = tool.run(&format!("--function {stack} status --exit-code"), 1).await;
        assert!(error.contains(&format!("the function of a stack {stack} failed")), "{error}");
        assert!(error.contains("give --function the function's name"), "{error}");
        assert!(!error.contains("not found") && !error.contains("not allowed"), "{error}");
    };
    // No function has the first name, and the call for the second is denied.
    tokio::join!(search("reader"), search("reader-2"));
    tool.ok("--function reader-Function-d1 status").await;
}

/// The error for the stack `shop`, in a region with these functions.
async fn error_among(world: &World, functions: Vec<Value>) -> String {
    let listing = async move || Json(json!({ "Functions": functions }));
    let tool = tool(world, Router::new().fallback(listing)).await;
    let [out, error] = tool.run("--function shop check", 3).await;
    let is_detail = |line: &str| line.starts_with("  note: ") || line.starts_with("  help: ");
    assert!(out.is_empty() && error.lines().skip(1).all(is_detail), "{out}{error}");
    error
}

#[tokio::test]
async fn parent_stack_gets_a_list_of_readers() {
    let world = world(1).await;
    let mut functions = vec![json!({ "FunctionName": "shop-Handler" })];
    assert!(error_among(&world, functions.clone()).await.ends_with("/aws/lambda/shop either\n"));

    functions.push(described(("reader-Function-d1", "shop-Reader-X1")));
    let nested =
        "--function: reader-Function-d1 (reads orders, logs to /aws/lambda/shop-Reader-X1)";
    let error = error_among(&world, functions.clone()).await;
    assert!(error.trim_end().ends_with(nested), "{error}");
    tool(&world, Router::new()).await.ok("--function reader-Function-d1 check").await;

    let mut others = Vec::from_iter((0..11).map(|it| described((&format!("other-{it}"), "other"))));
    others[0]["Environment"]["Variables"]["LEASEHOLD_STREAMS"] = json!("a,\nb\u{1b}[2J");
    let error = error_among(&world, [others, functions].concat()).await;
    assert!(error.contains(nested) && error.ends_with(", and 2 more\n"), "{error}");
    assert!(error.matches("(reads ").count() == 10 && !error.contains('\u{1b}'), "{error}");
}

#[tokio::test]
async fn denied_function_gets_no_list_of_readers() {
    let world = world(1).await;
    let listing = async || Json(json!({ "Functions": [described(("reader-2", "shop"))] }));
    let tool = tool(&world, Router::new().fallback(listing)).await;
    let [_, error] = tool.run("--function reader-2 status", 4).await;
    assert!(error.contains("GetFunctionConfiguration") && !error.contains("(reads "), "{error}");
}
