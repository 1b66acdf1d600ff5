//! What the service logs when its handler panics.

use std::path::Path;
use std::process::Stdio;

use leasehold_testkit::child;
use leasehold_testkit::wait::within;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::processes::{BINARY, STREAM, TABLE, put, world};

/// How the handler's `println!` panics once nobody reads its output.
const MESSAGE: &str = "failed printing to stdout";

/// The log up to the first failed batch, with this `LEASEHOLD_ERROR_DETAIL`.
async fn log_of_a_panic(detail: &str) -> String {
    let world = world(1).await;
    let mut command = child::async_command(Path::new(BINARY).with_file_name("examples/service"));
    command.envs(world.env(STREAM, TABLE)).envs([
        ("HEALTH_ADDRESS", "127.0.0.1:0"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_ERROR_DETAIL", detail),
    ]);
    let mut service =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    drop(service.stdout.take());
    put(&world, b"one").await;

    let mut lines = BufReader::new(service.stderr.take().unwrap());
    let mut log = String::new();
    let read = async {
        while !log.contains("batch_failed") {
            assert!(lines.read_line(&mut log).await.unwrap() > 0, "{log}");
        }
    };
    within("a failed batch", read).await;
    log
}

#[tokio::test]
async fn error_detail_type_withholds_a_panics_message() {
    let (full, withheld) = tokio::join!(log_of_a_panic("full"), log_of_a_panic("Type"));
    assert!(full.contains(MESSAGE) && full.contains("panicked at"), "{full}");
    assert!(!withheld.contains(MESSAGE) && withheld.contains(r#""location":"#), "{withheld}");
}
