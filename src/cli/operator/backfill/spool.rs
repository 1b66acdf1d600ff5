//! A backfill's items on disk, each with its value at the position. SQLite keeps the memory bounded.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, Row, params};
use serde_json::Value;

use super::table::{ScanKey, ScanRequest};
use crate::cli::operator::{Exit, ToolError};

/// Every transaction survives a crash of the machine. The exclusive lock keeps other processes out.
const SETTINGS: &str =
    "PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL; PRAGMA cache_size = -16000;
                        BEGIN EXCLUSIVE; COMMIT;";

/// `image` is null for an item that is not to be delivered. `is_changed` is 0 for a scanned value, 1 for an old image,
/// and 2 if the filter has excluded the item. Older releases know only `items` and `seal`.
const SCHEMA: &str = "CREATE TABLE items (keys TEXT NOT NULL UNIQUE, is_changed INTEGER NOT NULL, image TEXT);
                      CREATE TABLE seal (id TEXT NOT NULL, items INTEGER NOT NULL, excluded INTEGER NOT NULL);
                      CREATE TABLE origin (id TEXT NOT NULL, filter TEXT);
                      CREATE TABLE segments (number INTEGER PRIMARY KEY, items INTEGER NOT NULL DEFAULT 0,
                                             last_key TEXT, is_finished INTEGER NOT NULL DEFAULT 0);";

/// How many rows are filtered and counted at a time.
const CHUNK_ROWS: usize = 5_000;

pub(super) type SharedSpool = Arc<Mutex<Spool>>;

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
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seal {
    pub(super) items: u64,
    /// How many further items the filter has excluded.
    pub(super) excluded: u64,
}

/// The settings with which a spool was begun.
pub(super) struct Origin {
    pub(super) filter: Option<String>,
}

pub(super) enum OpenError {
    /// Another process is using it.
    Locked,
    /// Why it is of no use.
    Unusable(String),
}

pub(crate) struct Spool {
    path: PathBuf,
    database: Connection,
    origin: Option<Origin>,
    /// 0 until the scan begins.
    segments: u16,
    scanned: u64,
    seal: Option<Seal>,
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
    /// Creates the spool of the backfill `id`, which only its owner can read.
    pub(super) fn create(
        directory: &Path,
        id: &str,
        filter: Option<&str>,
    ) -> Result<Self, ToolError> {
        let path = path_of(directory, id);
        let created = File::options().write(true).create_new(true).mode(0o600).open(&path);
        created.map_err(|error| failed(&path, &error))?;
        let spool = Self::connect(&path).map_err(|error| failed(&path, &error))?;
        spool.write(|database| {
            database.execute_batch(SCHEMA)?;
            database.execute("INSERT INTO origin VALUES (?, ?)", params![id, filter]).map(drop)
        })?;
        Ok(Self { origin: Some(Origin { filter: filter.map(str::to_owned) }), ..spool })
    }

    /// Opens the spool of the backfill `id`, as its last complete transaction left it.
    pub(super) fn open(directory: &Path, id: &str) -> Result<Self, OpenError> {
        let path = path_of(directory, id);
        let unusable = |why| OpenError::Unusable(format!("its spool {path:?} {why}"));
        if !path.exists() {
            return Err(unusable("is missing".to_owned()));
        }
        match Self::connect(&path).and_then(|spool| spool.load(id)) {
            Ok(spool) if spool.origin.is_some() || spool.seal.is_some() => Ok(spool),
            Ok(_) => Err(unusable("is of an older release's scan, or of another backfill".into())),
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
                Err(OpenError::Locked)
            }
            Err(error) => Err(unusable(format!("cannot be read ({error})"))),
        }
    }

    fn connect(path: &Path) -> rusqlite::Result<Self> {
        let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        database.busy_timeout(Duration::ZERO)?;
        database.execute_batch(SETTINGS)?;
        let path = path.to_owned();
        Ok(Self {
            path,
            database,
            origin: None,
            segments: 0,
            scanned: 0,
            seal: None,
            cursor: (0, 0),
        })
    }

    fn load(mut self, id: &str) -> rusqlite::Result<Self> {
        let database = &self.database;
        let sql = "SELECT items, excluded FROM seal WHERE id = ?";
        self.seal = database.query_row(sql, [id], read_counts).optional()?;
        if database.table_exists(None, "origin")? {
            let read = |row: &Row<'_>| Ok(Origin { filter: row.get(0)? });
            let sql = "SELECT filter FROM origin WHERE id = ?";
            self.origin = database.query_row(sql, [id], read).optional()?;
            let sql = "SELECT count(*), coalesce(sum(items), 0) FROM segments";
            (self.segments, self.scanned) = database.query_row(sql, [], |row| row.try_into())?;
        }
        Ok(self)
    }

    /// `None` if an older release wrote the spool.
    pub(super) fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Whether its scan has begun.
    pub(super) fn is_begun(&self) -> bool {
        self.segments > 0 || self.seal.is_some()
    }

    /// How many items its scan has read.
    pub(crate) fn scanned(&self) -> u64 {
        self.scanned
    }

    /// `None` until it is complete.
    pub(super) fn seal(&self) -> Option<Seal> {
        self.seal
    }

    fn checked<T>(&self, result: rusqlite::Result<T>) -> Result<T, ToolError> {
        result.map_err(|error| failed(&self.path, &error))
    }

    /// Makes these `edits` in one durable transaction.
    fn write(
        &self,
        edits: impl FnOnce(&Connection) -> rusqlite::Result<()>,
    ) -> Result<(), ToolError> {
        let transaction = self.checked(self.database.unchecked_transaction())?;
        self.checked(edits(&transaction).and_then(|()| transaction.commit()))
    }

    /// Fixes the number of segments, which their last keys depend on.
    pub(super) fn begin_scan(&mut self, segments: u16) -> Result<(), ToolError> {
        let sql = "INSERT INTO segments (number) VALUES (?)";
        self.write(|database| {
            (0..segments).try_for_each(|number| database.execute(sql, [number]).map(drop))
        })?;
        self.segments = segments;
        Ok(())
    }

    /// The next request of each segment that has pages left.
    pub(super) fn unfinished_segments(&self, limit: u16) -> Result<Vec<ScanRequest>, ToolError> {
        let sql = "SELECT number, last_key FROM segments WHERE NOT is_finished";
        let mut statement = self.checked(self.database.prepare(sql))?;
        let rows = self.checked(statement.query_map([], |row| row.try_into()))?;
        let request = |row| {
            let (segment, last_key): (u16, Option<String>) = self.checked(row)?;
            let after = last_key.as_deref().map(serde_json::from_str).transpose();
            let after = after.map_err(|error| failed(&self.path, &error))?;
            Ok(ScanRequest { segment, segments: self.segments, after, limit })
        };
        rows.map(request).collect()
    }

    /// Adds a scanned page together with its last key, so that a continued scan loses no item.
    pub(super) fn add_page(
        &mut self,
        segment: u16,
        items: &[Item],
        last_key: Option<&ScanKey>,
    ) -> Result<(), ToolError> {
        let last_key = last_key.map(|key| keys_text(key.iter()));
        self.write(|database| {
            let mut insert = database.prepare_cached("INSERT OR IGNORE INTO items VALUES (?, 0, ?)")?;
            items.iter().try_for_each(|item| insert.execute([&item.keys, &item.image]).map(drop))?;
            let sql = "UPDATE segments SET items = items + ?2, last_key = ?3, is_finished = ?3 IS NULL WHERE number = ?1";
            database.execute(sql, params![segment, items.len(), last_key]).map(drop)
        })?;
        self.scanned += items.len() as u64;
        Ok(())
    }

    /// Adds changes, as keys and old image. Only an item's first change counts, and it replaces the scanned value.
    pub(super) fn add_changes<'a>(
        &self,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), ToolError> {
        let sql = "INSERT INTO items VALUES (?, 1, ?)
                   ON CONFLICT (keys) DO UPDATE SET is_changed = 1, image = excluded.image WHERE NOT is_changed";
        self.write(|database| {
            let mut insert = database.prepare_cached(sql)?;
            changes.into_iter().try_for_each(|change| insert.execute(change).map(drop))
        })
    }

    /// All rows, in ranges that each take a moment.
    pub(super) fn chunks(
        &self,
    ) -> Result<impl Iterator<Item = RangeInclusive<i64>> + use<>, ToolError> {
        let sql = "SELECT coalesce(max(rowid), 0) FROM items";
        let last: i64 = self.checked(self.database.query_row(sql, [], |row| row.get(0)))?;
        Ok((1..=last).step_by(CHUNK_ROWS).map(|first| first..=first + CHUNK_ROWS as i64 - 1))
    }

    /// Excludes the items of a `chunk` that are not to be kept. Repeating it changes nothing.
    pub(super) fn retain(
        &self,
        chunk: &RangeInclusive<i64>,
        keeps: impl Fn(&Item) -> Result<bool, ToolError>,
    ) -> Result<(), ToolError> {
        let sql = "SELECT rowid, keys, image FROM items WHERE rowid BETWEEN ? AND ? AND image IS NOT NULL";
        let mut statement = self.checked(self.database.prepare_cached(sql))?;
        let mut excluded = Vec::new();
        for found in self.checked(statement.query_map([chunk.start(), chunk.end()], read_item))? {
            let (row, item) = self.checked(found)?;
            excluded.extend((!keeps(&item)?).then_some(row));
        }
        self.write(|database| {
            let sql = "UPDATE items SET is_changed = 2, image = NULL WHERE rowid = ?";
            let mut update = database.prepare_cached(sql)?;
            excluded.iter().try_for_each(|row| update.execute([row]).map(drop))
        })
    }

    pub(super) fn count(&self, chunk: &RangeInclusive<i64>) -> Result<Seal, ToolError> {
        let sql = "SELECT count(*) FILTER (WHERE image IS NOT NULL), count(*) FILTER (WHERE is_changed = 2)
                   FROM items WHERE rowid BETWEEN ? AND ?";
        self.checked(self.database.query_row(sql, [chunk.start(), chunk.end()], read_counts))
    }

    /// Marks the spool as complete.
    pub(super) fn set_seal(&mut self, id: &str, seal: Seal) -> Result<(), ToolError> {
        let values = params![id, seal.items, seal.excluded];
        self.write(|database| {
            database.execute("INSERT INTO seal VALUES (?, ?, ?)", values).map(drop)
        })?;
        self.seal = Some(seal);
        Ok(())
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
            let (number, item) = read_item(row)?;
            bytes += item.image.len() as u64;
            items.push((number, item));
        }
        Ok(items)
    }
}

fn read_item(row: &Row<'_>) -> rusqlite::Result<(i64, Item)> {
    Ok((row.get(0)?, Item { keys: row.get(1)?, image: row.get(2)? }))
}

fn read_counts(row: &Row<'_>) -> rusqlite::Result<Seal> {
    Ok(Seal { items: row.get(0)?, excluded: row.get(1)? })
}

/// Deletes a spool and its journal, if they exist.
pub(crate) fn remove(directory: &Path, id: &str) {
    let path = path_of(directory, id);
    let _ = fs::remove_file(&path);
    let _ = fs::remove_file(path.with_extension("sqlite-journal"));
}
