//! Retries a view's calls for a limited time. A blocked caller causes no timeout, and uses up none of that time.

use std::panic::resume_unwind;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::source::timing::READ_BACKOFF;
use crate::source::{SourceError, SourceErrorKind};
use crate::util::backoff::Backoff;
use crate::util::sync::lock;

/// For how long transient failures are retried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryLimits {
    pub(crate) unavailable: Duration,
    pub(crate) throttled: Duration,
}

impl RetryLimits {
    /// Makes a call that reads no records, and repeats it while it fails transiently. `on_retry` gets each
    /// transient error, and for how long the call has failed.
    pub(crate) async fn retry<T, F>(
        self,
        clock: &OutageClock,
        call: impl Fn() -> F,
        on_retry: impl Fn(&SourceError, Duration),
    ) -> Result<T, SourceError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, SourceError>> + Send + 'static,
    {
        let mut outage = Outage::default();
        let mut backoff = Backoff::between(READ_BACKOFF);
        loop {
            match in_task(call()).await {
                Ok(value) => return Ok(value),
                Err(error) => outage.add(error, clock.now(), self, &on_retry)?,
            }
            sleep(backoff.next()).await;
        }
    }
}

/// Makes a call in a task of its own. On a runtime with a worker thread, the call goes on while its caller is blocked,
/// as by a full pipe. It would otherwise time out.
pub(super) async fn in_task<T: Send + 'static>(
    call: impl Future<Output = T> + Send + 'static,
) -> T {
    let ended = AbortOnDropHandle::new(tokio::spawn(call)).await;
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

/// The time by which outages are measured. A blocked caller retries nothing, so that time must not count.
#[derive(Default)]
pub(crate) struct OutageClock {
    stopped_for: Mutex<Duration>,
}

impl OutageClock {
    pub(crate) fn stop_during<T>(&self, blocking: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = blocking();
        *lock(&self.stopped_for) += began.elapsed();
        result
    }

    pub(super) fn now(&self) -> Instant {
        Instant::now() - *lock(&self.stopped_for)
    }
}

/// Consecutive failures.
#[derive(Default)]
pub(super) struct Outage {
    since: Option<Instant>,
    /// The first failure after the last throttled call, which showed that the service was reachable.
    unavailable_since: Option<Instant>,
}

impl Outage {
    /// Adds a failure. Returns it if it is not to be retried.
    pub(super) fn add(
        &mut self,
        error: SourceError,
        now: Instant,
        retry_limits: RetryLimits,
        on_retry: impl Fn(&SourceError, Duration),
    ) -> Result<(), SourceError> {
        let lasted = now - *self.since.get_or_insert(now);
        let is_retried = match error.kind() {
            SourceErrorKind::Throttled => {
                self.unavailable_since = None;
                lasted < retry_limits.throttled
            }
            SourceErrorKind::Unavailable | SourceErrorKind::ExpiredIterator => {
                now - *self.unavailable_since.get_or_insert(now) < retry_limits.unavailable
            }
            _ => false,
        };
        if !is_retried {
            return Err(error);
        }
        // An expired iterator is routine, and often the first reply after an outage.
        if error.is_transient() {
            on_retry(&error, lasted);
        }
        Ok(())
    }
}
