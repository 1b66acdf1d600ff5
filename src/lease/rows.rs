//! A store's answers as rows: what makes no sense is told with its table, key and attribute.

use std::sync::atomic::{AtomicBool, Ordering};

use super::attributes::{Change, Row, StreamRow};
use super::value::{Attributes, Odd};
use super::{Condition, LeaseKey, LeaseStore, StoreError, StoreErrorKind, Update};

/// Whether it was told that something odd is passed over: once is enough.
static WARNED: AtomicBool = AtomicBool::new(false);

/// Reads rows: see [`LeaseStore::rows`].
pub(super) async fn read<S: LeaseStore + ?Sized>(
    store: &S,
    keys: &[LeaseKey],
) -> Result<Vec<Result<Option<Row>, StoreError>>, StoreError> {
    let read = store.read(keys).await?;
    let row = |(key, found): (&LeaseKey, Result<Option<Attributes>, StoreError>)| {
        found?.map(|found| row(store, key, &found)).transpose()
    };
    Ok(keys.iter().zip(read).map(row).collect())
}

/// Reads one row, which must be answered for.
pub(super) async fn read_one<S: LeaseStore + ?Sized>(
    store: &S,
    key: &LeaseKey,
) -> Result<Option<Attributes>, StoreError> {
    let mut rows = store.read(std::slice::from_ref(key)).await?;
    let unread = || {
        let text = format!("a read of the row {key} did not answer with one row");
        Err(StoreError::new(StoreErrorKind::Unavailable, text))
    };
    let row = rows.pop().filter(|_| rows.is_empty());
    row.unwrap_or_else(unread)
}

/// A conditional write: see [`LeaseStore::write`]. A proxy or a stand-in may leave the row out of a refusal. It
/// is read once before anything is judged; if it cannot be read, the call is as good as unanswered.
pub(super) async fn write<S: LeaseStore + ?Sized>(
    store: &S,
    key: &LeaseKey,
    condition: &Condition,
    change: &Change,
) -> Result<Update<Row>, StoreError> {
    let refused = match store.update(key, condition, change).await? {
        Update::Applied(found) => return row(store, key, &found).map(Update::Applied),
        Update::Refused(Some(found)) => Some(found),
        Update::Refused(None) => read_one(store, key).await?,
    };
    refused.map(|found| row(store, key, &found)).transpose().map(Update::Refused)
}

/// Reads a stream's own row: see [`LeaseStore::read_stream`].
pub(super) async fn read_stream<S: LeaseStore + ?Sized>(
    store: &S,
    key: &LeaseKey,
) -> Result<StreamRow, StoreError> {
    let found = read_one(store, key).await?;
    StreamRow::read(found.as_ref()).map_err(|odd| odd_row(store, key, &odd))
}

/// Fills in what a stream's own row lacks: see [`LeaseStore::open_stream`].
pub(super) async fn open_stream<S: LeaseStore + ?Sized>(
    store: &S,
    key: &LeaseKey,
    offered: &StreamRow,
) -> Result<StreamRow, StoreError> {
    let change = Change { opens: offered.clone(), ..Change::default() };
    let found = match store.update(key, &Condition::Always, &change).await? {
        Update::Applied(found) => Some(found),
        // What stands there is what others go by, whatever was offered.
        Update::Refused(_) => read_one(store, key).await?,
    };
    StreamRow::read(found.as_ref()).map_err(|odd| odd_row(store, key, &odd))
}

/// Decodes the row at `key`.
pub(crate) fn row<S: LeaseStore + ?Sized>(
    store: &S,
    key: &LeaseKey,
    found: &Attributes,
) -> Result<Row, StoreError> {
    let (row, ignored) = Row::read(found).map_err(|odd| odd_row(store, key, &odd))?;
    if let Some(odd) = ignored
        && !WARNED.swap(true, Ordering::Relaxed)
    {
        let table = store.name();
        tracing::warn!(%table, %key, "passed over, as is every further one: {odd}");
    }
    Ok(row)
}

/// The error for a row that makes no sense (§odd-row-left-alone).
fn odd_row<S: LeaseStore + ?Sized>(store: &S, key: &LeaseKey, odd: &Odd) -> StoreError {
    let text = format!(
        "row {key} of {} makes no sense: {odd}; nothing is written over it: put the attribute right, or \
         delete the row if its progress does not matter",
        store.name()
    );
    StoreError::new(StoreErrorKind::Row, text)
}
