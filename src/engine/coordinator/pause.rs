//! The operator's pause: the stream's own row, read by every run, whatever else it does or waits for.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::trouble::{Trouble, of_the_table};
use crate::backoff::Backoff;
use crate::engine::context::Context;
use crate::error::problem::Problem;
use crate::lease::StoreError;

/// A pause is noticed within 5 s (§pause): the rest of them is for the call, and for one more try.
const INTERVAL: Duration = Duration::from_millis(4_500);
/// A read that got no answer is made again after this long, and then after twice as long each time: a
/// table that is over its limit is asked by all streams of all runs.
const AGAIN: Duration = Duration::from_millis(250);

/// Whether the stream is paused now.
pub(crate) async fn is_paused(context: &Context) -> Result<bool, StoreError> {
    let is_paused = context.store.read_stream(&context.stream_key()).await?.is_paused();
    context.counters.is_paused.store(is_paused, Ordering::Relaxed);
    Ok(is_paused)
}

/// Returns when the stream has been paused; with an error, if its row cannot be read for good.
pub(crate) async fn paused(context: &Context, trouble: &Trouble) -> Result<(), Problem> {
    becomes(true, context, trouble).await
}

/// Returns when the stream is paused no more.
pub(crate) async fn goes_on(context: &Context, trouble: &Trouble) -> Result<(), Problem> {
    becomes(false, context, trouble).await
}

async fn becomes(wanted: bool, context: &Context, trouble: &Trouble) -> Result<(), Problem> {
    let waiting = of_the_table("GetItem", &context.stream_key());
    let mut next = Instant::now() + INTERVAL;
    let mut again = Backoff::new(AGAIN, INTERVAL);
    loop {
        sleep_until(next).await;
        let sent = Instant::now();
        next = match is_paused(context).await {
            Ok(is) if is == wanted => return Ok(()),
            Ok(_) => {
                trouble.answered(&waiting);
                again.reset();
                sent + INTERVAL
            }
            Err(error) if error.is_transient() => {
                trouble.failed(&waiting, error);
                Instant::now() + again.next()
            }
            Err(error) => return Err(error.into()),
        };
    }
}
