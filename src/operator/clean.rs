//! Which rows can be deleted without any run reading differently (§clean-changes-no-position).

use std::time::Duration;

use tokio::time::sleep;

use super::survey::Survey;
use super::{Operator, ToolError};
use crate::engine::coordinator::lineage::Rows;
use crate::lease::{LeaseKey, Row};

/// A listing may lag behind by seconds: two that lie further apart confirm each other.
pub(super) const BETWEEN_LISTINGS: Duration = Duration::from_secs(6);

/// The row of a shard that the stream no longer lists.
#[derive(Debug)]
pub(crate) struct Leftover {
    pub(crate) key: LeaseKey,
    /// Why it has to stay; `None` if it can be deleted.
    pub(crate) kept: Option<String>,
}

impl Operator {
    /// The leftovers of this stream among these keys of its table.
    pub(crate) async fn plan_clean(
        &self,
        first: &Survey,
        keys: &[String],
    ) -> Result<Vec<Leftover>, ToolError> {
        let prefix = self.shard_key("");
        let shards = keys.iter().filter_map(|key| key.strip_prefix(prefix.as_str()));
        let mut unlisted = shards.filter(|id| !first.shards.contains_key(*id)).peekable();
        if unlisted.peek().is_none() {
            return Ok(Vec::new());
        }
        sleep(BETWEEN_LISTINGS).await;
        let second = self.survey().await?;
        let rows =
            self.rows(&unlisted.filter(|id| !second.shards.contains_key(*id)).collect()).await?;
        let leftovers = rows.iter().map(|(shard, row)| {
            let kept = match row {
                Ok(row) => why_kept(first, shard, row).or_else(|| why_kept(&second, shard, row)),
                Err(error) => Some(error.to_string()),
            };
            Leftover { key: self.shard_key(shard), kept }
        });
        Ok(leftovers.collect())
    }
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
