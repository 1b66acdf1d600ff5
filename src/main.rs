//! The ready-made function: reads the configured streams, and passes their records to the configured handler.

#[path = "util/vcpu.rs"]
mod vcpu;

use std::io::Write;
use std::process::ExitCode;

use tokio::runtime::Builder;

use self::vcpu::MB_PER_VCPU;

/// The most vCPUs that a Lambda function can have.
const MAX_VCPUS: u32 = 6;

const VERSION: &str = concat!("shard-processor ", env!("CARGO_PKG_VERSION"));

const HELP: &str =
    "An AWS Lambda function that reads Kinesis shards through leases in a DynamoDB table.

Usage: shard-processor [-h | --help] [-V | --version]

Lambda starts it. To try it on your machine with `cargo lambda watch`, follow
\"Test it locally\" in leasehold's README.md.

Its settings are environment variables, for example:
  LEASEHOLD_STREAMS=orders
  LEASEHOLD_TABLE=leases
  LEASEHOLD_HANDLER=lambda:my-function

All settings: docs/settings.md in leasehold's source tree";

fn main() -> ExitCode {
    // Other arguments are ignored: a container image passes its handler's name.
    let argument = std::env::args_os().nth(1).unwrap_or_default();
    let print = |text| writeln!(std::io::stdout(), "{text}").map_err(Into::into);
    let result = match argument.to_str() {
        Some("-h" | "--help") => print(HELP),
        Some("-V" | "--version") => print(VERSION),
        _ => serve(),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("shard-processor: {error}");
    ExitCode::FAILURE
}

fn serve() -> Result<(), Box<dyn std::error::Error>> {
    // Lambda shows two cores even to a function that has a fraction of one.
    let memory_mb = std::env::var("AWS_LAMBDA_FUNCTION_MEMORY_SIZE").ok();
    let vcpus = memory_mb.and_then(|text| Some(text.parse::<u32>().ok()?.div_ceil(MB_PER_VCPU)));
    let mut runtime = Builder::new_multi_thread();
    match vcpus {
        // The built-in handlers never block, so more threads would only add wake-ups and cache misses.
        Some(..=1) => runtime = Builder::new_current_thread(),
        Some(vcpus) => _ = runtime.worker_threads(vcpus.min(MAX_VCPUS) as usize),
        None => {}
    }
    let runtime = runtime.enable_all().build()?;
    let served = runtime.block_on(leasehold::lambda::run_configured());
    // A blocked thread must not keep the process from exiting.
    runtime.shutdown_background();
    Ok(served?)
}
