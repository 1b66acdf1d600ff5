//! Decides whether a reset needs records that the stream no longer has. Pure.

use std::ops::Range;

use super::edits::Place;
use super::moves::Move;
use super::reset::ResetTo;
use super::reset_request::ResetTarget;
use super::survey::Survey;
use crate::record::position::Position;
use crate::time::Timestamp;

/// The arrival times of the records that the `moves` to `target` should deliver, but that are past retention.
pub(crate) fn expired_period(
    survey: &Survey,
    target: &ResetTarget<'_>,
    moves: &[Move],
) -> Option<Range<Timestamp>> {
    // No record is older than its stream.
    let created_at = survey.description.created_at.unwrap_or_default();
    let period = needed_since(survey, target, moves)?.max(created_at)..survey.retained_since();
    (!period.is_empty()).then_some(period)
}

/// The arrival time from which the operator expects every record, if there is one.
fn needed_since(survey: &Survey, target: &ResetTarget<'_>, moves: &[Move]) -> Option<Timestamp> {
    match target {
        ResetTarget::Saved(snapshot) => {
            let unfinished = moves.iter().filter(|it| !matches!(it.to, Place::End { .. }));
            unfinished.map(|planned| snapshot.unread_since(survey, &planned.shard)).min()
        }
        ResetTarget::Named(ResetTo::Position(Position::AtTimestamp(time))) => Some(*time),
        // This normally asks for whatever is left. But no record of a recreated stream has been read yet.
        ResetTarget::Named(ResetTo::Position(Position::TrimHorizon))
            if survey.recreated.is_some() =>
        {
            survey.description.created_at
        }
        // If a record was named, the plan has found it in the stream.
        ResetTarget::Named(_) => None,
    }
}
