//! The operator's own credentials: slow, missing or rejected.

use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use axum::Router;
use leasehold_testkit::proxy::{Error, Rule};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Child;

use super::*;

/// The process of `vault` reads a code from the tool's standard input, and fails if there is none.
const PROFILES: &str = r#"
[profile vault]
credential_process = read code && echo '{"Version":1,"AccessKeyId":"AKIA","SecretAccessKey":"secret"}'
[profile admin]
role_arn = arn:aws:iam::123456789012:role/admin
source_profile = vault
[profile exported]
credential_process = echo UnauthorizedException for the profile work >&2 && false
"#;

/// A tool without access keys, and the file with its profiles.
fn with_profiles(world: &World) -> (Tool, NamedTempFile) {
    let config = NamedTempFile::new().unwrap();
    std::fs::write(&config, PROFILES).unwrap();
    let tool = Tool::of(world)
        .with("AWS_ACCESS_KEY_ID", "")
        .with("AWS_SECRET_ACCESS_KEY", "")
        .with("AWS_CONFIG_FILE", config.path().display());
    (tool, config)
}

/// Starts a command, and returns once it has said what it waits for.
async fn waiting_for_a_code(tool: &Tool, line: &str) -> Child {
    let mut command = tokio::process::Command::from(tool.command(line));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(process.stderr.as_mut().unwrap()).lines();
    let note = within("the note", lines.next_line()).await.unwrap().unwrap();
    assert!(note.contains("up to 120 s for the credential_process of the profile vault"), "{note}");
    process
}

#[tokio::test]
async fn credential_process_gets_time_for_one_code() {
    let world = world(1).await;
    let (tool, _config) = with_profiles(&world);
    put(&world, 1).await;
    let bucket = serve(Router::new().fallback(async |_object: String| ())).await;
    let tool = tool.with("AWS_ENDPOINT_URL_S3", bucket).with(BUCKET_OWNER, ACCOUNT);
    let give_up = "run --since trim_horizon --no-follow --retries 0 --on-failure arn:aws:s3:::failed -- false";
    let answer = async |tool: Tool, line| {
        let mut process = waiting_for_a_code(&tool, line).await;
        process.stdin.take().unwrap().write_all(b"123456\n").await.unwrap();
        let output = within("its end", process.wait_with_output()).await.unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    tokio::join!(
        answer(tool.clone(), "--profile vault --namespace other clean"),
        answer(tool.clone().with("AWS_PROFILE", "vault"), give_up)
    );
}

#[tokio::test]
async fn ctrl_c_ends_the_wait_for_a_source_profiles_process() {
    let world = world(1).await;
    let (tool, _config) = with_profiles(&world);
    let mut process = waiting_for_a_code(&tool, "--profile admin status").await;
    // `wait` would close it, which ends the profile's process too.
    let _input = process.stdin.take();
    assert!(child::kill("INT", process.id().unwrap()));
    assert_eq!(within("its end", process.wait()).await.unwrap().signal(), Some(2));
}

#[tokio::test]
async fn silent_endpoint_keeps_the_short_timeout() {
    let world = world(1).await;
    let (tool, _config) = with_profiles(&world);
    let silent = serve(Router::new().fallback(std::future::pending::<()>)).await;
    let tool = tool.with("AWS_CONTAINER_CREDENTIALS_FULL_URI", silent);
    tool.fails("status", 4, "timed out after 5 seconds").await;
}

#[tokio::test]
async fn profile_with_a_process_is_not_sent_to_sso_login() {
    let world = world(1).await;
    let (tool, _config) = with_profiles(&world);
    let [_, error] = tool.run("--profile exported status", 4).await;
    assert!(error.contains("for the profile work") && !error.contains("sso login"), "{error}");
}

#[tokio::test]
async fn operator_is_not_told_to_give_a_function_a_role() {
    let assert_advice = async |tool: &Tool, line| {
        let [_, error] = tool.run(line, 4).await;
        assert!(error.contains("sign in") && !error.contains("the function"), "{error}");
    };
    let world = world(1).await;
    let (without_keys, _config) = with_profiles(&world);
    assert_advice(&without_keys, "status").await;

    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", world.dynamo_proxy.url());
    let expired = || Rule::any().answer(Error::new(400, "ExpiredTokenException", "expired"));
    world.dynamo_proxy.rule(expired());
    tokio::join!(assert_advice(&tool, "status"), assert_advice(&tool, "tail dynamodb:items"));
    world.kinesis_proxy.rule(expired());
    assert_advice(&tool, "tail").await;
}
