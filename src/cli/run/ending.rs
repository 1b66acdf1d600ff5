//! The last line of a run, and its exit code.

use crate::cli::hint::Hint;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::text::{count, progress};
use crate::report::error::Error;
use crate::report::problem::Cause;
use crate::report::summary::{Reason, Summary};

/// What the runs of one command have done. There are several if the stream was paused.
#[derive(Default)]
pub(super) struct Tally {
    records: u64,
    filtered: u64,
    given_up: u64,
    /// The shards that other readers held throughout the last run.
    left: u64,
}

/// Why the command ends.
pub(super) enum Ending {
    Completed(Reason),
    /// A signal stopped it. `is_bounded` means that the read had an end, and has not reached it.
    Interrupted {
        signal: &'static str,
        is_bounded: bool,
    },
    Failed(ToolError),
}

impl Tally {
    pub(super) fn add(&mut self, summary: &Summary) {
        self.records += summary.records;
        self.filtered += summary.filtered;
        self.given_up += summary.given_up;
        self.left = summary.left;
    }

    /// Prints the last line, or returns it as the error. `redrive` handles the given-up records, if they went to a file.
    pub(super) fn conclude(&self, ending: Ending, redrive: Option<&Hint>) -> Result<(), ToolError> {
        let line = |why: &str| format!("stopped after {}: {why}", self.counts(redrive));
        match ending {
            Ending::Completed(reason) => progress(line(&self.explain(reason))),
            Ending::Interrupted { signal, is_bounded: false } => {
                progress(line(&format!("interrupted by {signal}")))
            }
            Ending::Interrupted { signal, is_bounded: true } => {
                return Err(ToolError::new(
                    Exit::Failed,
                    line(&format!("interrupted by {signal} before the end")),
                ));
            }
            // A closed pipe needs no message, and an error before the first record needs no record count.
            Ending::Failed(error)
                if error.message.is_empty() || self.records + self.given_up == 0 =>
            {
                return Err(error);
            }
            Ending::Failed(error) => {
                return Err(ToolError { message: line(&error.message), ..error });
            }
        }
        Ok(())
    }

    fn counts(&self, redrive: Option<&Hint>) -> String {
        let mut text = format!("{} handled", count(self.records as usize, "record"));
        if self.filtered > 0 {
            text += &format!(", {} filtered out", self.filtered);
        }
        text += &format!(", {} given up", self.given_up);
        if let Some(redrive) = redrive.filter(|_| self.given_up > 0) {
            text += &format!(" (see {redrive})");
        }
        text
    }

    fn explain(&self, reason: Reason) -> String {
        let why = match reason {
            Reason::CaughtUp => "caught up",
            Reason::Finished => "reached LEASEHOLD_UNTIL",
            Reason::NothingToTake => "there was no shard to acquire",
            Reason::Idle => "no record arrived within LEASEHOLD_IDLE_EXIT_MS",
            Reason::Paused => "the stream is paused",
            Reason::Deadline | Reason::Stopped | Reason::Failed | Reason::Superseded => {
                "the run ended"
            }
        };
        match self.left {
            0 => why.to_owned(),
            left => format!("{why}, except for {} of other readers", count(left as usize, "shard")),
        }
    }
}

pub(super) fn tool_error(error: Error) -> ToolError {
    let exit = match &error {
        Error::Failed { failures, .. } => match failures.first().map(|it| it.problem.cause()) {
            Some(Cause::Source(cause)) => ToolError::from(cause.clone()).exit,
            Some(Cause::Store(cause)) => ToolError::from(cause.clone()).exit,
            _ => Exit::Failed,
        },
        Error::Aws { .. } => Exit::Denied,
        _ => Exit::Usage,
    };
    ToolError::new(exit, error.to_string())
}
