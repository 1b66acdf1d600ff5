//! The age of a shard's stored position, which decides whether a gap is suspected when the shard is opened. Pure.
//!
//! A gap is suspected if the position is before the horizon. A probe then drops the stored iterator and reopens the
//! shard before that position, to see if its record is still there.

use super::StartTerms;
use crate::engine::gap::WantedFrom;
use crate::engine::timing::CLOCK_RESOLUTION;
use crate::lease::{Resume, Row};
use crate::record::position::is_ahead;
use crate::source::profile::TipEvidence;
use crate::time::Timestamp;

/// If the position is before the horizon, returns the time up to which the shard is done, which starts a probe. Returns
/// `None` if no probe is needed, or if the position's time or the retention is unknown.
pub(super) fn expired_position(
    row: &Row,
    resume: &Resume,
    terms: &StartTerms,
) -> Option<Timestamp> {
    let read_to = row.passed_at().max(resume.empty_at);
    let position = read_to.or(resume.waits_since)?;
    // Nothing before the waiting record is left to handle, so `done_at` may be after the horizon. The last line still
    // tests `position`, because reading resumes there, and the service may reject it once it has expired.
    let done_at = position.max(resume.waits_since.unwrap_or(position));
    let horizon = terms.now - terms.retention?;

    // DynamoDB Streams reports no lag, so its empty pages never move the position. They move `waits_since` instead,
    // whenever the shard seems to have no more records. While that time is retained and the iterator is recent enough
    // to use, a probe would only drop the iterator, and every run would read the same empty pages.
    let can_resume = terms.profile.tip != TipEvidence::Lag
        && done_at > horizon
        && resume.iterator.as_ref().is_some_and(|issued| terms.is_fresh(issued));
    if position < horizon && !can_resume { Some(done_at) } else { None }
}

/// Since when the records of a shard without a checkpoint have been waiting, if it is to be read `since` a time. That
/// is normally now. A time before the horizon makes the reader suspect a gap.
pub(super) fn waiting_since(row: &Row, since: Option<Timestamp>, terms: &StartTerms) -> Timestamp {
    // The epoch stands for the oldest record, and is no start time.
    let start_time = since.filter(|since| *since > Timestamp::default());
    // Nothing arrived before the stream was created. A creation time in the future is wrong, and would hide a gap.
    let created_at = terms.created_at.filter(|at| !is_ahead(*at, terms.now));
    let start_time = start_time.map(|time| time.max(created_at.unwrap_or(time)));

    // An operator has reset the shard, and no run has started it since. The records are wanted from the chosen time or,
    // after a reset to the oldest record, from the moment of the reset (`reset_at`).
    if row.is_newly_reset() {
        let Some(wanted_from) = start_time.or(terms.reset_at) else { return terms.now };
        let has_expired = terms.retention.is_some_and(|all| wanted_from < terms.now - all);
        return if has_expired && terms.is_young { terms.now } else { wanted_from };
    }

    let Some(retention) = terms.retention else { return terms.now };
    let horizon = terms.now - retention;
    // An earlier run has started the shard, only from another start position, so it has not been left unread.
    if row.is_begun_by_us() {
        return terms.now;
    }
    // A parent has expired with wanted records. Its child must report that gap, however young it is, so the result is
    // before the horizon even if the time from which they were wanted is later or unknown.
    if let Some(WantedFrom(parent_wanted_from)) = terms.lost_parent {
        let expired = horizon - CLOCK_RESOLUTION;
        return parent_wanted_from.map_or(expired, |from| from.min(expired));
    }
    if terms.is_young {
        return terms.now;
    }

    // No row shows that this old shard was ever read. Records that had expired when the stream was first opened were
    // reported then. A bounded read whose start was still retained then wants everything from that start.
    let wanted_from = match start_time.or(since) {
        Some(since) if terms.until.is_some() && since >= terms.opened_at - retention => since,
        Some(since) => since.max(terms.opened_at),
        None => terms.opened_at,
    };
    // An expired result is at most `opened_at`, by which the caller recognises that the row may merely be deleted.
    if wanted_from < horizon { wanted_from.min(terms.opened_at) } else { terms.now }
}
