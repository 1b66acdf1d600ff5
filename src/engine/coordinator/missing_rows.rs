//! Finds out, before a run writes anything, whether opening a stream would start a shard afresh.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{Call, StreamCalls, call_source};
use crate::engine::context::Context;
use crate::engine::deleted_row::shard_without_position;
use crate::lease::{StoreError, rows};
use crate::report::problem::Problem;
use crate::source::StreamDescription;

/// The rows that a stream lacks.
pub(super) struct MissingRows {
    /// The first open shard without a position.
    pub(super) open_shard: Option<String>,
    /// Whether the stream's own row does not exist. A row without any attribute does exist.
    pub(super) lacks_stream_row: bool,
}

impl MissingRows {
    /// Lists the shards of the described stream, and reads all its rows.
    pub(super) async fn read(
        context: &Context,
        calls: &StreamCalls,
        description: &StreamDescription,
    ) -> Result<Self, Problem> {
        let pinned = context.stream.pinned(&description.arn);
        let stream = pinned.as_ref().unwrap_or(&context.stream);
        let list = || context.source.catalog.list_shards(stream);
        let shards = call_source(context, calls, Call::LIST_SHARDS, list).await?;

        // A shard also continues from a parent that is no longer listed.
        let ids = shards.iter().flat_map(|shard| shard.parents().chain([shard.id.as_str()]));
        let ids = BTreeSet::from_iter(ids);
        let mut keys = Vec::from_iter(ids.iter().map(|id| context.shard_key(id)));
        keys.push(context.stream_key());
        let read = || async { Result::<Vec<_>, _>::from_iter(context.store.read(&keys).await?) };
        let mut found = calls.retry(Call::READ_ROWS, read, StoreError::is_transient).await?;
        let lacks_stream_row = matches!(found.pop(), Some(None));

        let mut is_finished = BTreeMap::new();
        for ((id, key), row) in ids.into_iter().zip(&keys).zip(found) {
            let Some(row) = row else { continue };
            // A malformed row counts as unfinished, because its shard's children wait for it.
            let decoded = rows::decode(&*context.store, key, &row);
            is_finished.insert(id, decoded.is_ok_and(|decoded| decoded.row.is_finished()));
        }
        let open_shard = shard_without_position(shards.iter(), |id| is_finished.get(id).copied());
        Ok(Self { open_shard: open_shard.map(str::to_owned), lacks_stream_row })
    }
}
