//! Watches the stream's row for an operator's pause (§pause).

use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep_until};

use super::calls::{Call, StreamCalls};
use crate::engine::context::Context;
use crate::engine::timing::{PAUSE_BACKOFF, PAUSE_POLL};
use crate::lease::rows::read_stream_attributes;
use crate::lease::{Attributes, StoreError};
use crate::report::problem::Problem;
use crate::util::backoff::Backoff;

/// Reads whether the stream is paused, and updates the metric. Also returns the stream's row.
pub(super) async fn read_paused(context: &Context) -> Result<(bool, Attributes), StoreError> {
    let (row, attributes) = read_stream_attributes(&*context.store, &context.stream_key()).await?;
    context.counters.is_paused.store(row.is_paused(), Ordering::Relaxed);
    Ok((row.is_paused(), attributes))
}

/// Polls until the stream's row says that it is paused, or with `paused` false, that it is not. Fails on an error that
/// is not transient. The first read comes after one interval, since the caller has just read the row or is about to.
/// Transient errors are noted in `calls`, which fails the run if they have lasted and still persist when it ends.
pub(super) async fn wait_until(
    paused: bool,
    context: &Context,
    calls: &StreamCalls,
) -> Result<(), Problem> {
    let mut next = Instant::now() + PAUSE_POLL;
    let mut backoff = Backoff::between(PAUSE_BACKOFF);
    loop {
        sleep_until(next).await;
        next = Instant::now() + PAUSE_POLL;

        match read_paused(context).await {
            Ok((found, _)) if found == paused => return Ok(()),
            Ok(_) => {
                calls.note_success(Call::READ_STREAM_ROW);
                backoff.reset();
            }
            // Retried before the next regular poll, because a pause must be noticed within 5 s.
            Err(error) if error.is_transient() => {
                calls.note_failure(Call::READ_STREAM_ROW, error);
                next = Instant::now() + backoff.next();
            }
            Err(error) => return Err(error.into()),
        }
    }
}
