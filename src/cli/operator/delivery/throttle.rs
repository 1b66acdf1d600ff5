//! How long a throttled call waits if shards are delivered side by side. Pure.

use std::time::Duration;

use crate::engine::timing::REJECTION_BACKOFF;

/// Short enough to find a gap between the calls of the stream's reader.
const SHORT_WAIT: Duration = Duration::from_millis(250);

/// Shortens the engine's `wait` after a throttle. `throttled_records` is set if the handler itself has reported it.
pub(super) fn shortened_wait(wait: Duration, throttled_records: Option<usize>) -> Duration {
    match throttled_records {
        // Each retry spends the dependency's allowance on the batch's first records again, so after short waits it never
        // suffices for all. The engine's waits are scaled instead: they then double from 250 ms to about 4 s.
        Some(2..) => wait.mul_f64(SHORT_WAIT.div_duration_f64(REJECTION_BACKOFF.first)),
        _ => wait.min(SHORT_WAIT),
    }
}
