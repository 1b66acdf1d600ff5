//! Write conditions, and their translation into attribute tests that a store can evaluate.

use super::attribute::Attribute;
use super::attributes::{CHECKPOINT, CLAIMED_UNTIL, COUNTER, EXPIRY, OWNER};
use super::claim::LONGEST_CLAIM;
use super::ids::{Checkpoint, OwnerId};
use super::value::{Attributes, Stored, Value};
use crate::time::Timestamp;

/// The condition under which a write is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// Unconditional.
    Always,
    /// `owner` can acquire the row at `now`, because it is unowned, already its own, or expired, and
    /// the counter is as last read.
    // §taken-when-free
    Free {
        /// The acquiring owner.
        owner: OwnerId,
        /// The time against which expiry is checked.
        now: Timestamp,
        /// The counter as last read, or `None` if it was absent.
        counter: Option<u64>,
    },
    /// `owner` holds the row, and it has not been written since. The counter detects writes by owners and acquisitions.
    /// The checkpoint detects manual edits, which need not raise the counter.
    Held {
        /// The expected owner.
        owner: OwnerId,
        /// The counter that this owner last saw.
        counter: Option<u64>,
        /// The checkpoint that this owner last saw, or `None` if it was absent.
        checkpoint: Option<Checkpoint>,
    },
    /// `owner` holds the row, and it has no live claim at `now`. A claim is advisory and does not change the counter.
    Unclaimed {
        /// The expected owner.
        owner: OwnerId,
        /// The time against which an earlier claim's expiry is checked.
        now: Timestamp,
    },
    /// All of these tests hold. Used for edits by an operator, who holds no lease.
    All(Vec<Test>),
}

/// A test of one attribute. An absent attribute is not equal to, above or below any value.
///
/// Deliberately exhaustive: a store that does not handle a new variant must fail to compile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    /// The attribute is absent.
    Absent(&'static str),
    /// The attribute has this value.
    Is(&'static str, Value),
    /// The attribute is a number less than this one.
    Below(&'static str, i64),
    /// The attribute is a number greater than this one.
    Above(&'static str, i64),
}

impl Condition {
    /// The condition that the lease and its checkpoint have not changed since the row was `seen`.
    pub(crate) fn unchanged(seen: &super::Row) -> Self {
        let owner = is(OWNER, seen.owner.as_ref());
        let checkpoint = is(CHECKPOINT, seen.checkpoint.as_ref());
        Self::All(vec![owner, checkpoint, is(COUNTER, seen.counter.as_ref())])
    }

    /// The condition as lists of tests, for a service that evaluates it remotely. At least one test in each list must
    /// hold. With no lists, the condition always holds.
    pub fn tests(&self) -> Vec<Vec<Test>> {
        match self {
            Self::Always => Vec::new(),
            Self::All(tests) => tests.iter().map(|test| vec![test.clone()]).collect(),
            Self::Free { owner, now, counter } => vec![
                vec![
                    Test::Absent(OWNER),
                    Test::Is(OWNER, owner.store()),
                    Test::Below(EXPIRY, now.as_millis()),
                ],
                vec![is(COUNTER, counter.as_ref())],
            ],
            Self::Held { owner, counter, checkpoint } => vec![
                vec![Test::Is(OWNER, owner.store())],
                vec![is(CHECKPOINT, checkpoint.as_ref())],
                vec![is(COUNTER, counter.as_ref())],
            ],
            Self::Unclaimed { owner, now } => vec![
                vec![Test::Is(OWNER, owner.store())],
                vec![
                    Test::Absent(CLAIMED_UNTIL),
                    Test::Below(CLAIMED_UNTIL, now.as_millis()),
                    Test::Above(CLAIMED_UNTIL, (*now + LONGEST_CLAIM).as_millis()),
                ],
            ],
        }
    }

    /// Whether the condition holds for `row`. Pass `None` if the row does not exist.
    pub fn holds(&self, row: Option<&Attributes>) -> bool {
        self.tests().iter().all(|any| any.iter().any(|test| test.holds(row)))
    }
}

impl Test {
    /// The name of the tested attribute.
    pub fn attribute(&self) -> &'static str {
        match self {
            Self::Absent(name)
            | Self::Is(name, _)
            | Self::Below(name, _)
            | Self::Above(name, _) => name,
        }
    }

    fn holds(&self, row: Option<&Attributes>) -> bool {
        match (self, row.and_then(|row| row.get(self.attribute()))) {
            (Self::Absent(_), found) => found.is_none(),
            (Self::Is(_, value), Some(found)) => found == value,
            (Self::Below(_, bound), Some(Value::Number(found))) => found < bound,
            (Self::Above(_, bound), Some(Value::Number(found))) => found > bound,
            _ => false,
        }
    }
}

/// Tests that the attribute still has the value `seen`, or is still absent.
fn is<T: Stored>(name: &'static str, seen: Option<&T>) -> Test {
    Attribute::named(name).is(seen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::{Claim, Row};

    /// §taken-when-free
    #[test]
    fn planner_and_store_agree_on_free_rows() {
        let me = OwnerId::from("me");
        let other = OwnerId::from("other");
        let now = Timestamp::from_secs(100);
        let times = [None, Some(99), Some(100), Some(101)];
        for owner in [None, Some(&me), Some(&other)] {
            for expiry in times.map(|at| at.map(Timestamp::from_secs)) {
                let row = Row { owner: owner.cloned(), expiry, ..Row::default() };
                let free = Condition::Free { owner: me.clone(), now, counter: None };
                let can_take = crate::lease::row::can_take(Some(&row), &me, now);
                assert_eq!(free.holds(Some(&row.attributes())), can_take, "{row:?}");
            }
        }
        let free = Condition::Free { owner: me, now, counter: None };
        assert!(free.holds(None), "a missing row is free");
    }

    /// A claim that expires implausibly far ahead comes from a skewed clock.
    #[test]
    fn planner_and_store_agree_on_live_claims() {
        let me = OwnerId::from("me");
        let now = Timestamp::from_secs(100);
        for until in [99, 100, 101, 120, 121, 1_000] {
            let claim = Claim { by: "other".into(), until: Timestamp::from_secs(until) };
            let row = Row { owner: Some(me.clone()), claim: Some(claim), ..Row::default() };
            let unclaimed = Condition::Unclaimed { owner: me.clone(), now };
            let stands = row.live_claim(now).is_some();
            assert_eq!(unclaimed.holds(Some(&row.attributes())), !stands, "{until}");
        }
    }
}
