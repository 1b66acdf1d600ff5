//! Adapts a function that handles one record to a batch handler.

use std::future::Future;

use super::{Batch, Handled, Handler, HandlerError, IntoHandled, Writes};
use crate::record::Record;

/// The handler that [`each`] returns.
#[derive(Clone, Copy, Debug)]
pub struct Each<F>(F);

/// Creates a batch handler from a function that handles one record.
///
/// A shard's records are handled sequentially. If a call fails, panics or is cancelled, the preceding records count as
/// done. A failing record is retried on its own and, at the retry limit, given up on its own (see
/// [`Subscription::maximum_retry_attempts`](crate::Subscription::maximum_retry_attempts)). If the function
/// returns [`Writes`], each record has a transaction of its own, which limits a shard to some tens of records a second
/// and adds a write to the lease table per record. A handler that takes the [`Batch`] can commit it in one.
///
/// ```
/// use leasehold::{Record, each};
///
/// let handler = each(|record: Record| async move {
///     println!("{} bytes at {}", record.data.len(), record.sequence);
/// });
/// # fn is_handler(_: impl leasehold::Handler) {}
/// # is_handler(handler);
/// ```
pub fn each<F, Fut>(function: F) -> Each<F>
where
    F: Fn(Record) -> Fut + Send + Sync + 'static,
    Fut: Future<Output: IntoHandled> + Send,
{
    Each(function)
}

impl<F, Fut> Handler for Each<F>
where
    F: Fn(Record) -> Fut + Send + Sync + 'static,
    Fut: Future<Output: IntoHandled> + Send,
{
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let mut writes: Option<Writes> = None;
        for (index, record) in batch.iter().enumerate() {
            batch.yield_if_cancelled().await;
            match self.0(record.clone()).await.into_handled()? {
                // This record has failed, whichever numbers are listed: the function has seen no later one.
                Handled::Failed(failed) if !failed.is_empty() => {
                    return Ok(Handled::Failed(failed));
                }
                Handled::NotStarted => return Ok(Handled::NotStarted),
                Handled::Commit(more) => writes.get_or_insert_default().append(more),
                // Nothing is done before the writes of earlier records are committed.
                Handled::All | Handled::Failed(_) if writes.is_some() => {}
                // An empty list of failures is a success.
                Handled::All | Handled::Failed(_) => batch.done_to(index + 1),
            }
        }
        Ok(writes.map_or(Handled::All, Handled::Commit))
    }

    fn together(&self, _: &Batch, _: usize) -> usize {
        1
    }

    fn supports_windows(&self) -> bool {
        false
    }
}
