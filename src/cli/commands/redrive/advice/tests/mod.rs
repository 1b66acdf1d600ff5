//! The cases that the tests of the advice share.

mod steps;
mod texts;

use clap::Parser;

use super::*;
use crate::cli::operator::Exit;
use crate::cli::operator::redrive::{CallEnding, KeptFile};
use crate::time::Timestamp;

const QUEUE: &str = "arn:aws:sqs:us-east-1:123456789012:failed";
const FIFO: &str = "arn:aws:sqs:us-east-1:123456789012:failed.fifo";
const BUCKET: &str = "arn:aws:s3:::failed";
const FILE: &str = "skipped";

#[derive(Parser)]
struct CommandLine {
    #[arg(long)]
    function: Option<String>,
    /// Stands for the reader's setting.
    #[arg(long)]
    transactions: bool,
    #[command(flatten)]
    arguments: RedriveArguments,
}

fn with_advisor<T>(
    from: &str,
    options: &str,
    state: StateAtFailure,
    ask: impl FnOnce(&Advisor<'_>) -> T,
) -> T {
    let line =
        CommandLine::try_parse_from(["redrive"].into_iter().chain(options.split(' '))).unwrap();
    let source =
        from.parse().map_or_else(|_| RedriveSource::File(from.into()), RedriveSource::Destination);
    ask(&Advisor {
        arguments: &line.arguments,
        from: &source,
        is_pipe: from == "-",
        has_function: line.function.is_some(),
        can_edit_doubts: !line.transactions,
        state,
    })
}

fn failure(kind: ErrorKind) -> ToolError {
    ToolError::new(Exit::Failed, "failed").with_kind(kind)
}

fn begun() -> StateAtFailure {
    StateAtFailure { has_begun: true, ..StateAtFailure::default() }
}

fn records() -> ErrorKind {
    ErrorKind::Records { batch: "7".into() }
}

fn unreadable() -> ErrorKind {
    ErrorKind::Unreadable { batch: "7".into() }
}

fn saved() -> Rest {
    Rest::Saved(KeptFile { path: "kept".into(), records: 5, lines: [("7".into(), 1)].into() })
}
