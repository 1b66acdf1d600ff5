//! Repeats a call that fails transiently.

use std::time::Duration;

use super::{ToolError, credentials};
use crate::util::backoff::Backoff;

/// How often a call is made that is throttled or not answered.
pub(super) const MAX_ATTEMPTS: u32 = 8;

/// The waits between the attempts of a call.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(2))
}

/// Makes a call, and repeats it for some seconds while it fails transiently.
pub(crate) async fn retry<T, E, F>(call: impl Fn() -> F) -> Result<T, ToolError>
where
    E: Into<ToolError>,
    F: Future<Output = Result<T, E>>,
{
    let mut backoff = backoff();
    for _ in 1..MAX_ATTEMPTS {
        match call().await.map_err(Into::into) {
            Err(error) if error.is_transient => {
                tokio::time::sleep(backoff.next()).await;
                credentials::until_loaded().await;
            }
            result => return result,
        }
    }
    call().await.map_err(Into::into)
}
