//! A handler that writes JSON lines: for examples, demos, tests, and a look at a stream.

mod appender;
mod shared;
mod sink;

use std::fmt;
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
use crate::backoff::Backoff;
use crate::time::{SharedClock, SystemClock};

/// The first and the longest wait between two looks whether another process has done with the file.
const LOOK: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// How long other processes are waited for. A write takes milliseconds, but a process may be frozen in
/// the midst of one.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// How often a batch that waits for the output looks whether an abandoned write has it.
const ABANDONED_CHECK: Duration = Duration::from_millis(500);

/// Where JSON lines go.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JsonlOutput {
    /// To standard output.
    Stdout,
    /// To the end of this file.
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

/// Appends one JSON object per record, a line each, to a file or to standard output.
///
/// | key | value |
/// |---|---|
/// | `invocation` | the invocation (or run) that read the record |
/// | `stream`, `shard` | where it came from: the stream's name, the shard's id |
/// | `sequence` | its sequence number, a string |
/// | `sub_sequence` | its number inside a KPL aggregate; `null` unless it was in one |
/// | `partition_key` | its partition key; `null` if it has none |
/// | `arrived_at` | when Kinesis took it in, in milliseconds since 1970; `null` if it did not tell |
/// | `data` | the payload in base64 |
/// | `at` | when it was written here, in milliseconds since 1970 |
///
/// A batch counts as done once the operating system has all of it (it is not forced to the disk).
/// Lines stay whole: several processes may append to one file, and do so one at a time by its lock
/// (which others may not hold for long: after 10 s of waiting the batch fails, without a try). Where a
/// write broke off (the disk is full, the process was killed) whoever appends next begins a new line;
/// what was written before it counts as done. A reader should skip a line that is no JSON.
///
/// A file that was moved or deleted, as logs are, is made anew with the next batch.
///
/// Clones write to the same output, one batch at a time, off the threads that the async work runs on.
/// Once a batch is being written, dropping the handler's future does not break it off. While such a write
/// hangs, other batches fail without a try.
#[derive(Clone, Debug)]
pub struct Jsonl {
    sink: Arc<Mutex<Sink>>,
    output: JsonlOutput,
    /// Whether the write that has the sink has outlived its call.
    is_abandoned: Arc<AtomicBool>,
    clock: SharedClock,
}

/// Marks a write as abandoned if it is dropped while it has the flag.
struct AbandonOnDrop<'a>(Option<&'a AtomicBool>);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(is_abandoned) = self.0 {
            is_abandoned.store(true, Ordering::Relaxed);
        }
    }
}

impl Jsonl {
    /// Writes to this output. A file is opened with the first batch, and created if it is not there;
    /// while that fails, or it cannot be written to, batches fail without a try, and their error says what
    /// to do.
    pub fn new(output: JsonlOutput) -> Self {
        let sink = Arc::new(Mutex::new(Sink::new(output.clone())));
        Self { sink, output, is_abandoned: Arc::default(), clock: Arc::new(SystemClock) }
    }

    /// Tells the time by `clock`.
    #[must_use]
    pub fn clock(mut self, clock: SharedClock) -> Self {
        self.clock = clock;
        self
    }

    /// Waits for the output: as long as other calls take, which answer for their own time, but not for a write that
    /// an earlier run has left hanging. Each later run would else end as a success without records.
    async fn free_sink(&self) -> Result<OwnedMutexGuard<Sink>, HandlerError> {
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
                    "an earlier write to {} has not ended: see whether its reader or its file system hangs",
                    self.output
                )));
            }
        }
    }
}

impl Handler for Jsonl {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        batch.waits();
        // The lock goes along: whoever drops this future cannot let the next batch begin before this
        // one is on its way out. Dropped before the thread has begun, nothing is written.
        let mut sink = self.free_sink().await?;
        self.is_abandoned.store(false, Ordering::Relaxed);
        let at = self.clock.wall();
        let mut wait = Backoff::new(LOOK.0, LOOK.1);
        let until = Instant::now() + LONGEST_WAIT;
        loop {
            let records = batch.clone();
            let mut writing = AbortOnDropHandle::new(spawn_blocking(move || {
                let appended = sink.append(&records, at);
                (sink, appended)
            }));
            // Dropped before `writing`, so that the mark is set before the next batch can have the sink.
            let mut abandon = AbandonOnDrop(Some(&self.is_abandoned));
            let written = (&mut writing).await;
            abandon.0.take();
            let (back, appended) = written
                .map_err(|error| HandlerError::new(format!("writing broke off: {error}")))?;
            match appended? {
                Appended::All => return Ok(Handled::All),
                Appended::NotNow if Instant::now() >= until => {
                    return Err(HandlerError::throttled(format!(
                        "{} is locked by another process for more than {} s: see whether that hangs",
                        self.output,
                        LONGEST_WAIT.as_secs()
                    )));
                }
                Appended::NotNow => sink = back,
            }
            sleep(wait.next()).await;
        }
    }
}

#[cfg(test)]
mod tests;
