//! Keeps and logs a run's part in a change of deployment (§new-deployment-takes-over).

use super::plan::{Plan, Succession};
use crate::engine::context::Context;
use crate::engine::timing::TAKE_OVER_PERIOD;
use crate::lease::extras::FullRow;

/// Whether the run has just begun, and may take over from earlier deployments.
pub(super) fn is_starting(context: &Context) -> bool {
    context.run.began.elapsed() < TAKE_OVER_PERIOD
}

/// Drops a failure that a superseded run stored. The new deployment may have fixed it, and retries at once.
pub(super) fn without_superseded_failure(context: &Context, mut found: FullRow) -> FullRow {
    // A released row has no owner, but its load still names the last one.
    let last_owner = found.extras.load.as_ref().map(|load| &load.owner);
    if found.row.failure.is_some()
        && is_starting(context)
        && last_owner.is_some_and(|owner| context.owner.supersedes(owner))
    {
        found.row.failure = None;
    }
    found
}

impl Succession {
    /// Remembers, and logs once, that the run is superseded, and the first run that it takes over from. The later plans
    /// of all its streams read both: where the load needs several runs, each new run replaces only one old one.
    pub(super) fn note_plan(&mut self, context: &Context, plan: &Plan) {
        if let (None, Some(by)) = (&self.superseded_by, &plan.superseded_by) {
            tracing::info!(
                event = "run_superseded", %by,
                "a changed deployment is taking over; this run acquires nothing more, and ends once it holds no shard"
            );
            self.superseded_by = Some(by.clone());
        }

        let mut holders = plan.claim.iter().map(|(_, holder)| holder);
        if self.taking_over_from.is_none()
            && let Some(from) = holders.find(|holder| context.owner.supersedes(holder))
        {
            tracing::info!(
                event = "taking_over", %from,
                "claiming the shards of a run with earlier code or settings"
            );
            self.taking_over_from = Some(from.clone());
        }
    }
}

#[cfg(test)]
mod tests;
