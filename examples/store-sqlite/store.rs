//! A lease store of one's own: a table in SQLite, for instances that share a file.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use leasehold::lease::{Annotation, Attributes, Change, Condition, LeaseKey, LeaseStore};
use leasehold::lease::{StoreError, StoreErrorKind, Update};
use leasehold::time::{SharedClock, SystemClock, Timestamp};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};

/// How long a call waits for another process that writes.
const BUSY: Duration = Duration::from_secs(1);

/// Leases in a file. Each row keeps whatever attributes it is given, as one JSON text.
pub struct SqliteLeaseStore {
    connection: Arc<Mutex<Connection>>,
    clock: SharedClock,
}

impl SqliteLeaseStore {
    /// Opens the file, and makes the table if there is none.
    pub fn open(path: impl AsRef<Path>) -> rusqlite::Result<Self> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(BUSY)?;
        let table =
            "CREATE TABLE IF NOT EXISTS leases (lease_key TEXT PRIMARY KEY, attributes TEXT)";
        connection.execute(table, [])?;
        Ok(Self { connection: Arc::new(Mutex::new(connection)), clock: Arc::new(SystemClock) })
    }

    /// Takes the time from `clock`, as the conformance suite wants it.
    #[cfg(test)]
    pub fn clock(self, clock: SharedClock) -> Self {
        Self { clock, ..self }
    }

    /// Makes a call where it may block.
    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let connection = Arc::clone(&self.connection);
        let call = move || call(&mut connection.lock().unwrap_or_else(PoisonError::into_inner));
        let joined = tokio::task::spawn_blocking(call).await;
        let failed = |error: &dyn std::fmt::Display| {
            StoreError::new(StoreErrorKind::Unavailable, format!("the lease file: {error}"))
        };
        joined.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
    }
}

#[async_trait]
impl LeaseStore for SqliteLeaseStore {
    fn now(&self) -> Timestamp {
        self.clock.wall()
    }

    async fn read(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Attributes>, StoreError>>, StoreError> {
        let keys = keys.to_vec();
        self.call(move |connection| keys.iter().map(|key| row(connection, key)).collect()).await
    }

    async fn update(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
    ) -> Result<Update, StoreError> {
        self.update_annotated(key, condition, change, &[]).await
    }

    async fn update_annotated(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
        annotations: &[Annotation],
    ) -> Result<Update, StoreError> {
        let (key, condition, change) = (key.clone(), condition.clone(), change.clone());
        let annotations = annotations.to_vec();
        self.call(move |connection| {
            // Nobody else writes between the look and the write.
            let write = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
            let found = match row(&write, &key)? {
                Ok(found) => found,
                Err(malformed) => return Ok(Err(malformed)),
            };
            if !condition.holds(found.as_ref()) {
                return Ok(Ok(Update::Refused(found)));
            }
            let mut found = found.unwrap_or_default();
            change.apply(&mut found);
            annotations.into_iter().for_each(|(name, edit)| edit.apply(name, &mut found));
            let text = serde_json::to_string(&found)
                .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
            let put = "INSERT OR REPLACE INTO leases (lease_key, attributes) VALUES (?1, ?2)";
            write.execute(put, params![key.as_str(), text])?;
            write.commit()?;
            Ok(Ok(Update::Applied(found)))
        })
        .await?
    }
}

/// Reads a row. A malformed row affects only its own shard, and the other rows are still read.
fn row(
    connection: &Connection,
    key: &LeaseKey,
) -> rusqlite::Result<Result<Option<Attributes>, StoreError>> {
    let select = "SELECT attributes FROM leases WHERE lease_key = ?1";
    let text = connection.query_row(select, [key.as_str()], |row| Ok(row.get::<_, String>(0)));
    let malformed = |error: &dyn std::fmt::Display| {
        StoreError::new(StoreErrorKind::Row, format!("the row {}: {error}", key.as_str()))
    };
    Ok(match text.optional()? {
        None => Ok(None),
        Some(Err(error)) => Err(malformed(&error)),
        Some(Ok(text)) => serde_json::from_str(&text).map(Some).map_err(|error| malformed(&error)),
    })
}
