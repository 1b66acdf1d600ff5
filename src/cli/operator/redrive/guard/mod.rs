//! Stops a redrive whose records could reach the handler after newer ones of their keys (§redrive-not-overtaken).
//!
//! The guard goes by the rows alone. They show how far the reader has got, but not which keys it has met, so the guard
//! also stops where the reader has only handled other keys, or has given further batches up.
//!
//! This file reads the facts about each batch, and [`decision`] judges them.

mod decision;

use self::decision::{Decision, Facts, Reason, decide};
use super::order::has_gone_on;
use super::parked::Parked;
use super::{HandlingSettings, Pass, RecordState, Redrive, StoredBatch, Unconfirmed};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{ErrorKind, Exit, ToolError};
use crate::lineage::Rows;
use crate::record::{Record, SequenceNumber};
use crate::report::problem::Signature;

const MAY_HAVE_NEWER_VALUES: &str = "so the handler may already have newer values for their keys";

/// The records of a batch that a redrive would deliver, and whose keys are not parked.
struct Unprotected {
    records: Vec<Record>,
    /// The last record that was given up together with them.
    end: Option<SequenceNumber>,
}

impl Redrive<'_> {
    /// [`Self::require_not_overtaken`], if the `settings` ask for it.
    pub(super) async fn guard_order(
        &mut self,
        settings: &HandlingSettings,
    ) -> Result<(), ToolError> {
        if !settings.stops_at_overtaken {
            return Ok(());
        }
        self.require_not_overtaken(settings.unconfirmed).await
    }

    /// Fails if a collected record's key is not parked, unless the reader is at rest, and not past that record's batch.
    /// A live pass of `--unpark` instead moves its cutoff before a batch that lacks only the pause.
    pub(crate) async fn require_not_overtaken(
        &mut self,
        unconfirmed: Unconfirmed,
    ) -> Result<(), ToolError> {
        // Each pass of `--unpark` has just read the parked keys, and another read would prolong its pause. But
        // the keys of other rows protect no record.
        let has_fresh_keys = self.mode.pass.precedes_release() && !self.mode.has_other_rows;
        if !self.list.batches.iter().any(|batch| !has_fresh_keys || self.is_unparked(batch)) {
            return Ok(());
        }
        // The reader may have gone on, and keys may have been released, while the batches were collected or edited.
        let survey = Survey::read_allowing_recreation(self.context).await?;
        let parked = Parked::of(&survey);
        self.forget_states();

        // One batch is read at a time, because a moved cutoff spares the reads of later ones.
        for batch in self.doubtful_batches(&parked) {
            let facts = Box::pin(self.read_facts(&batch, &survey, &parked, unconfirmed)).await?;
            let Some(facts) = facts else { continue };
            match decide(facts, self.mode.pass) {
                Decision::Allow => {}
                Decision::Postpone { cutoff } => self.mode.pass = Pass::Live { cutoff },
                Decision::Refuse(reason) => {
                    return Err(self.refusal(reason, &survey, &batch.shard));
                }
            }
        }
        Ok(())
    }

    /// Whether `batch` had a record whose key was not parked when it was collected.
    fn is_unparked(&self, batch: &StoredBatch) -> bool {
        self.list.unparked.contains(&batch.id)
    }

    /// The batches that may have a record whose key is not among the `parked` ones.
    fn doubtful_batches(&self, parked: &Parked) -> Vec<StoredBatch> {
        let has_released_keys = !parked.includes(&self.list.parked);
        let checks_all = has_released_keys || self.mode.has_other_rows;
        self.list.batches.iter().filter(|it| checks_all || self.is_unparked(it)).cloned().collect()
    }

    /// Returns `None` if the guard has nothing to decide about `batch`.
    async fn read_facts(
        &mut self,
        batch: &StoredBatch,
        survey: &Survey,
        parked: &Parked,
        unconfirmed: Unconfirmed,
    ) -> Result<Option<Facts>, ToolError> {
        // A reader with other rows ignores the parked keys of these.
        let is_left_behind = self.mode.has_other_rows && !batch.is_of_local_run;
        let parked = if is_left_behind { &Parked::default() } else { parked };
        let Unprotected { records, end } = match self
            .find_unprotected(batch, parked, unconfirmed)
            .await
        {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(None),
            // The batch is reported in its turn, and no redrive delivers it.
            Err(error) if matches!(error.kind, ErrorKind::Unreadable { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };

        let shard = &batch.shard;
        let is_passed = |record: &Record| {
            has_gone_on(survey, shard, record, end.as_ref().unwrap_or(&record.sequence))
        };
        Ok(Some(Facts {
            is_left_behind,
            is_passed: records.iter().any(is_passed),
            is_held: survey.row(shard).is_some_and(|row| row.is_live(survey.now)),
            pause: survey.pause,
            is_recreated: survey.recreated.is_some(),
            given_up_at: batch.given_up_at,
        }))
    }

    /// Returns `None` if `batch` has no [`Unprotected`] record.
    async fn find_unprotected(
        &mut self,
        batch: &StoredBatch,
        parked: &Parked,
        unconfirmed: Unconfirmed,
    ) -> Result<Option<Unprotected>, ToolError> {
        // This table's reader has no part in a local trial.
        let is_of_trial =
            batch.is_of_local_run && batch.table.as_deref() != self.context.table_name();
        if is_of_trial || self.mode.pass.is_too_new(batch.given_up_at) {
            return Ok(None);
        }
        // `delete` passes over the marked user records of an aggregate, but delivers the others.
        let states = match unconfirmed {
            Unconfirmed::Delete => self.states_without_marked(batch).await?,
            Unconfirmed::Keep | Unconfirmed::Apply => self.states(batch).await?,
        };
        let mut records = Vec::new();
        for (record, state) in states {
            let is_due = state == RecordState::Failed
                || (matches!(state, RecordState::InDoubt(_)) && unconfirmed == Unconfirmed::Apply);
            // A record without a key has no order to keep.
            if is_due && record.partition_key.is_some() && !parked.protects(&record) {
                records.push(record);
            }
        }
        if records.is_empty() {
            return Ok(None);
        }
        let document = self.document(batch).await?;
        Ok(Some(Unprotected { records, end: self.list.end_of(&document) }))
    }

    fn refusal(&self, reason: Reason, survey: &Survey, shard: &str) -> ToolError {
        let could = "so newer records could reach the handler before these";
        let (text, kind) = match reason {
            Reason::NotPaused => {
                (format!("the stream is not paused, {could}"), ErrorKind::NotPaused)
            }
            Reason::StillHeld => {
                (format!("a run still holds {shard}, {could}"), ErrorKind::NotPaused)
            }
            Reason::GonePast => {
                let text =
                    format!("the reader has gone past these records, {MAY_HAVE_NEWER_VALUES}");
                let start = self.list.batches.iter().map(StoredBatch::replay_start).min();
                let replay_start = if survey.has_parked_keys() { None } else { start };
                (text, ErrorKind::Overtaken { replay_start })
            }
            Reason::OtherRows => {
                let text = format!(
                    "the reader uses another lease table or namespace than these records, {MAY_HAVE_NEWER_VALUES}"
                );
                (text, ErrorKind::Overtaken { replay_start: None })
            }
        };
        ToolError::new(Exit::Refused, text).with_kind(kind).with_signature(Signature::CauseOnly)
    }
}
