//! Release plans and claims, by which runs hand shards to each other.

use std::time::Duration;

use super::attribute::Attribute;
use super::attributes::{CLAIMED_BY, CLAIMED_UNTIL};
use super::ids::OwnerId;
use super::value::{Stored, Value, map, member};
use super::{CLAIM_DURATION, Test};
use crate::time::Timestamp;

/// A claim that expires further ahead than this is ignored.
pub(crate) const LONGEST_CLAIM: Duration = Duration::from_secs(2 * CLAIM_DURATION.as_secs());

/// An owner's announcement of when it will release its shard. Its presence distinguishes leasehold's owners from those
/// of other software.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasePlan {
    /// The owner that made the announcement, which is ignored if the row has another owner.
    pub owner: OwnerId,
    /// When the owner plans to release the shard, or `None` if its run has no deadline.
    pub at: Option<Timestamp>,
}

impl Stored for ReleasePlan {
    const EXPECTED: &'static str = "a map of owner and at";

    fn store(&self) -> Value {
        map([("owner", Some(self.owner.store())), ("at", self.at.as_ref().map(Stored::store))])
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        Some(Self { owner: member(members, "owner")??, at: member(members, "at")? })
    }
}

/// Another run's request for an owner's shard.
// §claims-never-force
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The claimant.
    pub by: OwnerId,
    /// When the claim expires.
    pub until: Timestamp,
}

impl Claim {
    /// The condition that a row has a claim by `claimant`.
    pub(crate) fn is_by(claimant: &OwnerId) -> Test {
        Attribute::named(CLAIMED_BY).is(Some(claimant))
    }

    /// The condition that a row still has the claim that was `seen`, or still has none. Claims do not raise the counter.
    pub(crate) fn is_unchanged(seen: Option<&Self>) -> Test {
        Attribute::named(CLAIMED_UNTIL).is(seen.map(|claim| &claim.until))
    }
}
