//! The plan of a reset: which rows get which position, so that no other shard's reading changes (§reset-is-exact).

use std::collections::BTreeSet;

use super::edits::Place;
use super::moves::Move;
use super::survey::Survey;
use super::{Exit, Operator, ToolError};
use crate::engine::coordinator::lineage::Rows;
use crate::position::Position;
use crate::record::SequenceNumber;
use crate::stream::tip::MOMENT;
use crate::time::Timestamp;

/// Where the operator wants reading to begin.
#[derive(Clone, Debug)]
pub(crate) enum ResetTo {
    Position(Position),
    At(SequenceNumber),
    After(SequenceNumber),
}

impl Survey {
    /// A time after all that had arrived when the stream was described: Kinesis tells its time in whole seconds.
    pub(super) fn latest(&self) -> Timestamp {
        self.stream_time() + MOMENT
    }

    /// The time that a position stands for, if reading can begin there.
    pub(super) fn time_of(&self, position: Position) -> Result<Timestamp, ToolError> {
        let (key, latest, horizon) = (&self.key, self.latest(), self.horizon());
        let wrong = match position {
            Position::AtTimestamp(time) if time > latest => {
                format!(
                    "{time} is ahead of the clock of stream {key} ({latest}): give an earlier time, or latest"
                )
            }
            Position::AtTimestamp(time) if time < horizon => {
                format!(
                    "stream {key} reaches back to {horizon}, not to {time}: give a later time, or trim_horizon"
                )
            }
            _ => return Ok(position.time().unwrap_or(latest)),
        };
        Err(ToolError::new(Exit::Usage, wrong))
    }
}

impl Operator {
    /// Plans a reset of these shards; of all, if none is named.
    pub(crate) async fn plan_reset(
        &self,
        survey: &Survey,
        shards: &[String],
        to: &ResetTo,
    ) -> Result<Vec<Move>, ToolError> {
        shards.iter().try_for_each(|shard| survey.shard(shard).map(drop))?;
        let place = match (to, shards) {
            (ResetTo::Position(position), _) => Place::From(survey.time_of(*position)?),
            (ResetTo::At(sequence), [shard]) => {
                self.before(shard, &self.record(shard, sequence).await?).await?
            }
            (ResetTo::After(sequence), [shard]) => {
                Place::After(sequence.clone(), self.record(shard, sequence).await?.arrived_at)
            }
            _ => {
                let text = "a sequence number belongs to one shard: give --shard exactly once";
                return Err(ToolError::new(Exit::Usage, text));
            }
        };
        if shards.is_empty() {
            return of_all(survey, &place);
        }
        let shards = shards.iter().map(String::as_str).collect();
        // What follows a record, or the horizon, includes all of the children anyway.
        if matches!(to, ResetTo::Position(Position::Latest | Position::AtTimestamp(_))) {
            refuse_inheritance(survey, &shards)?;
        }
        refuse_left_out_generation(survey, &shards)?;
        of_some(survey, &shards, &place)
    }
}

fn of_all(survey: &Survey, place: &Place) -> Result<Vec<Move>, ToolError> {
    let is_left_out = |id: &&String| !survey.shards.contains_key(*id) && survey.is_in_stream(id);
    if let Some(shard) = survey.rows.keys().find(is_left_out) {
        let text = format!(
            "the listing of stream {} leaves out {shard}, which cannot be past retention yet: try again, or \
             name the shards with --shard",
            survey.key
        );
        return Err(ToolError::new(Exit::Failed, text));
    }
    Ok(survey.shards.keys().map(|shard| Move::new(survey, shard, place.clone())).collect())
}

/// A child without a position would inherit the time, and skip its own records up to it (§children-inherit).
fn refuse_inheritance(survey: &Survey, shards: &BTreeSet<&str>) -> Result<(), ToolError> {
    let has_own = |id: &str| {
        survey.row(id).is_some_and(|row| row.checkpoint.is_some() || row.start_at.is_some())
    };
    let mut children = shards.iter().flat_map(|shard| survey.children(shard));
    let Some(child) = children.find(|id| !shards.contains(id) && !has_own(id)) else {
        return Ok(());
    };
    let text = format!(
        "{child} of stream {} has no position of its own, and would start at that time as its parent does: \
         name it with --shard too, or reset it first",
        survey.key
    );
    Err(ToolError::new(Exit::Refused, text))
}

/// A shard waits only for its own parents: through a finished one, it would be replayed beside its grandparent.
fn refuse_left_out_generation(survey: &Survey, shards: &BTreeSet<&str>) -> Result<(), ToolError> {
    let ancestors = survey.ancestors(shards.iter().copied());
    let mut children = shards.iter().flat_map(|shard| survey.children(shard));
    let is_between =
        |id: &&str| ancestors.contains(id) && !shards.contains(id) && survey.is_finished(id);
    let Some(between) = children.find(is_between) else { return Ok(()) };
    let text = format!(
        "{between} of stream {} is finished and lies between the named shards, which could be replayed out of \
         order: name it with --shard too",
        survey.key
    );
    Err(ToolError::new(Exit::Refused, text))
}

/// An ancestor without a row counts as finished exactly if a shard below it was begun (§parents-first). A reset can
/// remove that evidence, or forge it.
fn of_some(
    survey: &Survey,
    shards: &BTreeSet<&str>,
    place: &Place,
) -> Result<Vec<Move>, ToolError> {
    let mut moves = Vec::new();
    // The time of an earlier reset was not inherited, and must not be passed on to a sibling.
    let rows = shards.iter().filter_map(|shard| survey.row(shard));
    let since = rows.filter(|row| row.start_at.is_none()).filter_map(|row| row.since).min();
    let ancestors = survey.ancestors(shards.iter().copied());
    for ancestor in ancestors.difference(shards).filter(|id| !survey.rows.contains_key(**id)) {
        if survey.is_finished(ancestor) {
            let end = Move::new(survey, ancestor, Place::End { since });
            moves.push(end.note("an ancestor that counts as finished, and stays so"));
        } else if matches!(place, Place::After(..)) {
            let text = format!(
                "the ancestor {ancestor} in stream {} was never read, and a checkpoint below it would make it \
                 count as finished: reset it first",
                survey.key
            );
            return Err(ToolError::new(Exit::Refused, text));
        }
    }
    for shard in shards {
        let planned = Move::new(survey, shard, place.clone());
        let holds_up =
            survey.is_finished(shard) && survey.children(shard).any(|id| !shards.contains(id));
        moves.push(if holds_up {
            planned.note("its children wait for it, and are not replayed")
        } else {
            planned
        });
    }
    Ok(moves)
}
