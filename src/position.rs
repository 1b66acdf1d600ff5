//! Where reading begins and ends, as it is set.

use std::time::Duration;

use crate::time::Timestamp;

/// No difference between clocks explains a time that lies further ahead than this.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60);

/// Whether a time at which reading is to begin is still to come at `now`, by the service's clock.
pub(crate) fn is_ahead(time: Timestamp, now: Timestamp) -> bool {
    time > now + CLOCKS_DIFFER
}

/// What to do where the stream no longer has what follows a shard's position: nobody read the shard
/// for longer than the stream keeps its records (§gap-is-counted).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnGap {
    /// Go on at the oldest record that is left. The gap is counted
    /// ([`Summary::gaps`](crate::Summary)) and logged with both of its ends.
    #[default]
    Continue,
    /// Fail the shard and leave its position where it is, until somebody decides. A shard that no row tells to have
    /// been begun has none: that it may have lost something is counted and logged, and it is read.
    Fail,
}

/// Where a shard begins that has no stored position. The names are Kinesis's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// At what arrives from now on, where "now" is when the stream was first opened with this lease
    /// table: later runs go on from there, so nothing is missed between them (§durable-latest).
    #[default]
    Latest,
    /// At the oldest record that the stream still has.
    TrimHorizon,
    /// At the first record that arrived at this time or later. A run is refused where it lies more
    /// than a minute ahead of the service's clock (§no-start-ahead): it would read nothing, and say nothing.
    AtTimestamp(Timestamp),
}

impl Position {
    /// Whether a read that ends at `until` has nothing to read.
    pub(crate) fn is_at_or_after(self, until: Option<Timestamp>) -> bool {
        matches!((self, until), (Self::AtTimestamp(start), Some(until)) if start >= until)
    }

    /// The time that it stands for (0: the beginning of time); `None`: the opening of the stream.
    pub(crate) fn time(self) -> Option<Timestamp> {
        match self {
            Self::Latest => None,
            Self::TrimHorizon => Some(Timestamp::default()),
            Self::AtTimestamp(time) => Some(time),
        }
    }
}

/// What a read with an end wants (§ends-at-a-time).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    /// Where shards begin that have no position.
    pub(crate) start_at: Position,
    /// What arrived at this time or later is not wanted.
    pub(crate) until: Timestamp,
}
