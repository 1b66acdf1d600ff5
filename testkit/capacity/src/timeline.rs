//! The times of one trial, all measured from the start of the function.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

#[derive(Clone, Debug)]
pub struct Timeline {
    origin: Instant,
    /// The origin in milliseconds since 1970.
    pub epoch_ms: i64,
    pub deadline: Duration,
    /// The steady state: after the first quarter of the invocation and before the function's margin.
    pub window: Range<Duration>,
}

impl Timeline {
    pub fn start(deadline: Duration, margin: Duration) -> Self {
        let epoch_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        // The function uses at most a fifth of its time as the margin.
        let window = deadline / 4..deadline - margin.min(deadline / 5);
        Self { origin: Instant::now(), epoch_ms, deadline, window }
    }

    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub fn window_seconds(&self) -> f64 {
        (self.window.end - self.window.start).as_secs_f64()
    }
}
