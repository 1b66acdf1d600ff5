//! Reads shards' rows from the lease table.

use std::sync::Arc;

use crate::engine::context::Context;
use crate::lease::extras::FullRow;
use crate::lease::rows::read_full;
use crate::lease::{StoreError, StoreErrorKind};
use crate::time::Timestamp;

/// A shard's row if it has one, or why it could not be read.
type ScannedRow = Result<Option<FullRow>, StoreError>;

#[derive(Debug)]
pub(super) struct Scan {
    /// When the scan was sent, by the lease table's clock.
    pub(super) at: Timestamp,
    pub(super) rows: Vec<(Arc<str>, ScannedRow)>,
    /// Why no row at all could be read.
    pub(super) failure: Option<StoreError>,
}

/// Reads the rows of `shards`. A transient error leaves each of them unknown and is not retried here, so that other
/// shards do not wait for one unreadable row (§unknown-is-not-absent).
///
/// # Errors
/// If the error is not transient.
pub(super) async fn read(context: &Context, shards: Vec<Arc<str>>) -> Result<Scan, StoreError> {
    let at = context.store.now();
    let keys: Vec<_> = shards.iter().map(|shard| context.shard_key(shard)).collect();
    let read =
        if keys.is_empty() { Ok(Vec::new()) } else { read_full(&*context.store, &keys).await };

    let (mut rows, failure) = match read {
        Ok(rows) => (rows, None),
        Err(error) if error.is_transient() => (Vec::new(), Some(error)),
        Err(error) => return Err(error),
    };

    // Replies are in the order of `keys`. One that is lacking is an error, since an absent row would restart the shard.
    let omitted = || {
        StoreError::new(StoreErrorKind::Unavailable, "the lease table did not answer for this row")
    };
    rows.resize_with(keys.len(), || Err(failure.clone().unwrap_or_else(omitted)));
    Ok(Scan { at, rows: shards.into_iter().zip(rows).collect(), failure })
}
