//! Reads the input on a thread, and batches what has arrived, so that a slow pipe's records are sent at once.

use std::io::{IsTerminal, stdin};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use super::input::{Input, RecordReader};
use crate::cli::operator::ToolError;
use crate::cli::operator::put::{NewRecord, PutBatch};

/// How far the thread reads ahead. The largest record must fit.
const QUEUED_RECORDS: usize = 1_000;
const QUEUED_BYTES: u32 = 16 << 20;

/// How long a batch waits for more records.
const LINGER: Duration = Duration::from_millis(50);

type QueuedRecord = Result<(NewRecord, OwnedSemaphorePermit), ToolError>;

pub(super) struct Feed {
    queue: mpsc::Receiver<QueuedRecord>,
    /// The item that ended the previous batch.
    held: Option<QueuedRecord>,
    /// Whether the records are typed on a terminal.
    pub(super) is_interactive: bool,
}

impl Feed {
    pub(super) fn start(reader: RecordReader, inputs: Vec<Input>) -> Self {
        let is_interactive = inputs.contains(&Input::File("-".into())) && stdin().is_terminal();
        let (sender, queue) = mpsc::channel(QUEUED_RECORDS);
        let room = Arc::new(Semaphore::new(QUEUED_BYTES as usize));
        let runtime = Handle::current();
        std::thread::spawn(move || {
            let closed = ToolError::closed_pipe;
            let mut enqueue = |record: NewRecord| {
                let size = u32::try_from(record.size()).unwrap_or(QUEUED_BYTES);
                let permit = runtime.block_on(room.clone().acquire_many_owned(size));
                let queued = permit.map(|permit| (record, permit)).map_err(|_| closed());
                sender.blocking_send(queued).map_err(|_| closed())
            };
            if let Err(error) = inputs.iter().try_for_each(|input| reader.read(input, &mut enqueue))
            {
                let _ = sender.blocking_send(Err(error));
            }
        });
        Self { queue, held: None, is_interactive }
    }

    /// The next batch, or `None` at the end. An error of the input follows the records before it.
    pub(super) async fn next_batch(&mut self) -> Result<Option<PutBatch>, ToolError> {
        let first = match self.held.take() {
            Some(held) => Some(held),
            None => self.queue.recv().await,
        };
        let Some((first, _)) = first.transpose()? else { return Ok(None) };
        let mut batch = PutBatch::default();
        let deadline = Instant::now() + LINGER;
        batch.push(first);
        while let Ok(Some(next)) = timeout_at(deadline, self.queue.recv()).await {
            match next {
                Ok((record, _)) if batch.accepts(&record) => batch.push(record),
                other => {
                    self.held = Some(other);
                    break;
                }
            }
        }
        Ok(Some(batch))
    }
}
