//! Decides whether a reset needs records that the stream no longer has. Pure.

use std::ops::Range;

use super::edits::Place;
use super::moves::Move;
use super::reset::ResetTo;
use super::reset_request::{ResetRequest, ResetTarget};
use super::survey::Survey;
use crate::record::position::Position;
use crate::time::Timestamp;

/// The arrival times of the records that the request's `moves` should deliver, but that are past retention.
pub(crate) fn expired_period(
    survey: &Survey,
    request: &ResetRequest<'_>,
    moves: &[Move],
) -> Option<Range<Timestamp>> {
    // No record is older than its stream.
    let created_at = survey.description.created_at.unwrap_or_default();
    let period = needed_since(survey, request, moves)?.max(created_at)..survey.retained_since();
    (!period.is_empty()).then_some(period)
}

/// The arrival time from which the operator expects every record, if there is one.
fn needed_since(survey: &Survey, request: &ResetRequest<'_>, moves: &[Move]) -> Option<Timestamp> {
    match &request.target {
        ResetTarget::Saved(snapshot) => {
            let unfinished = moves.iter().filter(|it| !matches!(it.to, Place::End { .. }));
            let mut shards = Vec::from_iter(unfinished.map(|planned| &planned.shard));
            if request.shards.is_empty() {
                // A shard that has left the stream gets no move, but its records were needed too.
                shards.extend(snapshot.expired(survey));
            }
            shards.into_iter().map(|shard| snapshot.unread_since(survey, shard)).min()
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
