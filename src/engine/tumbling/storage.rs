//! Loads a shard's window, and saves and deletes the states that are too large for its row.
//!
//! A tumbling window's state belongs to one position, and is *void* at any other. A large state has rows of its own,
//! which become *garbage* once the shard's row no longer names them.

use std::sync::Arc;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::keeper::WindowKeeper;
use super::schedule::{OpenWindow, WindowProgress};
use crate::engine::context::Context;
use crate::engine::held_shard::HeldShard;
use crate::engine::processor::end::ProcessEnd;
use crate::engine::timing::{ROW_READ_BACKOFF, STATE_CALL_TIMEOUT, STATE_RELEASE_TIMEOUT};
use crate::lease::tumbling::{self, RowWindow, StateRows, StoredState, StoredWindow};
use crate::lease::{Checkpoint, LeaseKey, StoreError, StoreErrorKind, Taken};
use crate::report::problem::{Cause, Problem};
use crate::time::Timestamp;
use crate::util::backoff::Backoff;

const CALL_ATTEMPTS: u32 = 8;

#[derive(Clone, Copy)]
pub(in crate::engine) struct WindowStorage<'a> {
    shard: &'a HeldShard,
    keeper: &'a WindowKeeper,
}

impl<'a> WindowStorage<'a> {
    /// `None` if tumbling windows are off.
    pub(in crate::engine) fn of(shard: &'a HeldShard) -> Option<Self> {
        Some(Self { shard, keeper: shard.window.as_ref()? })
    }

    /// Gives the keeper the window in the row that was acquired. No record may be handled before that. An error ends
    /// the shard's processor.
    pub(in crate::engine) async fn load(
        self,
        taken: &Taken,
        stop: &CancellationToken,
    ) -> Result<(), ProcessEnd> {
        let lease = &self.shard.lease;
        let loaded = self.shard.unless_stopped(stop, self.read_window(taken)).await?;
        let (progress, rows) = loaded.map_err(|error| {
            let remedy = match error.kind() {
                // The stored window is malformed.
                StoreErrorKind::Row => self
                    .shard
                    .context
                    .tool_advice("; use `leasehold reset` to replay the window or to discard it"),
                _ => "",
            };
            let text =
                format!("the window of {} could not be loaded: {error}{remedy}", self.shard.id);
            ProcessEnd::Failed(Problem::new(Cause::Store(error), text))
        })?;
        self.keeper.begin(lease, progress, rows);
        Ok(())
    }

    /// Returns the window of the acquired row, and the state rows that it names. A void window is discarded, but its
    /// rows are still returned, so that they are deleted.
    async fn read_window(
        self,
        taken: &Taken,
    ) -> Result<(WindowProgress, Option<StateRows>), StoreError> {
        let key = taken.lease.key();
        let invalid = |what| StoreError::new(StoreErrorKind::Row, format!("row {key} {what}"));
        let partial =
            self.shard.lease.watermark().owner_progress().progress.and_then(|it| it.partial);
        // `partial` is the progress inside a KPL aggregate, which the state includes. This run starts from the one in
        // its watermark. If that has dropped the row's, the state would count those user records twice.
        let is_resumed = partial == taken.row.progress().partial;
        let window = match taken.lease.inherited.window.clone() {
            RowWindow::Absent => return Ok(Default::default()),
            RowWindow::Malformed => return Err(invalid("has a malformed `window`")),
            RowWindow::Current(window) if is_resumed => window,
            RowWindow::Current(window) | RowWindow::Void(window) => {
                if window.open.is_some() {
                    warn_of_void(&self.shard.context, &window);
                }
                return Ok((WindowProgress::default(), window.rows().cloned()));
            }
        };

        let rows = window.rows().cloned();
        let StoredWindow { start, open, unended } = window;
        // Between two windows there is no state, and `start` is the earliest start of the next.
        let Some((end, state)) = open else {
            // Without a checkpoint, this run may start at an earlier time. Its first record sets the start again.
            let start = if taken.row.checkpoint.is_some() { start } else { Timestamp::default() };
            return Ok((WindowProgress { start, open: None }, None));
        };
        // The newest record that the state includes.
        let last = match (partial, &taken.row.checkpoint) {
            (Some(partial), _) => partial.sequence,
            (None, Some(Checkpoint::At(sequence))) => sequence.clone(),
            (None, _) => return Err(invalid("has an open window but no checkpoint")),
        };
        let state = match state {
            StoredState::Inline(state) => state,
            StoredState::Rows(rows) => self.read_state(&rows).await?,
        };
        Ok((WindowProgress { start, open: Some(OpenWindow { end, state, last, unended }) }, rows))
    }

    async fn read_state(self, rows: &StateRows) -> Result<Arc<str>, StoreError> {
        let store = &*self.shard.context.store;
        let mut state = String::new();
        let stream = self.shard.context.stream_key();
        for key in rows.keys(&stream, &self.shard.id) {
            state += &self.retry(|| tumbling::read_part(store, &key)).await?;
        }
        if !rows.is_complete(&state) {
            let text = format!("the rows of its state {} were changed", rows.id);
            return Err(StoreError::new(StoreErrorKind::Row, text));
        }
        Ok(state.into())
    }

    /// Saves and deletes states as the lease's writes require. Runs beside the shard's processor.
    pub(in crate::engine) async fn maintain(self) -> ! {
        loop {
            let is_save_due = self.keeper.wait_for_work().await;
            if is_save_due {
                match self.save().await {
                    // The checkpoint has been waiting for this state.
                    Ok(()) => self.shard.lease.renew_now(),
                    Err(error) => warn_of_unsaved(&error.to_string()),
                }
            }
            self.delete_garbage().await;
        }
    }

    /// Saves the last state, if the release leaves time for that. Otherwise the next owner starts from an earlier
    /// checkpoint, with the state that belongs to it.
    pub(in crate::engine) async fn save_before_release(self) {
        let HeldShard { context, lease, .. } = self.shard;
        // After a lost lease, no write would name the state.
        if lease.is_lost() {
            return;
        }
        let saved = tokio::select! {
            biased;
            saved = timeout(STATE_RELEASE_TIMEOUT, self.save()) => saved.ok(),
            // `shut` is the last step of a shutdown that still leaves time to release the lease.
            () = context.phases.shut.cancelled() => None,
        };
        match saved {
            Some(Ok(())) => {}
            Some(Err(error)) => warn_of_unsaved(&error.to_string()),
            None => warn_of_unsaved(
                "there was no time left before the release; raise LEASEHOLD_MARGIN_MS",
            ),
        }
    }

    /// Deletes the state that the release replaced, if there is time for that.
    pub(in crate::engine) async fn delete_after_release(self) {
        let deleting = timeout(STATE_RELEASE_TIMEOUT, self.delete_garbage());
        self.shard.context.phases.end.run_until_cancelled(deleting).await;
    }

    async fn save(self) -> Result<(), StoreError> {
        let HeldShard { context, lease, .. } = self.shard;
        let rows_for = |state: &str| StateRows::new(state, context.store.now());
        let Some(unsaved) = self.keeper.begin_save(lease, rows_for) else { return Ok(()) };
        for (key, part) in self.keys(&unsaved.rows).iter().zip(tumbling::parts(&unsaved.state)) {
            self.retry(|| tumbling::write_part(&*context.store, key, part)).await?;
        }
        self.keeper.finish_save(unsaved);
        Ok(())
    }

    async fn delete_garbage(self) {
        while let Some(rows) = self.keeper.next_garbage() {
            if let Err(error) = self.delete(&rows).await {
                let advice = self.shard.context.tool_advice("; `leasehold clean` removes it later");
                tracing::warn!(
                    event = "window_state_not_deleted", %error,
                    "failed to delete a replaced window state{advice}"
                );
            }
            self.keeper.forget(&rows);
        }
    }

    async fn delete(self, rows: &StateRows) -> Result<(), StoreError> {
        for key in self.keys(rows) {
            self.retry(|| self.shard.context.store.remove(&key)).await?;
        }
        Ok(())
    }

    fn keys(self, rows: &StateRows) -> Vec<LeaseKey> {
        rows.keys(&self.shard.context.stream_key(), &self.shard.id).collect()
    }

    /// Makes a call to the lease store that can be repeated safely. Each attempt waits until no lease write is queued,
    /// so that states do not delay renewals. A timeout counts as `Unavailable`, which is transient, as is a throttle.
    async fn retry<T, F>(self, call: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let context = &self.shard.context;
        let mut backoff = Backoff::between(ROW_READ_BACKOFF);
        let unanswered = |_| {
            let text = format!("{} did not answer in time", context.store.name());
            StoreError::new(StoreErrorKind::Unavailable, text)
        };
        let mut attempts = 0;
        loop {
            context.capacity.yield_to_lease_writes().await;
            attempts += 1;
            match timeout(STATE_CALL_TIMEOUT, call()).await.map_err(unanswered).flatten() {
                Err(error) if error.is_transient() && attempts < CALL_ATTEMPTS => {}
                result => return result,
            }
            sleep(backoff.next()).await;
        }
    }
}

fn warn_of_void(context: &Context, window: &StoredWindow) {
    let advice =
        context.tool_advice("; to replay the window, use `leasehold reset` with its start");
    tracing::warn!(
        event = "window_discarded", start = %window.start,
        "discarding an open window without its final call: the checkpoint was moved manually, or by a run \
         without tumbling windows{advice}"
    );
}

fn warn_of_unsaved(error: &str) {
    tracing::warn!(
        event = "window_state_not_saved",
        error,
        "failed to save a window's state; the checkpoint stays with the last saved state, and the next owner \
         may repeat the records after it"
    );
}
