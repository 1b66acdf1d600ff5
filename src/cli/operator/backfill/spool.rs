//! A backfill's items on disk, each with its value at the position. SQLite keeps the memory bounded.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, params};
use serde_json::Value;

use crate::cli::operator::{Exit, ToolError};

/// The file is of no use until it is sealed, so it needs no journal. The exclusive lock keeps other processes out.
const SETTINGS: &str =
    "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
                        PRAGMA cache_size = -16000; BEGIN EXCLUSIVE; COMMIT;";

/// `image` is null for an item that is not to be delivered.
const SCHEMA: &str = "CREATE TABLE items (keys TEXT NOT NULL UNIQUE, is_changed INTEGER NOT NULL, image TEXT);
                      CREATE TABLE seal (id TEXT NOT NULL, items INTEGER NOT NULL, excluded INTEGER NOT NULL);";

/// An item's keys and attributes in DynamoDB's JSON.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) keys: String,
    pub(super) image: String,
}

/// The text of an item's keys, which is the same for a scan and for a change.
pub(super) fn keys_text<'a>(keys: impl Iterator<Item = (&'a String, &'a Value)>) -> String {
    serde_json::to_string(&keys.collect::<BTreeMap<_, _>>()).unwrap_or_default()
}

/// The counts of a complete spool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seal {
    pub(super) items: u64,
    /// How many further items the filter has excluded.
    pub(super) excluded: u64,
}

pub(super) struct Spool {
    path: PathBuf,
    database: Connection,
    /// How many items the last read passed, and the row of the last one.
    cursor: (u64, i64),
}

/// The file of the backfill `id`.
pub(crate) fn path_of(directory: &Path, id: &str) -> PathBuf {
    directory.join(format!("leasehold-backfill-{id}.sqlite"))
}

/// The bytes that this user may still write in a directory.
pub(crate) fn free_bytes(directory: &Path) -> Result<u64, ToolError> {
    let found = rustix::fs::statvfs(directory).map_err(|error| {
        ToolError::new(
            Exit::Usage,
            format!("cannot use {directory:?} for the spool: {error}; see --spool"),
        )
    })?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

fn failed(path: &Path, error: &dyn std::error::Error) -> ToolError {
    ToolError::new(Exit::Failed, format!("cannot use the spool {path:?}: {error}; see --spool"))
}

impl Spool {
    /// Creates a file that only its owner can read.
    pub(super) fn create(path: PathBuf) -> Result<Self, ToolError> {
        let created = File::options().write(true).create_new(true).mode(0o600).open(&path);
        created.map_err(|error| failed(&path, &error))?;
        let spool = Self::connect(path)?;
        spool.checked(spool.database.execute_batch(SCHEMA))?;
        Ok(spool)
    }

    /// Opens the complete spool of the backfill `id`.
    pub(super) fn open(path: PathBuf, id: &str) -> Result<(Self, Seal), ToolError> {
        if !path.exists() {
            let text = format!(
                "its spool {path:?} is missing: continue on the same machine, with the same --spool"
            );
            return Err(ToolError::new(Exit::Refused, text));
        }
        let spool = Self::connect(path)?;
        let read = |row: &rusqlite::Row<'_>| Ok(Seal { items: row.get(0)?, excluded: row.get(1)? });
        let seal =
            spool.database.query_row("SELECT items, excluded FROM seal WHERE id = ?", [id], read);
        match spool.checked(seal.optional())? {
            Some(seal) => Ok((spool, seal)),
            None => {
                Err(ToolError::new(Exit::Refused, format!("{:?} is not its spool", spool.path)))
            }
        }
    }

    fn connect(path: PathBuf) -> Result<Self, ToolError> {
        let connect = || {
            let database = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
            database.busy_timeout(std::time::Duration::ZERO)?;
            database.execute_batch(SETTINGS).map(|()| database)
        };
        match connect() {
            Ok(database) => Ok(Self { path, database, cursor: (0, 0) }),
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
                let text = "another process is delivering it: wait for that one";
                Err(ToolError { is_transient: true, ..ToolError::new(Exit::Refused, text) })
            }
            Err(error) => Err(failed(&path, &error)),
        }
    }

    fn checked<T>(&self, result: rusqlite::Result<T>) -> Result<T, ToolError> {
        result.map_err(|error| failed(&self.path, &error))
    }

    fn write_all<'a>(
        &self,
        sql: &str,
        rows: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), ToolError> {
        let write = || {
            let transaction = self.database.unchecked_transaction()?;
            for (keys, image) in rows {
                transaction.prepare_cached(sql)?.execute(params![keys, image])?;
            }
            transaction.commit()
        };
        self.checked(write())
    }

    /// Adds scanned items. All must come before the first change.
    pub(super) fn add_scanned(&self, items: &[Item]) -> Result<(), ToolError> {
        let rows = items.iter().map(|item| (item.keys.as_str(), Some(item.image.as_str())));
        self.write_all("INSERT OR IGNORE INTO items VALUES (?, 0, ?)", rows)
    }

    /// Adds changes, as keys and old image. Only an item's first change counts, and it replaces the scanned value.
    pub(super) fn add_changes<'a>(
        &self,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), ToolError> {
        let sql = "INSERT INTO items VALUES (?, 1, ?)
                   ON CONFLICT (keys) DO UPDATE SET is_changed = 1, image = excluded.image WHERE NOT is_changed";
        self.write_all(sql, changes)
    }

    /// Drops the items that are not to be kept, and returns how many.
    pub(super) fn retain(
        &self,
        keeps: impl Fn(&Item) -> Result<bool, ToolError>,
    ) -> Result<u64, ToolError> {
        const CHUNK: usize = 1_000;
        const CHUNK_BYTES: u64 = 4 * 1024 * 1024;
        let mut excluded = 0;
        let mut after = 0;
        loop {
            let mut dropped = Vec::new();
            let items = self.checked(self.items_after(after, CHUNK, CHUNK_BYTES))?;
            let Some((last, _)) = items.last() else { return Ok(excluded) };
            after = *last;
            for (_, item) in &items {
                dropped.extend((!keeps(item)?).then_some((item.keys.as_str(), None)));
            }
            excluded += dropped.len() as u64;
            self.write_all("UPDATE items SET image = ?2 WHERE keys = ?1", dropped.into_iter())?;
        }
    }

    /// Marks the spool as complete, and waits until it is on the disk.
    pub(super) fn seal(&self, id: &str, excluded: u64) -> Result<Seal, ToolError> {
        let seal = || {
            let count = "SELECT count(*) FROM items WHERE image IS NOT NULL";
            let items: u64 = self.database.query_row(count, [], |row| row.get(0))?;
            // The commit then syncs the whole file. Opening it again to do so would release the lock.
            self.database.execute_batch("PRAGMA synchronous = FULL")?;
            self.database
                .execute("INSERT INTO seal VALUES (?, ?, ?)", params![id, items, excluded])?;
            Ok(Seal { items, excluded })
        };
        self.checked(seal())
    }

    /// Up to `count` items after the first `skipped`, in an order that never changes.
    pub(super) fn read(
        &mut self,
        skipped: u64,
        count: usize,
        max_bytes: u64,
    ) -> Result<Vec<Item>, ToolError> {
        let after = match self.cursor {
            (passed, row) if passed == skipped => row,
            _ if skipped == 0 => 0,
            _ => {
                let sql = "SELECT rowid FROM items WHERE image IS NOT NULL ORDER BY rowid LIMIT 1 OFFSET ?";
                self.checked(self.database.query_row(sql, [skipped - 1], |row| row.get(0)))?
            }
        };
        let items = self.checked(self.items_after(after, count, max_bytes))?;
        self.cursor = (skipped + items.len() as u64, items.last().map_or(after, |(row, _)| *row));
        Ok(items.into_iter().map(|(_, item)| item).collect())
    }

    fn items_after(
        &self,
        after: i64,
        count: usize,
        max_bytes: u64,
    ) -> rusqlite::Result<Vec<(i64, Item)>> {
        let sql = "SELECT rowid, keys, image FROM items WHERE rowid > ? AND image IS NOT NULL ORDER BY rowid";
        let mut statement = self.database.prepare_cached(sql)?;
        let mut rows = statement.query([after])?;
        let mut items = Vec::new();
        let mut bytes = 0;
        while items.len() < count
            && bytes < max_bytes
            && let Some(row) = rows.next()?
        {
            let item = Item { keys: row.get(1)?, image: row.get(2)? };
            bytes += item.image.len() as u64;
            items.push((row.get(0)?, item));
        }
        Ok(items)
    }
}

/// Deletes a spool, if it exists.
pub(crate) fn remove(directory: &Path, id: &str) {
    let _ = fs::remove_file(path_of(directory, id));
}
