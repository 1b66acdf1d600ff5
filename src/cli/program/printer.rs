//! Writes pieces of output to the tool's standard output and standard error, each without interruption.
//!
//! One thread does the writing, so a reader that is slow delays no lease renewal, and a call that is cancelled leaves
//! no half-written piece.

use std::io::{self, IsTerminal, Read, Write};
use std::sync::{Arc, OnceLock, mpsc};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::repeats::ShownLines;
use crate::cli::operator::{Exit, ToolError};
use crate::handler::HandlerError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Sink {
    Stdout,
    Stderr,
}

impl Sink {
    pub(in crate::cli) fn is_terminal(self) -> bool {
        match self {
            Self::Stdout => io::stdout().is_terminal(),
            Self::Stderr => io::stderr().is_terminal(),
        }
    }

    fn write(self, piece: &mut dyn Read) -> io::Result<()> {
        let mut copy =
            |output: &mut dyn Write| io::copy(piece, output).and_then(|_| output.flush());
        match self {
            Self::Stdout => copy(&mut io::stdout().lock()),
            // Not locked, because the runtime's thread logs there.
            Self::Stderr => copy(&mut io::stderr()),
        }
    }
}

struct Job {
    sink: Sink,
    piece: Box<dyn Read + Send>,
    written: oneshot::Sender<()>,
}

#[derive(Clone)]
pub(in crate::cli) struct Printer {
    jobs: mpsc::Sender<Job>,
    failure: Arc<OutputFailure>,
    pub(super) shown: ShownLines,
}

/// The first error, which stops the command: a program's output may be its result.
struct OutputFailure {
    error: OnceLock<ToolError>,
    stop: CancellationToken,
}

impl OutputFailure {
    fn set(&self, error: ToolError) {
        self.error.get_or_init(|| error);
        self.stop.cancel();
    }
}

impl Printer {
    pub(super) fn start(stop: CancellationToken) -> Result<Self, ToolError> {
        let (jobs, queue) = mpsc::channel();
        let failure = Arc::new(OutputFailure { error: OnceLock::new(), stop });
        let printer = Self { jobs, failure: failure.clone(), shown: ShownLines::default() };
        let work = move || {
            for Job { sink, mut piece, written } in queue {
                if let Err(error) = sink.write(&mut piece) {
                    failure.set(error.into());
                }
                let _ = written.send(());
            }
        };
        let thread = std::thread::Builder::new().name("printer".to_owned()).spawn(work);
        thread.map_err(|error| {
            ToolError::new(Exit::Failed, format!("cannot start a thread: {error}"))
        })?;
        Ok(printer)
    }

    /// Queues `piece` at once. The future completes when it is written, and fails if any output has been lost.
    pub(in crate::cli) fn print<R: Read + Send + 'static>(
        &self,
        sink: Sink,
        piece: R,
    ) -> impl Future<Output = Result<(), HandlerError>> + use<'_, R> {
        let (written, done) = oneshot::channel();
        let _ = self.jobs.send(Job { sink, piece: Box::new(piece), written });
        async move {
            match done.await {
                Ok(()) => self.check().map_err(|_| lost_output()),
                Err(_) => Err(self.fail(io::Error::other("the printing thread has ended"))),
            }
        }
    }

    /// Records that output could not be read or spooled, and returns the error for its batch.
    pub(super) fn fail(&self, error: io::Error) -> HandlerError {
        let text = format!("cannot pass on the program's output: {error}");
        self.failure.set(ToolError::new(Exit::Failed, text));
        lost_output()
    }

    /// Fails if any output has been lost.
    pub(super) fn check(&self) -> Result<(), ToolError> {
        self.failure.error.get().cloned().map_or(Ok(()), Err)
    }
}

fn lost_output() -> HandlerError {
    HandlerError::unavailable("the program's output could not be passed on").payload_free()
}
