//! The age of a shard's stored position, which decides whether a gap is suspected when the shard is opened. Pure.

use super::StartTerms;
use crate::engine::timing::CLOCK_RESOLUTION;
use crate::lease::{Resume, Row};
use crate::record::position::is_ahead;
use crate::source::profile::TipEvidence;
use crate::time::Timestamp;

/// The time up to which the shard is done, if its position is older than the retention.
pub(super) fn expired_position(
    row: &Row,
    resume: &Resume,
    terms: &StartTerms,
) -> Option<Timestamp> {
    let position = row.passed_at().max(resume.empty_at).or(resume.waits_since)?;
    // The record that waits after the position may still be there.
    let done_at = position.max(resume.waits_since.unwrap_or(position));
    let horizon = terms.now - terms.retention?;
    // Empty pages never move the position. A probe would drop the iterator, and every run would read the same ones.
    let is_fresh = |at: Timestamp| terms.now.since(at) < terms.profile.stored_iterator_age;
    let can_resume = terms.profile.tip != TipEvidence::Lag
        && done_at > horizon
        && resume.iterator.as_ref().is_some_and(|issued| is_fresh(issued.at));
    (position < horizon && !can_resume).then_some(done_at)
}

/// Since when the records of a shard without a position have been waiting, if it is to be read `since` a time.
///
/// That is normally now. If no row shows that an old shard was ever read, they have waited since the stream was opened.
/// A shard that follows a lost parent takes that one's time, and so begins with a gap.
pub(super) fn waiting_since(row: &Row, since: Option<Timestamp>, terms: &StartTerms) -> Timestamp {
    // The epoch stands for the trim horizon. Nothing arrived before the stream was created.
    let time = since.filter(|since| *since > Timestamp::default());
    let created_at = terms.created_at.filter(|at| time.is_some() && !is_ahead(*at, terms.now));
    if row.is_newly_reset() {
        let wanted_from = time.max(created_at).or(terms.reset_at);
        // A young shard has lost nothing, however long ago that was.
        let has_expired =
            |from: &Timestamp| terms.retention.is_some_and(|all| *from < terms.now - all);
        return wanted_from
            .filter(|from| !(terms.is_young && has_expired(from)))
            .unwrap_or(terms.now);
    }
    let since = since.max(created_at);
    let Some(retention) = terms.retention else { return terms.now };
    if let Some(parent) = terms.lost_parent.filter(|_| !row.is_begun_by_us()) {
        let expired = terms.now - retention - CLOCK_RESOLUTION;
        return parent.0.map_or(expired, |from| from.min(expired));
    }
    // A replay wants everything from its start. What had expired before the stream was opened is reported then.
    let is_replay =
        |since: &Timestamp| terms.until.is_some() && *since >= terms.opened_at - retention;
    let wanted_from = since.filter(is_replay).or(since.max(Some(terms.opened_at)));
    let is_unread = !row.is_begun_by_us() && !terms.is_young;
    let expired = wanted_from.filter(|from| is_unread && *from < terms.now - retention);
    expired.map_or(terms.now, |from| from.min(terms.opened_at))
}
