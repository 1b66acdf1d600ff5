//! The requests that a run's cancelled calls have [left](super::left_calls) on one shard.
//!
//! After a lost lease, each open request is *kept* by a task of its own, which only learns when the function has ended.
//! If the run acquires the shard again, a reply thus ends its wait. Dropping the list cuts the requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::budget::Budget;
use crate::handler::{LeftRequest, PendingReply};
use crate::time::Timestamp;

#[derive(Default)]
pub(super) struct KeptRequests(Vec<KeptRequest>);

struct KeptRequest {
    /// The expiry from which another run must wait for it.
    expiry: Timestamp,
    ends_by: Instant,
    has_ended: CancellationToken,
    _task: Option<AbortOnDropHandle<()>>,
}

impl KeptRequests {
    /// Adds a `request` from whose `expiry` other runs must wait. Its body counts in the `budget` while it is open.
    pub(super) fn keep(&mut self, request: LeftRequest, expiry: Timestamp, budget: &Arc<Budget>) {
        let LeftRequest { ends_by, reply, .. } = request;
        let has_ended = CancellationToken::new();
        let task = reply.map(|PendingReply { shows_end, bytes }| {
            let memory = budget.take_from_pages(bytes);
            let has_ended = has_ended.clone();
            AbortOnDropHandle::new(tokio::spawn(async move {
                if timeout_at(ends_by, shows_end).await == Ok(true) {
                    has_ended.cancel();
                }
                drop(memory);
            }))
        });
        self.0.retain(KeptRequest::may_be_running);
        self.0.push(KeptRequest { expiry, ends_by, has_ended, _task: task });
    }

    fn running(&self) -> impl Iterator<Item = &KeptRequest> {
        self.0.iter().filter(|request| request.may_be_running())
    }

    /// How much longer a function may be running, if one may. A reply can end it sooner.
    pub(super) fn longest_wait(&self) -> Option<Duration> {
        self.running().map(|request| request.ends_by - Instant::now()).max()
    }

    /// The expiry from which another run must wait, if a function may be running.
    pub(super) fn expiry(&self) -> Option<Timestamp> {
        self.running().map(|request| request.expiry).max()
    }

    /// Completes when the functions that may be running now have ended.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let ends = Vec::from_iter(self.running().map(|it| (it.ends_by, it.has_ended.clone())));
        async move {
            for (ends_by, has_ended) in ends {
                let _ = timeout_at(ends_by, has_ended.cancelled()).await;
            }
        }
    }
}

impl KeptRequest {
    fn may_be_running(&self) -> bool {
        !self.has_ended.is_cancelled() && Instant::now() < self.ends_by
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// §read-ahead-in-bounds
    #[seeded::test]
    async fn body_counts_in_the_budget_until_its_request_ends() {
        let secs = Duration::from_secs;
        // A reply, a server error, and no outcome before the function's end.
        for (outcome_after, shows_end, is_running) in
            [(2, true, false), (2, false, true), (900, true, false)]
        {
            let budget = Budget::new(8_000);
            let sent_at = Instant::now();
            let shows_end = Box::pin(async move {
                sleep(secs(outcome_after)).await;
                shows_end
            });
            let reply = Some(PendingReply { shows_end, bytes: 500 });
            let request = LeftRequest { sent_at, ends_by: sent_at + secs(40), reply };
            let mut kept = KeptRequests::default();
            kept.keep(request, Timestamp::from_secs(1), &budget);

            sleep(secs(1)).await;
            assert_eq!((budget.used(), kept.longest_wait()), (500, Some(secs(39))));
            sleep(secs(outcome_after.min(40))).await;
            assert_eq!((budget.used(), kept.expiry().is_some()), (0, is_running));
        }
    }
}
