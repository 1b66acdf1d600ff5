//! A shard's pending call, and the first record that it has not finished.

use super::backlog::{user_records, visit_backlog};
use super::survey::Survey;
use super::{StreamContext, ToolError};
use crate::lease::pending::PendingCall;
use crate::lineage::Rows;
use crate::record::Record;

impl Survey {
    pub(crate) fn pending_call(&self, shard: &str) -> Option<&PendingCall> {
        // An owner that crashed has left its last report in the row.
        if !self.row(shard)?.is_live(self.now) {
            return None;
        }
        self.extras.get(shard)?.pending.as_ref()
    }
}

/// Reads the call's first unfinished record. `None` if it has none, or if that has expired.
pub(crate) async fn first_unfinished(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    call: &PendingCall,
) -> Result<Option<Record>, ToolError> {
    let Some(first) = &call.first else { return Ok(None) };
    let mut found = None;
    // Records of other lanes may lie between the checkpoint and this one.
    let find = |record: Record| {
        if record.sequence != *first {
            return record.sequence < *first;
        }
        found = match call.sub_sequence {
            None => Some(record),
            index => user_records(record, None).find(|user| user.sub_sequence == index),
        };
        false
    };
    visit_backlog(context, survey, shard, find).await?;
    Ok(found)
}
