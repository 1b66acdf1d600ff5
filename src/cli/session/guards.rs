//! The checks around a command that depend on the state of its streams.

use futures_util::future::join_all;

use super::{Needs, Session, TableStream};
use crate::cli::operator::backfill::require_no_backfill;
use crate::cli::operator::pause_state::PauseState;
use crate::cli::operator::{Exit, ToolError, recreated};
use crate::cli::output::hint::Hint;
use crate::cli::output::text::progress;

impl Session {
    /// Chooses the streams that a command works on, and fails if it must not run on them now.
    pub(in crate::cli) async fn prepare(&mut self, needs: &Needs<'_>) -> Result<(), ToolError> {
        self.choose_streams(needs.table_stream).await?;
        if needs.conflicts_with_backfill {
            for context in &self.contexts {
                require_no_backfill(context).await?;
            }
        }
        Ok(())
    }

    /// Keeps a command on a table's previous stream for as long as runs read that one.
    async fn choose_streams(&mut self, choice: TableStream) -> Result<(), ToolError> {
        for context in self.contexts.iter_mut().filter(|context| context.stream.table().is_some()) {
            let previous = match choice {
                TableStream::Refused(command) => {
                    let text = format!(
                        "{command} is only for Kinesis streams: position {} with reset",
                        context.stream
                    );
                    return Err(ToolError::new(Exit::Usage, text));
                }
                TableStream::Latest => None,
                TableStream::PreviousUntilDrained => {
                    recreated::undrained_predecessor(context).await?
                }
                TableStream::Previous => recreated::known_predecessor(context).await?,
            };
            if let Some(previous) = previous {
                progress(format!(
                    "note: this command works on the table's previous stream {previous:?}. Once runs have read that \
                     stream to its end, and its given-up records are redriven, reset moves to a new stream"
                ));
                context.stream = previous;
                context.is_previous = true;
            }
        }
        Ok(())
    }

    /// Extends an error if an operator has paused the stream. The errors of an interrupted edit describe their own pause.
    pub(in crate::cli) async fn mention_pause(&self, error: ToolError) -> ToolError {
        // A table that does not answer would delay the error for as long again.
        if error.is_silent() || error.is_transient {
            return error;
        }
        match self.describe_pause().await {
            Some(pause) => error.note(pause),
            None => error,
        }
    }

    /// Says that an operator's pause stays. Returns `None` if there is none, or if it cannot be read.
    pub(in crate::cli) async fn describe_pause(&self) -> Option<String> {
        // `pause` takes all of a function's streams, and the next command is then refused for having several.
        let states = join_all(self.contexts.iter().map(PauseState::read)).await;
        let subject = match states.iter().filter(|it| matches!(it, Ok(PauseState::Paused))).count()
        {
            0 => return None,
            1 => "the stream stays".to_owned(),
            paused => format!("{paused} streams stay"),
        };
        Some(format!("{subject} PAUSED until {}", Hint::new("resume")))
    }
}
