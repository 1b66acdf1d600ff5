//! The take of one shard.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::backoff::Backoff;
use crate::engine::context::Context;
use crate::error::problem::{Cause, Problem};
use crate::lease::{Acquire, Row, StoreError, StoreErrorKind};
use crate::panics;
use crate::time::{Moment, Timestamp};

/// A take that is throttled, and so was not applied, is tried again this often, with these waits.
const TRIES: u32 = 40;
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(150));

/// What a take came to.
pub(crate) struct TakeResult {
    pub(crate) shard: Arc<str>,
    pub(crate) result: Result<TakeAnswer, Problem>,
}

/// The answer to a take.
pub(crate) struct TakeAnswer {
    /// When it was sent: a lease counts from here.
    pub(crate) sent: Moment,
    /// The same by the store's clock.
    pub(crate) at: Timestamp,
    pub(crate) acquire: Acquire,
}

/// Takes a shard, if it can be taken, whose row was `seen` last.
pub(crate) async fn take(context: Arc<Context>, shard: Arc<str>, seen: Option<Row>) -> TakeResult {
    let key = context.shard_key(&shard);
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    let mut tries = 0;
    let _permit = context.capacity.admit_lease_write().await;
    loop {
        let result = catch_store_panic(async {
            let (sent, at) = (Moment::now(&*context.clock), context.store.now());
            let release = context.releases_at();
            let acquire = context.store.acquire(&key, &context.owner, seen.as_ref(), release);
            Ok(TakeAnswer { sent, at, acquire: acquire.await? })
        });
        let result = result.await;
        tries += 1;
        let again = tries < TRIES && !context.phases.stop.is_cancelled();
        if !again || !result.as_ref().is_err_and(is_throttled) {
            return TakeResult { shard, result };
        }
        sleep(backoff.next()).await;
    }
}

fn is_throttled(problem: &Problem) -> bool {
    matches!(problem.cause(), Cause::Store(error) if error.kind() == StoreErrorKind::Throttled)
}

/// What comes of work on a row. A store that panics has an error of its own: what panics here is the clock, or
/// this crate.
pub(crate) async fn catch_store_panic<T>(
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Problem> {
    let worked = panics::catch_panic("leasehold itself, or the clock,", work).await;
    worked?.map_err(Problem::from)
}
