//! `make demo`: overlapping runs share a stream, one is killed, and every record is counted.
//!
//! Kinesis, DynamoDB and Lambda's runtime API are stand-ins in this process. Each run is a real
//! process: this same binary, acting as a Lambda function. Its handler appends every record to a
//! file, and the result depends only on that file and the producer's list.

#[cfg(feature = "repair")]
mod backfill;
mod balances;
mod files;
mod orders;
mod reader;
#[cfg(feature = "repair")]
mod repair;
mod report;
mod runs;
mod schedule;
mod screen;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum, value_parser};
use leasehold::handler::{Jsonl, JsonlOutput};
use tokio::signal::unix::{SignalKind, signal};

use self::balances::{BALANCES_VARIABLE, Comparison};
use self::orders::{ORDERS_VARIABLE, OrdersDemo};
use self::schedule::Demo;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Set in a function's process: the file that its handler appends to.
const RECORDS_VARIABLE: &str = "DEMO_RECORDS";

/// Overlapping runs share a stream, one is killed, and every record is counted.
///
/// The exit code is 0 if every record was processed, in order, and no run failed but the killed one.
#[derive(Debug, Parser)]
#[command(name = "demo")]
struct Options {
    /// How long the demo lasts
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(15..=3600))]
    seconds: u64,
    /// Records put per second
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u64).range(1..=100_000))]
    rate: u64,
    /// Seconds between the starts of two runs
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u64).range(1..=3600))]
    every: u64,
    /// Seconds from the start of a run to its deadline
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(3..=900))]
    run: u64,
    /// The second at which a run is killed, or 0 for never [default: a third of --seconds]
    #[arg(long)]
    kill: Option<u64>,
    /// The directory for the log and the records
    #[arg(long, default_value = "out/demo")]
    out: PathBuf,
    /// Add up account balances exactly once and at least once, through two kills, a freeze, lost replies and a split
    #[arg(long)]
    exactly_once: bool,
    /// The kind of stream to read
    #[arg(long, default_value = "kinesis")]
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Source {
    Kinesis,
    /// Backfill a view of a table, and keep it exact through two roll-overs, a split and two kills
    Dynamodb,
}

fn main() -> ExitCode {
    #[cfg(feature = "repair")]
    if std::env::var_os(repair::TOOL_VARIABLE).is_some()
        && std::env::args().nth(1).as_deref() != Some(backfill::AS_HANDLER)
    {
        return repair::tool();
    }
    demo_or_function()
}

#[tokio::main]
async fn demo_or_function() -> ExitCode {
    let ended = match std::env::var_os(RECORDS_VARIABLE) {
        Some(records) => function(records.into()).await,
        None if std::env::var_os(BALANCES_VARIABLE).is_some() => {
            balances::function().await.map(|()| ExitCode::SUCCESS)
        }
        None if std::env::var_os(ORDERS_VARIABLE).is_some() => {
            orders::function().await.map(|()| ExitCode::SUCCESS)
        }
        None => demo(Options::parse()).await,
    };
    ended.unwrap_or_else(|error| {
        eprintln!("demo failed: {error}");
        ExitCode::FAILURE
    })
}

/// The whole Lambda function.
async fn function(records: PathBuf) -> Result<ExitCode> {
    leasehold::lambda::run(Jsonl::new(JsonlOutput::File(records))).await?;
    Ok(ExitCode::SUCCESS)
}

async fn demo(options: Options) -> Result<ExitCode> {
    if options.source == Source::Dynamodb {
        let mut demo = OrdersDemo::start(options).await?;
        let ended = unless_signalled(demo.play()).await;
        demo.stop().await?;
        return ended;
    }
    if options.exactly_once {
        let mut comparison = Comparison::start(options).await?;
        let ended = unless_signalled(comparison.play()).await;
        comparison.stop().await?;
        return ended;
    }
    let mut demo = Demo::start(options).await?;
    let ended = unless_signalled(demo.play()).await;
    demo.stop().await?;
    ended
}

async fn unless_signalled(play: impl Future<Output = Result>) -> Result<ExitCode> {
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // A shell's exit code for a signal: 128 plus its number.
    tokio::select! {
        biased;
        _ = hangup.recv() => Ok(ExitCode::from(129)),
        _ = interrupt.recv() => Ok(ExitCode::from(130)),
        _ = terminate.recv() => Ok(ExitCode::from(143)),
        played = play => played.map(|()| ExitCode::SUCCESS),
    }
}
