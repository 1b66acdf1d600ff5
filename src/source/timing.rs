//! The timing constants of reading, and the relations between them.

use std::time::Duration;

use crate::util::backoff::Waits;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A shard serves five reads a second.
pub(crate) const READ_INTERVAL: Duration = millis(200);
/// A stored iterator is used up to this age.
pub(crate) const STORED_ITERATOR_AGE: Duration = secs(240);
/// An iterator is replaced at this age, before memory is reserved for a read that would fail.
pub(crate) const ITERATOR_AGE: Duration = secs(270);
/// A shard that returns no records, and whose lag does not fall, is reopened after this long.
pub(crate) const STALL_TIMEOUT: Duration = secs(60);
/// The most that one interval between replies adds to a stall. A single long silence is a throttle or a freeze.
pub(crate) const STALL_STEP: Duration = secs(20);
/// The least time between two checks for a retention gap. A backlog read from the horizon stays near it for a while.
pub(crate) const GAP_CHECK: Duration = secs(10);
/// Kinesis reports its clock in whole seconds, and rejects positions ahead of it.
pub(crate) const CLOCK_RESOLUTION: Duration = secs(1);
/// How far arrival times may step back along a shard.
pub(crate) const ARRIVAL_SKEW: Duration = secs(60);
/// How long after its arrival a record may first become readable. Half an hour has been
/// [reported](https://github.com/aws/aws-sdk-java/issues/1522).
pub(crate) const LATE_VISIBILITY: Duration = secs(3_600);
/// The shortest [retention](https://docs.aws.amazon.com/kinesis/latest/APIReference/API_DecreaseStreamRetentionPeriod.html).
pub(crate) const MIN_RETENTION: Duration = secs(24 * 3_600);
/// How stale a listing may be. A shard counts as unlisted once listings this far apart omit it.
pub(crate) const LISTING_STALENESS: Duration = secs(5);
/// `GetRecords` and `GetShardIterator`.
pub(crate) const READ_BACKOFF: Waits = Waits { first: millis(200), max: secs(3) };

// A stored iterator is not replaced at once, and Kinesis expires iterators after five minutes.
const _: () = assert!(STORED_ITERATOR_AGE.as_secs() < ITERATOR_AGE.as_secs());
const _: () = assert!(ITERATOR_AGE.as_secs() < 300);
// A stall takes several replies.
const _: () = assert!(STALL_STEP.as_secs() < STALL_TIMEOUT.as_secs());
