//! The log and the metrics: one JSON object per line, on standard error.

use std::io::{Write, stderr};

use leasehold::StreamMetrics;
use leasehold::time::{Clock, SystemClock};
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{EnvFilter, filter_fn};
use tracing_subscriber::prelude::*;

/// How the names of the AWS SDK's crates begin, and of those that carry requests.
const TRANSPORT: [&str; 11] = [
    "aws_config",
    "aws_credential_types",
    "aws_runtime",
    "aws_sdk_",
    "aws_sigv4",
    "aws_smithy_",
    "aws_types",
    "h2",
    "hyper",
    "lambda_runtime",
    "rustls",
];

/// The parts of the AWS SDK that read the profile files.
const PROFILE_READERS: [&str; 2] = ["aws_config", "aws_runtime::env_config"];

/// Logs the events that `RUST_LOG` selects, or else INFO and above.
pub fn init() {
    let levels = EnvFilter::builder().with_default_directive(Level::INFO.into()).from_env_lossy();
    let lines = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(stderr);
    tracing_subscriber::registry().with(filter_fn(is_safe_to_log)).with(levels).with(lines).init();

    let detail = std::env::var("LEASEHOLD_ERROR_DETAIL").unwrap_or_default();
    if detail.trim().eq_ignore_ascii_case("type") {
        withhold_panic_messages();
    }
}

/// Logs only a panic's location. Rust's own hook prints the message too, which may quote a record.
fn withhold_panic_messages() {
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(ToString::to_string);
        tracing::error!(event = "panicked", location, "the service panicked");
    }));
}

/// The transport's DEBUG and TRACE events can contain credentials and records. At any level, the readers of a malformed
/// profile file can quote its keys. The service's own error explains a missing region or missing credentials.
pub fn is_safe_to_log(event: &Metadata<'_>) -> bool {
    let is_detail = matches!(*event.level(), Level::DEBUG | Level::TRACE);
    let is_from = |prefixes: &[&str]| prefixes.iter().any(|it| event.target().starts_with(it));
    !(is_from(&PROFILE_READERS) || (is_detail && is_from(&TRANSPORT)))
}

/// Prints a report in CloudWatch's embedded metric format, whatever `RUST_LOG` says.
pub fn print_metrics(metrics: &StreamMetrics) {
    let line = metrics.embedded(SystemClock.wall()) + "\n";
    // One write, so that other output cannot split the line. A failure has nowhere to be logged.
    let _ = stderr().write_all(line.as_bytes());
}
