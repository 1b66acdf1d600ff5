//! The tool with profiles that ask for an MFA code, against a mock that is both STS and Kinesis.
#![cfg(feature = "cli")]

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use leasehold_testkit::{child, wait};

const PROFILES: &str = "\
[profile keys]
aws_access_key_id = AKIAUSER
aws_secret_access_key = secret
role_arn = arn:aws:iam::123456789012:role/plain
source_profile = keys
[profile admin]
role_arn = arn:aws:iam::123456789012:role/admin
source_profile = keys
mfa_serial = arn:aws:iam::123456789012:mfa/phone
[profile chained]
role_arn = arn:aws:iam::123456789012:role/chained
source_profile = admin
";

const DENIED: &str = "<ErrorResponse><Error><Code>AccessDenied</Code><Message>not authorized</Message></Error></ErrorResponse>";

/// Kinesis has no streams, and STS denies every role.
async fn answer(headers: HeaderMap) -> (StatusCode, &'static str) {
    match headers.contains_key("x-amz-target") {
        true => (StatusCode::OK, r#"{"StreamNames":[],"HasMoreStreams":false}"#),
        false => (StatusCode::FORBIDDEN, DENIED),
    }
}

/// The standard error of `leasehold streams`, which must end with `code`.
async fn streams(options: &[&str], variables: &[(&str, &str)], code: i32) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/", post(answer))).into_future());
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    std::fs::write(home.path().join(".aws/config"), PROFILES).unwrap();

    let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
    command.env("HOME", home.path()).env("AWS_ENDPOINT_URL", &url).env("AWS_REGION", "eu-west-1");
    command.envs(variables.iter().copied()).arg("streams").args(options);
    let output = wait::output(command).await;
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{error}");
    error
}

#[tokio::test]
async fn a_profile_with_mfa_is_told_to_export_its_credentials() {
    for name in ["admin", "chained"] {
        let by_option = streams(&["--profile", name], &[], 4).await;
        assert!(by_option.contains("--region eu-west-1 and without --profile"), "{by_option}");
        let by_variable = streams(&[], &[("AWS_PROFILE", name)], 4).await;
        let export = format!("aws configure export-credentials --profile {name} --format env");
        for error in [by_option, by_variable] {
            assert!(error.contains("the profile admin has mfa_serial"), "{error}");
            assert!(error.contains(&export) && error.contains("AccessDenied"), "{error}");
        }
    }
}

#[tokio::test]
async fn exported_credentials_take_the_place_of_the_profile() {
    let exported = [
        ("AWS_PROFILE", "admin"),
        ("AWS_ACCESS_KEY_ID", "ASIAROLE"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    streams(&[], &exported, 0).await;
}

#[tokio::test]
async fn only_a_missing_profile_is_said_not_to_exist() {
    for (name, part) in [("keys", "keys provides no credentials"), ("typo", "typo does not exist")]
    {
        let error = streams(&["--profile", name], &[], 4).await;
        assert!(error.contains(part), "{error}");
    }
}
