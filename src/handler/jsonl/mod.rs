//! A handler that writes JSON lines: for examples, demos, tests, and a look at a stream.

mod appender;
mod shared;
mod sink;

use std::fmt;
use std::mem::DropGuard;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::sink::{Appended, Sink};
use super::{Batch, Handled, Handler, HandlerError};
use crate::time::{SharedClock, SystemClock};
use crate::util::backoff::{Backoff, Waits};

/// The shortest and the longest wait between attempts to lock the file.
const LOCK_BACKOFF: Waits =
    Waits { first: Duration::from_millis(1), max: Duration::from_millis(50) };

/// How long to wait for another process's lock. A write takes milliseconds, but a process may be frozen during one.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a waiting batch checks whether an abandoned write holds the sink.
const ABANDONED_CHECK: Duration = Duration::from_millis(500);

/// Where JSON lines are written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JsonlOutput {
    /// Standard output.
    Stdout,
    /// The end of this file.
    File(PathBuf),
}

impl fmt::Display for JsonlOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stdout => f.write_str("standard output"),
            Self::File(path) => write!(f, "{}", path.display()),
        }
    }
}

/// Appends one line of JSON per record to a file or to standard output.
///
/// | Key | Value |
/// |---|---|
/// | `invocation` | the invocation (or run) that read the record |
/// | `stream`, `shard` | the stream's name and the shard's id |
/// | `id` | the record's [stable id](Batch::record_id) |
/// | `fencing_token` | the lease's [fencing token](Batch::fencing_token); `null` in a redrive |
/// | `sequence` | the sequence number, as a string |
/// | `sub_sequence` | the index within a KPL aggregate; `null` for a plain record |
/// | `partition_key` | the partition key; `null` if there is none |
/// | `arrived_at` | when Kinesis received the record, in milliseconds since 1970; `null` if unknown |
/// | `data` | the payload in base64 |
/// | `at` | when the line was written, in milliseconds since 1970 |
///
/// A batch is done once the operating system has accepted all of it; it is not synced to disk. Several processes can
/// append to one file without interleaving lines, because each takes the file's lock. After waiting 10 s for the lock,
/// the batch fails without counting as an attempt.
///
/// If a write is interrupted, for example by a full disk or a killed process, the next writer starts a new line, and
/// the records written before the interruption count as done. Readers should skip lines that are not valid JSON.
///
/// A file that was moved or deleted, as in log rotation, is recreated for the next batch.
///
/// Clones write to the same output, one batch at a time, outside the async runtime's worker threads. Dropping the
/// handler's future does not interrupt a write in progress. While such a write hangs, other batches fail without
/// counting as attempts.
#[derive(Clone, Debug)]
pub struct Jsonl {
    sink: Arc<Mutex<Sink>>,
    output: JsonlOutput,
    /// Whether the write that holds the sink has outlived its call.
    is_abandoned: Arc<AtomicBool>,
    clock: SharedClock,
}

impl Jsonl {
    /// Creates a handler that writes to `output`. A file is opened for the first batch, and created if missing. While
    /// it cannot be opened or written, batches fail without counting as attempts, and the error gives the remedy.
    pub fn new(output: JsonlOutput) -> Self {
        let sink = Arc::new(Mutex::new(Sink::new(output.clone())));
        Self { sink, output, is_abandoned: Arc::default(), clock: Arc::new(SystemClock) }
    }

    /// Sets the clock that timestamps the lines.
    #[must_use]
    pub fn clock(mut self, clock: SharedClock) -> Self {
        self.clock = clock;
        self
    }

    /// Waits for other calls to release the sink, but fails if a cancelled call's write is hanging. Otherwise every
    /// later run would end successfully without handling a record.
    async fn lock_sink(&self) -> Result<OwnedMutexGuard<Sink>, HandlerError> {
        if let Ok(sink) = self.sink.clone().try_lock_owned() {
            return Ok(sink);
        }
        let mut locking = pin!(self.sink.clone().lock_owned());
        loop {
            let was_abandoned = self.is_abandoned.load(Ordering::Relaxed);
            if let Ok(sink) = timeout(ABANDONED_CHECK, &mut locking).await {
                return Ok(sink);
            }
            if was_abandoned && self.is_abandoned.load(Ordering::Relaxed) {
                return Err(HandlerError::unavailable(format!(
                    "an earlier write to {} has not finished: check whether its reader or its file system is stuck",
                    self.output
                )).payload_free());
            }
        }
    }
}

impl Handler for Jsonl {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        batch.waits();
        // The guard moves to the writing thread, so the next batch waits for this write even if this future is dropped.
        // If it is dropped before the thread starts, nothing is written.
        let mut sink = self.lock_sink().await?;
        self.is_abandoned.store(false, Ordering::Relaxed);
        let at = self.clock.wall();
        let mut wait = Backoff::between(LOCK_BACKOFF);
        let until = Instant::now() + LOCK_TIMEOUT;
        loop {
            let records = batch.clone();
            let mut writing = AbortOnDropHandle::new(spawn_blocking(move || {
                let appended = sink.append(&records, at);
                (sink, appended)
            }));
            // Dropped before `writing`, so that the mark is set before the next batch can have the sink.
            let abandon =
                DropGuard::new(&self.is_abandoned, |flag| flag.store(true, Ordering::Relaxed));
            let written = (&mut writing).await;
            DropGuard::dismiss(abandon);
            let (returned, appended) = written.map_err(|error| {
                HandlerError::new(format!("the task that writes JSON lines ended early: {error}"))
            })?;
            match appended? {
                Appended::All => return Ok(Handled::All),
                Appended::Locked if Instant::now() >= until => {
                    return Err(HandlerError::throttled(format!(
                        "{} is locked by another process for more than {} s: check whether that process is stuck",
                        self.output,
                        LOCK_TIMEOUT.as_secs()
                    )).payload_free());
                }
                Appended::Locked => sink = returned,
            }
            sleep(wait.next()).await;
        }
    }

    fn supports_transactions(&self) -> bool {
        false
    }

    fn supports_windows(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
