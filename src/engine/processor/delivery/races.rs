//! Decides whether a failed condition is a lost race, which is retried without halving or counting. Pure.
//!
//! The error does not tell a stale read from a condition that can never hold. Writes that have not changed show the
//! latter. Those that have may only contain the current time, so the free retries are limited.

use std::time::Duration;

use crate::engine::timing::{CONFLICT_BACKOFF, RACE_TIME};
use crate::handler::Writes;
use crate::util::backoff::Backoff;

/// The most free retries of the same records.
const RETRIES: u32 = 10;

/// A call whose writes failed a condition.
#[derive(Debug)]
pub(crate) struct Lost {
    pub(crate) writes: Writes,
    /// The size of its batch.
    pub(super) records: usize,
    /// How long the handler took.
    pub(crate) call: Duration,
}

/// The failed conditions since a batch last made progress.
#[derive(Debug)]
pub(crate) struct Races {
    last: Option<Lost>,
    /// Whether it got no free retry.
    is_spent: bool,
    /// The free retries since the part was last halved, and the handler's time for them.
    retries: u32,
    spent: Duration,
    backoff: Backoff,
}

impl Default for Races {
    fn default() -> Self {
        let backoff = Backoff::between(CONFLICT_BACKOFF);
        Self { last: None, is_spent: false, retries: 0, spent: Duration::ZERO, backoff }
    }
}

impl Races {
    /// The latest call that failed a condition, if it was taken for a race. The next one probably has the same items.
    pub(crate) fn last_lost(&self) -> Option<&Lost> {
        self.last.as_ref().filter(|_| !self.is_spent)
    }

    /// Records a failed condition. If the retry is free, returns the wait before it.
    pub(super) fn retry_after(&mut self, lost: Lost, can_repeat: bool) -> Option<Duration> {
        let is_unchanged = self.last.as_ref().is_some_and(|last| last.writes == lost.writes);
        match &self.last {
            Some(last) if lost.records >= last.records => self.spent += lost.call,
            _ => *self = Self::default(),
        }
        self.last = Some(lost);
        self.is_spent =
            !can_repeat || is_unchanged || self.retries >= RETRIES || self.spent >= RACE_TIME;
        if self.is_spent {
            return None;
        }
        self.retries += 1;
        // The first retry has a turn at its items. If that has not helped, the other writers take no turns.
        Some(if self.retries == 1 { Duration::ZERO } else { self.backoff.next() })
    }
}
