//! Takes a project from `cargo lambda new` through the steps of its README. That rebuilds the AWS
//! SDK, so only `make new-project` runs it. `examples` also tests the project's code.
#![allow(clippy::unwrap_used, reason = "helpers of tests may panic, as tests may")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use leasehold_testkit::client;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::wait::{beyond, until, within};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::processes::{BINARY, STREAM, assert_unowned, world};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The timeout of a command; one of them builds the AWS SDK.
const BUILD: Duration = Duration::from_secs(3_600);

const MAKE_ROLE: &str = "import boto3
print(boto3.client('iam').create_role(RoleName='reader', AssumeRolePolicyDocument='{}')['Role']['Arn'])";

const SHOW_FUNCTION: &str = "import boto3, json, sys
print(json.dumps(boto3.client('lambda').get_function(FunctionName=sys.argv[1])['Configuration']))";

/// The build directory, which is kept between test runs.
fn build_directory() -> PathBuf {
    Path::new(BINARY).with_file_name("new-project")
}

/// A command whose only AWS account is moto's, with the cheapest build settings.
fn command(folder: &Path, line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).current_dir(folder).stdin(Stdio::null()).kill_on_drop(true);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
        command.env_remove(name);
    }
    command.envs(client::env()).env("CARGO_TARGET_DIR", build_directory()).envs([
        ("AWS_DEFAULT_REGION", client::REGION),
        ("AWS_ENDPOINT_URL", Moto::shared().url()),
        ("CARGO_INCREMENTAL", "0"),
        ("CARGO_PROFILE_DEV_DEBUG", "false"),
        ("CARGO_PROFILE_DEV_STRIP", "symbols"),
    ]);
    command
}

async fn run(command: &mut Command) -> String {
    let ended = command.stdout(Stdio::piped()).spawn().unwrap().wait_with_output();
    let output = beyond(BUILD, format!("the end of {command:?}"), ended).await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    assert!(output.status.success(), "{command:?}");
    text
}

#[tokio::test]
#[ignore = "builds the AWS SDK once more: make new-project"]
async fn new_project_passes_its_tests_reads_and_deploys() {
    let folder = tempfile::tempdir().unwrap();
    let mut new = command(folder.path(), "cargo lambda new --no-interactive reader");
    new.arg(format!("--template={ROOT}/examples/rust-handler"));
    run(new.arg(format!("--render-var=leasehold={ROOT}"))).await;
    let project = folder.path().join("reader");
    // Use this repository's tested versions rather than the latest.
    fs::copy(format!("{ROOT}/Cargo.lock"), project.join("Cargo.lock")).unwrap();
    assert!(run(&mut command(&project, "cargo test")).await.contains("2 passed"));
    watch(&project).await;
    run(&mut command(&project, "sam validate --lint")).await;
    let role = run(command(&project, "python -c").arg(MAKE_ROLE)).await;
    deploy(&project, "reader", role.trim()).await;
    // This checks only the repository's manifest: moto does not run the binary.
    deploy(Path::new(ROOT), "shard-processor", role.trim()).await;
}

/// Invokes the project twice under `cargo lambda watch`. The second run continues from the first.
async fn watch(project: &Path) {
    let world = world(2).await;
    // `make local` may be using the default ports.
    let settings = fs::read_to_string(project.join("local.env")).unwrap();
    let settings = settings.replace("http://127.0.0.1:4567", &world.kinesis.url());
    let settings = settings.replace("http://127.0.0.1:8000", &world.dynamo.url());
    fs::write(project.join("local.env"), settings).unwrap();
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let at = format!("--invoke-address {} --invoke-port {}", address.ip(), address.port());
    let _watching = command(project, &format!("cargo lambda watch {at}")).spawn().unwrap();
    until("cargo lambda watch", async || TcpStream::connect(address).await.is_ok()).await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM).size(0);
    let invoke = format!("cargo lambda invoke {at} --data-file events/run.json");
    for records in [10, 3] {
        producer.put(records).await;
        let summary = within("a run", run(&mut command(project, &invoke))).await;
        assert_eq!(serde_json::from_str::<Value>(&summary).unwrap()["records"], records);
        assert_unowned(&world).await;
    }
}

/// Creates and then updates a function, and checks that it follows `[package.metadata.lambda]` and
/// keeps its variables.
async fn deploy(project: &Path, name: &str, role: &str) {
    for options in [format!(" --role {role} --env-var LEASEHOLD_STREAMS=orders"), String::new()] {
        let line = format!("cargo lambda deploy {name}{options} --binary-path");
        run(command(project, &line).arg(build_directory().join("debug/reader"))).await;
    }
    let function = run(command(project, "python -c").args([SHOW_FUNCTION, name])).await;
    let function: Value = serde_json::from_str(&function).unwrap();
    assert_eq!((&function["Timeout"], &function["MemorySize"]), (&json!(900), &json!(128)));
    assert_eq!(function["Environment"]["Variables"]["LEASEHOLD_STREAMS"], "orders");
}
