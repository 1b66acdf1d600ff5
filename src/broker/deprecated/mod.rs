//! Deprecated names that keep older programs compiling. `Broker::reading` and the deprecated fields of `Config` and
//! `StreamMetrics` are declared with their structs.
#![allow(deprecated)]

use crate::lease::Row;
use crate::report::metrics::StreamMetrics;
use crate::time::Timestamp;

#[cfg(feature = "dynamodb-lease")]
impl crate::lease::DynamoLeaseStore {
    /// Takes the time from `clock` instead of the system clock.
    #[deprecated(note = "use `DynamoLeaseStore::clock`")]
    #[must_use]
    pub fn with_clock(self, clock: crate::time::SharedClock) -> Self {
        self.clock(clock)
    }
}

impl Row {
    /// Whether a bounded read of this shard has completed up to `until`, wherever it started.
    #[deprecated(note = "compare `read_from` and `read_until` in `Row::progress().resume`")]
    pub fn is_read_until(&self, until: Timestamp) -> bool {
        self.progress().resume.and_then(|resume| resume.read_until).is_some_and(|end| end >= until)
    }
}

impl StreamMetrics {
    /// Copies the renamed counters into their deprecated fields.
    pub(crate) fn with_deprecated_names(self) -> Self {
        Self { throttles: self.throttled, leases_taken: self.taken, leases_lost: self.lost, ..self }
    }
}

#[cfg(all(test, feature = "environment", feature = "lambda-target"))]
mod tests;
