//! A reset as the operator has asked for it, which `--rewind-only` may have to plan twice.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::reset::{ResetPlan, ResetTo};
use super::snapshot::Snapshot;
use super::survey::Survey;
use super::{StreamContext, ToolError, effect, reset};

/// Where the shards are to go.
pub(crate) enum ResetTarget<'a> {
    Saved(&'a Snapshot),
    Named(ResetTo),
}

pub(crate) struct ResetRequest<'a> {
    pub(crate) context: &'a StreamContext,
    pub(crate) target: ResetTarget<'a>,
    /// Empty for all shards.
    pub(crate) shards: &'a [String],
}

impl ResetRequest<'_> {
    pub(crate) async fn plan(&self, survey: &Survey) -> Result<ResetPlan, ToolError> {
        let Self { context, target, shards } = self;
        match target {
            ResetTarget::Saved(snapshot) if shards.is_empty() => snapshot.plan(survey),
            ResetTarget::Saved(snapshot) => snapshot.moves_of(survey, shards).map(ResetPlan::from),
            ResetTarget::Named(to) => reset::plan(context, survey, shards, to).await,
        }
    }

    /// Waits until no record can arrive that `plan` would pass. Rows can change meanwhile, so it then returns a new
    /// survey and a new plan. `announce` is called before a wait, with its length.
    pub(crate) async fn wait_for_late_records(
        self,
        survey: Survey,
        plan: ResetPlan,
        announce: impl FnOnce(Duration) -> Result<(), ToolError>,
    ) -> Result<(Survey, ResetPlan), ToolError> {
        let began = Instant::now();
        let wait = effect::late_record_wait(self.context, &survey, &plan.moves).await?;
        if wait.is_zero() {
            return Ok((survey, plan));
        }
        // The wait counts from the survey, so it includes the time that the search has taken.
        let left = wait.saturating_sub(began.elapsed());
        if !left.is_zero() {
            announce(left)?;
            sleep_until(began + wait).await;
        }

        let target = match self.target {
            ResetTarget::Named(to) => ResetTarget::Named(to.fixed(&survey)),
            saved @ ResetTarget::Saved(_) => saved,
        };
        let survey = match survey.recreated {
            Some(_) => Survey::read_allowing_recreation(self.context).await?,
            None => Survey::read(self.context).await?,
        };
        let plan = Self { target, ..self }.plan(&survey).await?;
        Ok((survey, plan))
    }
}
