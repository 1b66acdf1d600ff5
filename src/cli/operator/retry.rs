//! Repeats a call that fails for a passing reason.

use std::time::Duration;

use super::ToolError;
use crate::util::backoff::Backoff;

/// How often a call is made that is throttled or not answered, and the first and longest wait in between.
pub(super) const TRIES: u32 = 8;

pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// Makes a call, and repeats it for some seconds while it fails for a passing reason.
pub(super) async fn retry<T, E, F>(call: impl Fn() -> F) -> Result<T, ToolError>
where
    E: Into<ToolError>,
    F: Future<Output = Result<T, E>>,
{
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    for _ in 1..TRIES {
        match call().await.map_err(Into::into) {
            Err(error) if error.is_transient => tokio::time::sleep(backoff.next()).await,
            result => return result,
        }
    }
    call().await.map_err(Into::into)
}
