//! Denials against which a grant to the role would not help.

use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode};
use serde_json::json;

use super::*;

/// A tool whose every call gets this `reply` with the status 403, and the server's URL.
async fn denied_with(reply: String) -> (Tool, String) {
    let deny = move || std::future::ready((StatusCode::FORBIDDEN, reply.clone()));
    let url = serve(Router::new().fallback(deny)).await;
    let tool = Tool(Vec::new())
        .with("AWS_ENDPOINT_URL", &url)
        .with("AWS_REGION", "us-east-1")
        .with("AWS_ACCESS_KEY_ID", "id")
        .with("AWS_SECRET_ACCESS_KEY", "key")
        .with("LEASEHOLD_STREAMS", STREAM)
        .with("LEASEHOLD_TABLE", TABLE);
    (tool, url)
}

#[tokio::test]
async fn service_control_policy_gets_no_advice_to_grant() {
    for action in ["this", "kms:Decrypt"] {
        let message =
            format!("may not perform: {action} with an explicit deny in a service control policy");
        let reply = json!({"__type": "AccessDeniedException", "message": message});
        let (tool, _) = denied_with(reply.to_string()).await;
        let tool = tool
            .with("LEASEHOLD_TRANSACTION_TABLES", "counts")
            .with("LEASEHOLD_CONSUMER", "billing");
        let line = "check --stream orders,dynamodb:items --handler lambda:worker";
        let text = tool.run(line, 4).await.concat();
        assert!(text.contains("a service control policy denies it"), "{text}");
        assert!(text.contains("check its conditions, such as MFA"), "{text}");
        assert!(!text.contains("give the role") && !text.contains("to the policy"), "{text}");
    }
}

#[tokio::test]
async fn policy_that_overrules_a_grant_is_named_with_the_action() {
    for (reason, remedy) in [
        ("because no permissions boundary allows it", "the permissions boundary must allow"),
        ("because no resource-based policy allows it", "the resource-based policy must allow"),
        ("because no VPC endpoint policy allows it", "the VPC endpoint policy must allow"),
        (
            "with an explicit deny in an identity-based policy",
            "the identity-based policy denies it explicitly, so check that Deny statement's conditions, such as MFA \
             or a required VPC, or change it to allow",
        ),
    ] {
        let message = format!("User: ops is not authorized to perform: service:Action {reason}");
        let reply = json!({"__type": "AccessDeniedException", "message": message});
        let (tool, _) = denied_with(reply.to_string()).await;
        let tool = tool.with("LEASEHOLD_TRANSACTION_TABLES", "counts");
        for line in ["streams", "check --stream orders,dynamodb:items --handler lambda:worker"] {
            let text = tool.run(line, 4).await.concat();
            assert!(text.contains(&format!("{remedy} service:Action")), "{text}");
            assert!(!text.contains("give the role") && !text.contains("to the policy"), "{text}");
        }
    }
}

/// The URL of a Lambda service that cannot assume the role of any function.
pub(super) async fn lambda_with_unusable_role() -> String {
    let message = "The role defined for the function cannot be assumed by Lambda.";
    let reply = json!({"__type": "AccessDeniedException", "message": message});
    let (_, url) = denied_with(reply.to_string()).await;
    url
}

#[tokio::test]
async fn check_blames_the_handlers_unusable_role() {
    let world = world(1).await;
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_LAMBDA", lambda_with_unusable_role().await);
    let [report, error] = tool.run("check --handler lambda:worker", 4).await;
    assert!(report.contains("its own role") && !report.contains("to the policy"), "{report}");
    assert!(error.contains("its own role") && !error.contains("not permitted"), "{error}");
}

#[tokio::test]
async fn service_control_policy_is_blamed_for_the_stream_role() {
    let reply = "<ErrorResponse><Error><Code>AccessDenied</Code><Message>no service control policy allows it\
                 </Message></Error></ErrorResponse>";
    let (tool, _) = denied_with(reply.to_owned()).await;
    let tool = tool.with("LEASEHOLD_STREAM_ROLE_ARN", "arn:aws:iam::210987654321:role/reader");
    tool.fails("status", 4, "ROLE_ARN): a service control policy denies it").await;
}

#[tokio::test]
async fn proxys_page_names_the_proxy_without_its_password() {
    let (tool, url) = denied_with("<html>".to_owned()).await;
    let address = url.trim_start_matches("http://");
    let tool = tool.with("HTTP_PROXY", format!("http://user:secret@{address}"));
    for line in ["status", "--function reader status", "streams"] {
        let [_, error] = tool.run(line, 4).await;
        assert!(
            error.contains(&format!("the proxy {address}: add 127.0.0.1 to NO_PROXY")),
            "{error}"
        );
        assert!(error.contains("check the proxy") && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn wrong_bucket_owner_is_named_with_its_setting() {
    const OWNER: &str = "111122223333";
    let world = world(1).await;
    // S3's reply does not say that the owner is the cause.
    let bucket = Router::new().fallback(async |method: Method, headers: HeaderMap| {
        if headers["x-amz-expected-bucket-owner"] != OWNER {
            (
                StatusCode::FORBIDDEN,
                "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>",
            )
        } else if method == Method::GET {
            (StatusCode::OK, "<ListBucketResult></ListBucketResult>")
        } else {
            (StatusCode::NOT_FOUND, "<Error><Code>NoSuchUpload</Code></Error>")
        }
    });
    let tool = Tool::of(&world)
        .with("AWS_ENDPOINT_URL_S3", serve(bucket).await)
        .with("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::failed");
    let refusal = tool.run("redrive", 2).await.concat();
    assert!(refusal.contains("help: add --bucket-owner ACCOUNT"), "{refusal}");
    tool.ok(&format!("redrive --bucket-owner {OWNER}")).await;

    let tool = tool.with("LEASEHOLD_ON_FAILURE_BUCKET_OWNER", "999999999999");
    let corrected = tool.clone().with("LEASEHOLD_ON_FAILURE_BUCKET_OWNER", OWNER);
    for line in ["check", "redrive"] {
        let text = tool.run(line, 4).await.concat();
        assert!(
            text.contains("not in the account 999999999999, correct OnFailureBucketOwner"),
            "{text}"
        );
        corrected.ok(line).await;
        tool.ok(&format!("{line} --bucket-owner {OWNER}")).await;
    }
}
