//! Lists the stream's shards in the background, so that scans and acquisitions do not wait for that.

use std::future::pending;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use super::calls::StreamCalls;
use super::contain_panic;
use super::listing::ListingSchedule;
use super::opening::list_shards;
use super::table::ShardTable;
use crate::engine::context::Context;
use crate::engine::open_stream::OpenStream;
use crate::report::problem::Problem;
use crate::source::Shard;

pub(super) struct Discovery {
    schedule: ListingSchedule,
    task: JoinSet<Result<Vec<Shard>, Problem>>,
    has_listed: bool,
    /// An error that is not transient.
    pub(super) failure: Option<Problem>,
}

impl Discovery {
    pub(super) fn new() -> Self {
        let schedule = ListingSchedule::new(Instant::now());
        Self { schedule, task: JoinSet::new(), has_listed: false, failure: None }
    }

    pub(super) fn has_listed(&self) -> bool {
        self.has_listed
    }

    /// Makes a listing due now. [`Self::has_listed`] is false until one returns.
    pub(super) fn list_again(&mut self) {
        self.has_listed = false;
        self.schedule.make_due(Instant::now());
    }

    /// Starts a listing if one is due; at most one runs at a time. Returns when the next is due, or `None` while one is
    /// in progress, whose result `next` delivers. `rng` adds jitter, so that runs do not list at the same moment.
    pub(super) fn list_if_due(
        &mut self,
        context: &Arc<Context>,
        calls: &Arc<StreamCalls>,
        stream: &Arc<OpenStream>,
        shards: &ShardTable,
        rng: &mut fastrand::Rng,
    ) -> Option<Instant> {
        if !self.task.is_empty() {
            return None;
        }

        // Listings come sooner while shards are unresolved: ended with no child listed, or unfinished but not listed.
        let now = Instant::now();
        let unresolved = shards.unresolved();
        let mut due = self.schedule.due_at(&unresolved);
        // A deadline is set once this run has read a record that the stream's row counts as expired. That correction of
        // the retention is stored with a listing, and a short run would have no second one.
        if let Some(longest_wait) = stream.listing_deadline() {
            due = due.min(self.schedule.sent_at() + longest_wait);
        }
        if now < due {
            return Some(due);
        }

        self.schedule.note_sent(now, unresolved, rng.f64());
        let context = context.clone();
        let calls = calls.clone();
        let stream = stream.clone();
        // With these, the listing finds out whether a disabled stream has been read to its end.
        let finished = shards.finished_if_none_is_readable();
        let listing = async move {
            contain_panic(&context, list_shards(&context, &stream, &calls, finished)).await
        };
        self.task.spawn(listing.in_current_span());
        None
    }

    /// Whether a listing that is in progress or due soon may show shards that the last one lacked.
    pub(super) fn expects_shards(&self, shards: &ShardTable) -> bool {
        let unresolved = shards.unresolved();
        let is_listing = !self.task.is_empty();
        self.schedule.may_resolve(&unresolved) || (is_listing && !unresolved.is_empty())
    }

    /// Waits for a listing to end, forever if none is in progress. Returns its shards and when it was sent, or sets
    /// `failure`. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<(Vec<Shard>, Instant)> {
        let Some(Ok(result)) = self.task.join_next().await else { return pending().await };
        self.has_listed = true;
        match result {
            Ok(shards) => {
                tracing::debug!(shards = shards.len(), "listed");
                Some((shards, self.schedule.sent_at()))
            }
            Err(problem) => {
                self.failure = Some(problem);
                None
            }
        }
    }

    pub(super) async fn shut_down(&mut self) {
        self.task.shutdown().await;
    }
}
