//! Which rows can be deleted without any run reading differently (§clean-changes-no-position).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::check::{Access, Probe};
use super::receipts::is_for_redrives;
use super::retry::retry;
use super::survey::Survey;
use super::{StreamContext, ToolError};
use crate::lease::extras::FullRow;
use crate::lease::tumbling::{RowWindow, STATE_ROW_PREFIX, StateRows};
use crate::lease::{LeaseKey, Row};
use crate::lineage::Rows;

/// A listing may lag behind by seconds: two that lie further apart confirm each other.
pub(super) const BETWEEN_LISTINGS: Duration = Duration::from_secs(6);

/// A run refers to a new window state within seconds of writing it, or never.
pub(super) const UNUSED_AFTER: Duration = Duration::from_secs(3_600);

/// The row of a shard that the stream no longer lists.
#[derive(Debug)]
pub(crate) struct Leftover {
    pub(crate) key: LeaseKey,
    /// Why it has to stay; `None` if it can be deleted.
    pub(crate) kept: Option<String>,
}

/// The leftovers of this stream among these keys of its table.
pub(crate) async fn plan(
    context: &StreamContext,
    first: &Survey,
    keys: &[String],
) -> Result<Vec<Leftover>, ToolError> {
    let prefix = context.shard_key("");
    let shards = keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str()));
    let shards =
        shards.filter(|name| !name.starts_with(STATE_ROW_PREFIX) && !is_for_redrives(name));
    let mut unlisted = shards.filter(|id| !first.shards.contains_key(*id)).peekable();
    if unlisted.peek().is_none() {
        return Ok(Vec::new());
    }

    // One listing may omit a shard that exists, and deleting its row could make a run read it again.
    sleep(BETWEEN_LISTINGS).await;
    let second = Survey::read(context).await?;
    let rows =
        context.rows(&unlisted.filter(|id| !second.shards.contains_key(*id)).collect()).await?;
    let leftovers = rows.iter().map(|(shard, row)| {
        let kept = match row {
            Ok(row) => why_kept(first, shard, row).or_else(|| why_kept(&second, shard, row)),
            Err(error) => Some(error.to_string()),
        };
        Leftover { key: context.shard_key(shard), kept }
    });
    Ok(leftovers.collect())
}

/// The rows of window states, among these keys of the table, that no run will read. A crash or a reset leaves them.
pub(crate) async fn unused_state_rows(
    context: &StreamContext,
    keys: &[String],
) -> Result<Vec<LeaseKey>, ToolError> {
    let prefix = context.shard_key("");
    let now = context.store.now();
    let mut by_shard: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for name in keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str())) {
        let parsed = StateRows::parse_name(name);
        if let Some(row) = parsed.filter(|row| row.written_at + UNUSED_AFTER < now) {
            by_shard.entry(row.shard).or_default().push((row.id, name));
        }
    }
    let mut unused = Vec::new();
    for (shard, states) in by_shard {
        let row = context.full_row(shard).await?.ok();
        let states = states.into_iter().filter(|(id, _)| !may_use(row.as_ref(), id));
        unused.extend(states.map(|(_, name)| context.shard_key(name)));
    }
    Ok(unused)
}

/// Deletes one of the [unused state rows](unused_state_rows), or of the [spent receipts](super::receipts::spent).
pub(crate) async fn delete_row(context: &StreamContext, key: &LeaseKey) -> Result<(), ToolError> {
    retry(|| context.store.remove(key)).await
}

/// Tries the call with which runs delete replaced states, on a key that no state has.
pub(crate) async fn check_state_deletion(context: &StreamContext) -> Probe {
    let key = context.shard_key(&format!("{STATE_ROW_PREFIX}check"));
    let access = match delete_row(context, &key).await {
        Ok(()) => Access::Allowed,
        Err(error) => Access::Failed(error),
    };
    Probe { action: "dynamodb:DeleteItem", resource: context.store.name(), access }
}

/// Whether a shard with this row may need the state `id`. A malformed row (`None`) may, once it is corrected.
fn may_use(row: Option<&FullRow>, id: &str) -> bool {
    row.is_none_or(|row| match &row.extras.window {
        RowWindow::Malformed => true,
        RowWindow::Current(window) => window.rows().is_some_and(|rows| rows.id == id),
        RowWindow::Absent | RowWindow::Void(_) => false,
    })
}

fn why_kept(survey: &Survey, shard: &str, row: &Row) -> Option<String> {
    if !row.is_finished() {
        return Some(
            "it left the stream unfinished: its row shows from where records are lost".to_owned(),
        );
    }
    if row.is_live(survey.now) || row.checkpoint_at >= Some(survey.horizon()) {
        return Some("it is not past retention yet".to_owned());
    }
    // Without the parent's row, such a child would start where the settings say, and without its parked keys.
    let inherits = |child: &&str| survey.row(child).is_none_or(|row| row.checkpoint.is_none());
    let child = survey.children(shard).find(inherits)?;
    Some(format!("its child {child} has no checkpoint yet, and takes its start from this row"))
}
