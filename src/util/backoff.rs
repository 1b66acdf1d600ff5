//! Waits between attempts.

use std::time::Duration;

/// The first and the longest wait of a [`Backoff`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

/// Waits that double from `first` up to `max`, each cut short by up to a half, so that many who
/// failed together do not come back together.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Waits from `first` up to `max`.
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self { next: first, first, max }
    }

    /// Waits within these bounds.
    pub(crate) fn between(waits: Waits) -> Self {
        Self::new(waits.first, waits.max)
    }

    /// The next wait.
    pub(crate) fn next(&mut self) -> Duration {
        let wait = self.next.mul_f64(0.5 + 0.5 * fastrand::f64());
        self.next = (self.next * 2).min(self.max);
        wait
    }

    /// Starts again from the first wait.
    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}
