//! Tells a caller whether the server may have received its request.

use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use crate::util::sync::lock;

/// When a request was sent. If the request carries this as an extension, the client clears it whenever the
/// server turns out not to have processed the request.
#[derive(Clone, Debug, Default)]
pub(crate) struct SendTime(Arc<Mutex<Option<Instant>>>);

#[cfg_attr(not(feature = "lambda-target"), allow(dead_code, reason = "only invocations are timed"))]
impl SendTime {
    pub(crate) fn get(&self) -> Option<Instant> {
        *lock(&self.0)
    }

    /// Records the current time, unless a time is recorded already.
    pub(crate) fn record(&self) {
        lock(&self.0).get_or_insert_with(Instant::now);
    }

    pub(crate) fn clear(&self) {
        *lock(&self.0) = None;
    }
}
