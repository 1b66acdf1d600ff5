//! Decides whether a command begins a new backfill, or continues one that is still valid (§backfill-continues).

use super::job::{Backfill, START_OVER, cannot_continue, refusal, running};
use super::row::{BackfillRow, Phase};
use super::spool::{OpenError, Spool};
use super::store;
use crate::cli::operator::{Exit, ToolError};
use crate::filter::Filter;

/// The latest backfill, and what the command does with it.
pub(crate) struct Start {
    pub(crate) row: BackfillRow,
    pub(crate) course: Course,
}

pub(crate) enum Course {
    /// `discarded` says why an interrupted scan is not continued.
    New { discarded: Option<String> },
    /// The scan or the delivery continues. `doubts` are the checks for which the row or the spool lacks the data.
    Continue { spool: Box<Spool>, doubts: Vec<String> },
    /// All is delivered, and only the pause is left.
    Resume,
}

impl Backfill<'_> {
    /// Changes nothing, but keeps the spool locked if it is to be used.
    ///
    /// # Errors
    /// If the latest backfill is running, or can be neither continued nor replaced without `--restart`.
    pub(crate) async fn examine(&self) -> Result<Start, ToolError> {
        let row = store::read_row(self.context).await?;
        let course = self.course(&row).await?;
        Ok(Start { row, course })
    }

    async fn course(&self, row: &BackfillRow) -> Result<Course, ToolError> {
        let restarts = self.settings.restarts;
        let new = Course::New { discarded: None };
        if !row.is_unfinished() {
            // A backfill that is finished and still has its pause was interrupted just before it resumed the stream.
            let is_finished = row.phase == Some(Phase::Finished);
            if restarts || !is_finished || !self.editor(row).owns_pause().await? {
                return Ok(new);
            }
            self.require_time(row)?;
            return self.require_written(row).await.map(|_| Course::Resume);
        }
        let spool = match Spool::open(&self.settings.spool_directory, &row.id) {
            Ok(spool) => Ok(spool),
            Err(OpenError::Locked) => return Err(running()),
            Err(OpenError::Unusable(why)) => Err(why),
        };
        // Even with the lock, because this spool may be a copy.
        self.require_stopped(row).await?;
        match (row.phase, spool) {
            _ if restarts || row.position.is_none() => Ok(new),
            (Some(Phase::Preparing), Ok(spool)) => self.continue_scan(row, spool).await,
            // Nothing is delivered yet, so starting afresh counts no item twice.
            (Some(Phase::Preparing), Err(why)) => Ok(Course::New { discarded: Some(why) }),
            (_, Ok(spool)) => self.continue_delivery(row, spool).await,
            // A process that waits for its credentials has no heartbeat, and could refill the view before the restart.
            (_, Err(why)) => Err(refusal(format!(
                "cannot continue the backfill, because {why}. To continue, repeat it on the same machine with the \
                 same --spool. To start over, make sure that its process has ended, and only then {START_OVER}"
            ))),
        }
    }

    async fn continue_scan(&self, row: &BackfillRow, spool: Spool) -> Result<Course, ToolError> {
        let discarded = |why: &str| Ok(Course::New { discarded: Some(why.to_owned()) });
        if spool.origin().is_none() {
            return discarded("an older release wrote its spool");
        }
        if !spool.is_begun() {
            return Ok(Course::New { discarded: None });
        }
        if self.settings.estimate.after_scanning(spool.scanned()) >= self.time_left(row) {
            return discarded("it is too old to finish in time");
        }
        match self.require_position(row).await {
            Err(error) if error.exit == Exit::Refused => {
                return discarded("the stream is no longer at its position");
            }
            verified => verified?,
        };
        self.require_same_filter(&spool)?;
        Ok(Course::Continue { spool: Box::new(spool), doubts: Vec::new() })
    }

    async fn continue_delivery(
        &self,
        row: &BackfillRow,
        spool: Spool,
    ) -> Result<Course, ToolError> {
        let Some(seal) = spool.seal().filter(|seal| seal.items == row.items) else {
            return Err(cannot_continue("its spool is an incomplete copy"));
        };
        self.require_time(row)?;
        self.require_position(row).await?;
        self.require_same_filter(&spool)?;
        if row.delivered == 0 {
            // The transaction tables may change until the first delivery.
            self.require_empty_views().await?;
        }
        let empty_views = self.require_written(row).await?;
        let mut doubts: Vec<_> = empty_views
            .iter()
            .map(|view| doubt(&format!("the table {view} was emptied or added")))
            .collect();
        // A spool without an origin does not show its filter.
        if spool.origin().is_none() && (seal.excluded > 0 || self.settings.filter.is_some()) {
            doubts.push(doubt("the filter has changed"));
        }
        Ok(Course::Continue { spool: Box::new(spool), doubts })
    }

    fn require_same_filter(&self, spool: &Spool) -> Result<(), ToolError> {
        // Parsed, so that other spacing is no change.
        let parsed = |text: &Option<String>| text.as_deref().map(|it| Filter::parse(it).ok());
        match spool.origin() {
            Some(origin) if parsed(&origin.filter) != parsed(&self.settings.filter_text) => {
                Err(cannot_continue("the filter has changed since it began"))
            }
            _ => Ok(()),
        }
    }
}

fn doubt(change: &str) -> String {
    format!("an older release worked on this backfill: if {change} since then, {START_OVER}")
}
