//! What a run knows of a row that may still name it: after it has lost the lease, or the reply to an acquisition.
//!
//! Such a row has the run's own expiry, which would make it wait even if no call was left (§calls-never-overlap). An
//! acquisition without a reply has also raised the counter, which would void the lanes' positions (§lane-positions).

use crate::lease::protocol::next;
use crate::lease::{OwnerId, Row};
use crate::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OwnLease {
    /// The expiry that a release would have left, apart from the kept requests.
    expiry: Option<Timestamp>,
    /// The counter before the first of the acquisitions that have followed each other without a reply.
    first_counter: Option<u64>,
    /// With a higher counter, another run may have held the shard in between.
    last_counter: u64,
}

impl OwnLease {
    /// After a worker's end. The run sends no acquisition without replacing this, so any counter is its own.
    pub(super) fn ended(expiry: Option<Timestamp>) -> Self {
        Self { expiry, first_counter: None, last_counter: u64::MAX }
    }

    /// For an acquisition of the row as it was `seen`, in case it is applied and its reply is lost.
    pub(super) fn acquiring(seen: Option<&Row>, me: &OwnerId, known: Option<Self>) -> Self {
        let counter = seen.and_then(|row| row.counter);
        let unanswered = unanswered_acquisitions(seen, me, known);
        Self {
            expiry: earlier_expiry(seen, me, known),
            first_counter: counter.map(|counter| counter - unanswered),
            last_counter: next(counter),
        }
    }

    /// Whether `row` names the run, and no other owner can have come between.
    fn explains(&self, row: &Row, me: &OwnerId) -> bool {
        row.is_owned_by(me) && row.counter <= Some(self.last_counter)
    }
}

/// The time before which the calls that were left under this `row` have started, if there may be any.
pub(super) fn earlier_expiry(
    row: Option<&Row>,
    me: &OwnerId,
    known: Option<OwnLease>,
) -> Option<Timestamp> {
    let row = row?;
    match known {
        Some(own) if own.explains(row, me) => own.expiry,
        _ => row.expiry,
    }
}

/// How many of the last writes of `row` may have been acquisitions of this run that got no reply.
///
/// A late renewal or a release of parked keys can pass for one of them, because both keep the owner. That is harmless,
/// since an owner also keeps its lanes' positions across those.
pub(super) fn unanswered_acquisitions(
    row: Option<&Row>,
    me: &OwnerId,
    known: Option<OwnLease>,
) -> u64 {
    let Some((row, own)) = row.zip(known).filter(|(row, own)| own.explains(row, me)) else {
        return 0;
    };
    row.counter.zip(own.first_counter).map_or(0, |(counter, first)| counter.saturating_sub(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: i64) -> Timestamp {
        Timestamp::from_secs(secs)
    }

    fn row(owner: &str, counter: u64, expiry: i64) -> Row {
        let owner = Some(owner.into());
        Row { owner, counter: Some(counter), expiry: Some(at(expiry)), ..Row::default() }
    }

    #[test]
    fn own_row_stands_for_the_one_that_it_replaced() {
        let me = OwnerId::from("me");
        let after_crash = OwnLease::acquiring(Some(&row("other", 4, 100)), &me, None);
        let after_release = OwnLease::acquiring(None, &me, None);
        for (found, known, expected) in [
            (row("me", 5, 111), Some(after_crash), Some(100)),
            (row("me", 1, 111), Some(after_release), None),
            (row("me", 9, 111), Some(OwnLease::ended(None)), None),
            // Another run has held the shard since.
            (row("me", 4, 111), Some(after_release), Some(111)),
            (row("other", 9, 111), Some(OwnLease::ended(None)), Some(111)),
            // An earlier process had the same owner id.
            (row("me", 9, 111), None, Some(111)),
        ] {
            assert_eq!(earlier_expiry(Some(&found), &me, known), expected.map(at), "{found:?}");
        }
    }

    #[test]
    fn only_an_unbroken_series_of_acquisitions_counts() {
        let me = OwnerId::from("me");
        let acquiring = |owner, counter, known| {
            Some(OwnLease::acquiring(Some(&row(owner, counter, 100)), &me, known))
        };
        let first = acquiring("other", 4, None);
        let second = acquiring("me", 5, first);
        let after_worker = Some(OwnLease::ended(None));
        for (owner, counter, known, expected) in [
            ("other", 4, first, 0),
            ("me", 5, first, 1),
            ("me", 5, second, 1),
            ("me", 6, second, 2),
            // Another run was first.
            ("other", 5, first, 0),
            // Another write came first, and the acquisition was repeated with its counter.
            ("me", 6, first, 0),
            ("me", 7, acquiring("me", 6, first), 1),
            // The writes of this run's worker are no acquisitions.
            ("me", 9, after_worker, 0),
            ("me", 10, acquiring("me", 9, after_worker), 1),
            // An earlier process had the same owner id.
            ("me", 9, None, 0),
        ] {
            let found = unanswered_acquisitions(Some(&row(owner, counter, 100)), &me, known);
            assert_eq!(found, expected, "{owner}, {counter}, {known:?}");
        }
    }
}
