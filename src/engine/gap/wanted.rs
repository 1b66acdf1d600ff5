//! Whether records that have expired could have been wanted (§gap-is-wanted). Pure.

use std::time::Duration;

use crate::lease::Row;
use crate::record::position::Position;
use crate::time::Timestamp;

/// The time from which a reader wants the records of a shard. `None` if nothing tells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WantedFrom(pub(crate) Option<Timestamp>);

impl WantedFrom {
    /// For a shard with this row. `reset_at` is when an operator last reset it to the trim horizon, `start_at` is the
    /// subscription's start, and `opened_at` is when any run first opened the stream. The time up to which the lease
    /// row shows all records as done (`done_to`) comes first, and the shard's start counts only without it.
    pub(crate) fn of(
        row: &Row,
        reset_at: Option<Timestamp>,
        start_at: Position,
        opened_at: Timestamp,
    ) -> Self {
        let start = match row.start_at {
            // A checkpoint overrides every start, so only the time that the row is done to counts.
            _ if row.checkpoint.is_some() => None,
            // An operator's reset sets `row.start_at` to a time, or to 0 for the shard's oldest record at that moment.
            Some(time) if time > Timestamp::default() => Some(time),
            Some(_) => reset_at,
            // `since` is the time from which a run began to read the shard, and `time()` is `None` for `Latest`.
            // Records that had expired when the stream was first opened were reported then.
            None => row.since.or(start_at.time()).max(Some(opened_at)),
        };
        Self(row.done_to().or(start))
    }

    /// Whether any wanted record can have expired. Also true if the time or the retention is unknown.
    pub(crate) fn may_have_expired(self, retention: Option<Duration>, now: Timestamp) -> bool {
        self.0.zip(retention).is_none_or(|(from, retention)| from < now - retention)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3_600);
    const NOW: Timestamp = Timestamp::from_secs(1_000_000);

    fn hours_ago(hours: u32) -> Timestamp {
        NOW - DAY * hours / 24
    }

    fn is_lost(row: &Row, reset_at: Option<Timestamp>, opened_hours_ago: u32) -> bool {
        WantedFrom::of(row, reset_at, Position::TrimHorizon, hours_ago(opened_hours_ago))
            .may_have_expired(Some(DAY), NOW)
    }

    /// §gap-is-wanted
    #[test]
    fn an_expired_shard_is_lost_only_if_it_is_wanted_from_before_the_retention() {
        let unread = Row::default();
        assert!(is_lost(&unread, None, 25) && !is_lost(&unread, None, 23));
        let reset_to = |time| Row { start_at: Some(time), ..Row::default() };
        assert!(is_lost(&reset_to(hours_ago(25)), None, 1));
        assert!(!is_lost(&reset_to(hours_ago(2)), None, 100));
        let horizon = reset_to(Timestamp::default());
        assert!(is_lost(&horizon, Some(hours_ago(25)), 100));
        assert!(!is_lost(&horizon, Some(hours_ago(2)), 100));
    }

    #[test]
    fn a_position_of_unknown_age_counts_as_lost() {
        assert!(is_lost(&Row { checkpoint: "7".parse().ok(), ..Row::default() }, None, 1));
        assert!(is_lost(&Row { start_at: Some(Timestamp::default()), ..Row::default() }, None, 1));
    }
}
