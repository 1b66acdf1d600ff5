//! Recovery after a stream was deleted and recreated under the same name.
//!
//! Runs refuse the new stream while its row names the old one (§same-stream). That row is therefore written last: an
//! interrupted recovery lets no run start, and can be repeated.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::moves::Move;
use super::paused::PauseState;
use super::retry::retry;
use super::survey::Survey;
use super::table::RawTable;
use super::{Exit, Operator, SHARDS_AT_ONCE, ToolError};
use crate::lease::OwnerId;
use crate::source::StreamName;
use crate::time::Timestamp;

impl Operator {
    /// The stream that the rows belong to, if the table has a newer one and still retains it.
    pub(crate) async fn predecessor(&self) -> Result<Option<StreamName>, ToolError> {
        let Some(stored) = self.own_row().await?.0.arn else { return Ok(None) };
        let found = retry(|| self.kinesis.describe(&self.stream)).await?;
        let Some(previous) = self.stream.predecessor(&stored, &found.arn) else { return Ok(None) };
        match retry(|| self.kinesis.describe(&previous)).await {
            Err(error) if error.exit == Exit::NotFound => Ok(None),
            described => described.map(|_| Some(previous)),
        }
    }

    /// The same, unless it has been read to its end.
    pub(crate) async fn undrained_predecessor(&self) -> Result<Option<StreamName>, ToolError> {
        let Some(stream) = self.predecessor().await? else { return Ok(None) };
        let store = self.store.clone();
        let kinesis = self.kinesis.clone();
        let previous = Self { store, kinesis, stream, namespace: self.namespace.clone(), ..*self };
        let survey = previous.survey().await?;
        Ok(survey.shards.keys().any(|shard| !survey.is_finished(shard)).then_some(previous.stream))
    }

    /// Replaces all rows of the deleted stream by these positions. `created` holds both streams' creation times.
    ///
    /// Rows of shards that the new stream lacks are deleted too, because a later split would reuse their ids.
    pub(crate) async fn adopt_recreated(
        &self,
        (survey, table): (&Survey, &RawTable),
        moves: &[Move],
        created: (Timestamp, Timestamp),
    ) -> Result<PauseState, ToolError> {
        // Before the pause, so that a missing permission changes nothing.
        let keys = table.lease_keys().await?;
        let editor = OwnerId::unique("");
        let replace = async {
            self.begin_edit(&editor).await?;
            // Runs that opened the old stream may still be alive.
            self.quiesce(survey, &[], std::time::Duration::ZERO).await?;
            self.require_editor(survey, &editor).await?;
            let prefix = self.shard_key("");
            let rows = keys.iter().filter(|key| key.starts_with(prefix.as_str()));
            let deletions = stream::iter(rows).map(|key| table.delete_free(key, self.store.now()));
            deletions.buffered(SHARDS_AT_ONCE).try_collect::<()>().await?;
            self.write_all(survey, moves).await?;
            table.replace_stream(&survey.key, created, &survey.description.arn).await?;
            self.end_edit(&editor, |state| state.editing(false)).await
        };
        replace.await.map_err(|error| error.and("run this command again to finish the recovery"))
    }
}
