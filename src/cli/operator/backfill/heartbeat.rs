//! Shows other commands that a backfill is running, and stops it when it must not go on.

use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use indicatif::HumanBytes;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::job::{Backfill, refusal, running, superseded};
use super::row::{BackfillRow, Phase};
use super::spool::{self, SharedSpool};
use super::store;
use crate::cli::operator::delivery::Precondition;
use crate::cli::operator::{Exit, StreamContext, ToolError, credentials};
use crate::util::sync::lock;

const INTERVAL: Duration = Duration::from_secs(3);

/// A backfill whose heartbeat is this old has stopped.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);

/// How often another process's heartbeat is read.
const POLL: Duration = Duration::from_secs(1);

/// Checks that no other process has taken over since this one wrote `row`. That can happen whenever the heartbeat
/// lapses, as during a prompt for credentials, and the next beat would come too late to prevent a call.
pub(super) struct Unreplaced<'a> {
    pub(super) context: &'a StreamContext,
    pub(super) row: BackfillRow,
}

#[async_trait(?Send)]
impl Precondition for Unreplaced<'_> {
    async fn check(&self) -> Result<(), ToolError> {
        let Self { context, row } = self;
        // Otherwise the call itself could start a prompt, after this check.
        let has_keys = credentials::renew().await;
        // No process takes over from a recent heartbeat, so a steady delivery needs no read.
        if has_keys && row.heartbeat.is_some_and(|beat| context.store.now().since(beat) < INTERVAL)
        {
            return Ok(());
        }
        let stored = store::read_row(context).await?;
        let is_unchanged = stored.is_same_phase(row) && stored.delivered == row.delivered;
        if is_unchanged { Ok(()) } else { Err(superseded()) }
    }
}

impl Backfill<'_> {
    /// Does the `work` of the backfill `id`. If a check fails meanwhile, the work is stopped as by a signal.
    pub(super) async fn with_heartbeat(
        &self,
        id: &str,
        spool: &SharedSpool,
        work: impl AsyncFnOnce(&Backfill<'_>) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        let job = Backfill { clock: self.clock.clone(), stop: self.stop.child_token(), ..*self };
        let mut work = pin!(work(&job));
        let checks = async {
            let mut delivered = None;
            loop {
                // From the beat's start, so that slow or lost replies do not add up to the heartbeat's timeout.
                let next = Instant::now() + INTERVAL;
                match self.beat(id, spool, &mut delivered).await {
                    Err(error) if !error.is_transient => return error,
                    _ => sleep_until(next).await,
                }
            }
        };
        let error = tokio::select! {
            biased;
            result = &mut work => return result,
            error = checks => error,
        };
        // The work is not dropped, so that a call in progress ends and its items are counted.
        job.stop.cancel();
        let _ = work.await;
        Err(error)
    }

    /// `delivered` is the count at the last beat.
    async fn beat(
        &self,
        id: &str,
        spool: &SharedSpool,
        delivered: &mut Option<u64>,
    ) -> Result<(), ToolError> {
        let row = store::read_row(self.context).await?;
        if row.id != id || !row.is_unfinished() {
            return Err(superseded());
        }
        let mut edits = vec![BackfillRow::heartbeat_annotation(Some(self.context.store.now()))];
        if row.phase == Some(Phase::Preparing) {
            self.require_disk_space()?;
            edits.push(BackfillRow::items_annotation(lock(spool).scanned()));
        }
        store::annotate(self.context, &row, &edits).await;
        self.require_pause(&row).await?;

        let is_stalled = *delivered == Some(row.delivered);
        *delivered = Some(row.delivered);
        // An operator who repairs the handler during its retries may empty the view too. A failed read proves nothing.
        if is_stalled
            && let Ok(Err(error)) = timeout(INTERVAL, self.require_written(&row)).await
            && error.exit == Exit::Refused
        {
            return Err(error);
        }
        Ok(())
    }

    /// The plan's check is not enough, because a table may be far larger than its description says.
    fn require_disk_space(&self) -> Result<(), ToolError> {
        let directory = &self.settings.spool_directory;
        let free = spool::free_bytes(directory)?;
        if free >= self.settings.disk_reserve {
            return Ok(());
        }
        Err(refusal(format!(
            "{directory:?} has only {} free: make room, or move the spool to another directory and give that in \
             --spool",
            HumanBytes(free)
        )))
    }

    /// Waits until the heartbeat in `row` has timed out, and fails if it advances instead.
    pub(super) async fn require_stopped(&self, row: &BackfillRow) -> Result<(), ToolError> {
        let Some(last) = row.heartbeat else { return Ok(()) };
        let age = self.context.store.now().since(last);
        let deadline = Instant::now() + HEARTBEAT_TIMEOUT.saturating_sub(age);
        while Instant::now() < deadline {
            sleep(POLL).await;
            match store::read_row(self.context).await?.heartbeat {
                Some(latest) if latest == last => {}
                Some(_) => return Err(running()),
                None => break,
            }
        }
        Ok(())
    }
}
