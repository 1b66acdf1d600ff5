//! Rows that were seen finished: a hand may have put one back.

use std::time::Duration;

use tokio::time::Instant;

use super::super::plan::LookScope;
use super::Coordinator;
use crate::error::problem::Problem;

/// They are looked at again this often.
const INTERVAL: Duration = Duration::from_secs(300);

impl Coordinator {
    /// When they are to be looked at next.
    pub(super) fn review_at(&self) -> Instant {
        self.reviewed + INTERVAL
    }

    /// Looks at the rows that no other look asks for, unless nothing could be taken anyway.
    pub(super) async fn review(&mut self) -> Result<(), Problem> {
        self.reviewed = Instant::now();
        let finished = self.knowledge.finished();
        if finished.is_empty() || self.is_full() {
            return Ok(());
        }
        self.look(&LookScope::Rows(finished)).await
    }
}
