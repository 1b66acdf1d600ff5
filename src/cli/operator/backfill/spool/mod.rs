//! A backfill's items on disk, each with its value at the position. SQLite keeps the memory bounded.
//!
//! Items are only appended, and have no index of their keys. Keys arrive in random order, so each transaction would
//! rewrite a page of that index for each item. Only the keys of changed items are indexed, all in one transaction.

#[cfg(all(test, target_os = "linux"))]
mod tests;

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

/// `image` is null for a row that is not to be delivered. `is_changed` is 0 for a scanned value, 1 for a changed item,
/// and 2 if the filter has excluded the item. `changed` has the row of each changed item's old image.
///
/// The seal renames `unsealed_origin` to `origin`. An unsealed spool with a table `origin` has unique keys.
const SCHEMA: &str = "CREATE TABLE items (keys TEXT NOT NULL, is_changed INTEGER NOT NULL, image TEXT);
                      CREATE TABLE seal (id TEXT NOT NULL, items INTEGER NOT NULL, excluded INTEGER NOT NULL);
                      CREATE TABLE changed (keys TEXT PRIMARY KEY, item INTEGER NOT NULL) WITHOUT ROWID;
                      CREATE TABLE first_pages (keys TEXT PRIMARY KEY) WITHOUT ROWID;
                      CREATE TABLE unsealed_origin (id TEXT NOT NULL, filter TEXT);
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
pub(super) struct StartSettings {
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
    origin: Option<StartSettings>,
    /// Whether it has the layout without a table `changed`, in which a change replaces the scanned value in place.
    has_unique_keys: bool,
    /// 0 until the scan begins.
    segments: u16,
    scanned: u64,
    seal: Option<Seal>,
    /// How many items the last read passed, and the row of the last one.
    cursor: (u64, i64),
}

/// The file of the backfill `id`.
pub(crate) fn path_of(directory: &Path, id: &str) -> PathBuf {
    directory.join(file_name(id))
}

fn file_name(id: &str) -> String {
    format!("leasehold-backfill-{id}.sqlite")
}

/// The bytes that this user may still write in a directory.
pub(crate) fn free_bytes(directory: &Path) -> Result<u64, ToolError> {
    let found = rustix::fs::statvfs(directory).map_err(|error| {
        ToolError::new(Exit::Usage, format!("cannot use {directory:?} for the spool: {error}"))
            .help("see --spool")
    })?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

fn failed(path: &Path, error: &dyn std::error::Error) -> ToolError {
    ToolError::new(Exit::Failed, format!("cannot use the spool {path:?}: {error}"))
        .help("see --spool")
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
            database
                .execute("INSERT INTO unsealed_origin VALUES (?, ?)", params![id, filter])
                .map(drop)
        })?;
        Ok(Self { origin: Some(StartSettings { filter: filter.map(str::to_owned) }), ..spool })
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
            has_unique_keys: false,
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
        self.has_unique_keys = !database.table_exists(None, "changed")?;
        let origin =
            if self.has_unique_keys || self.seal.is_some() { "origin" } else { "unsealed_origin" };
        if database.table_exists(None, origin)? {
            let read = |row: &Row<'_>| Ok(StartSettings { filter: row.get(0)? });
            let sql = format!("SELECT filter FROM {origin} WHERE id = ?");
            self.origin = database.query_row(&sql, [id], read).optional()?;
            let sql = "SELECT count(*), coalesce(sum(items), 0) FROM segments";
            (self.segments, self.scanned) = database.query_row(sql, [], |row| row.try_into())?;
        }
        Ok(self)
    }

    /// `None` for a spool that stores no origin.
    pub(super) fn origin(&self) -> Option<&StartSettings> {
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
    fn write<T>(
        &self,
        edits: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, ToolError> {
        let transaction = self.checked(self.database.unchecked_transaction())?;
        self.checked(edits(&transaction).and_then(|result| transaction.commit().map(|()| result)))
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

    /// Adds a scanned page together with its last key, so that a continued scan neither loses nor repeats an item.
    /// Returns whether the segment is finished. Even an empty page may have a successor.
    pub(super) fn add_page(
        &mut self,
        segment: u16,
        items: &[Item],
        last_key: Option<&ScanKey>,
    ) -> Result<bool, ToolError> {
        let (added, is_finished) = self.write(|database| {
            // Some emulators ignore segments, and give the whole table to each. Only one of them may go on.
            let is_repeat = !self.has_unique_keys && repeats_other_segment(database, segment, items)?;
            let (items, last_key) = if is_repeat { (&items[..0], None) } else { (items, last_key) };

            let mut insert = database.prepare_cached("INSERT OR IGNORE INTO items VALUES (?, 0, ?)")?;
            items.iter().try_for_each(|item| insert.execute([&item.keys, &item.image]).map(drop))?;
            let last_key = last_key.map(|key| keys_text(key.iter()));
            let sql = "UPDATE segments SET items = items + ?2, last_key = ?3, is_finished = ?3 IS NULL WHERE number = ?1";
            database.execute(sql, params![segment, items.len(), last_key])?;
            Ok((items.len(), last_key.is_none()))
        })?;
        self.scanned += added as u64;
        Ok(is_finished)
    }

    /// Adds changes, as keys and old image. Only an item's first change counts, and it supersedes the scanned value.
    ///
    /// They are lost without [`Self::commit_changes`], which does no harm: a repeat reads all changes again.
    pub(super) fn add_changes<'a>(
        &self,
        mut changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), ToolError> {
        if self.database.is_autocommit() {
            self.checked(self.database.execute_batch("BEGIN"))?;
        }
        let add = if self.has_unique_keys { upsert_change } else { append_change };
        self.checked(changes.try_for_each(|(keys, image)| add(&self.database, keys, image)))
    }

    pub(super) fn commit_changes(&self) -> Result<(), ToolError> {
        if self.database.is_autocommit() {
            return Ok(());
        }
        self.checked(self.database.execute_batch("COMMIT"))
    }

    /// All rows, in ranges that each take a moment.
    pub(super) fn chunks(
        &self,
    ) -> Result<impl Iterator<Item = RangeInclusive<i64>> + use<>, ToolError> {
        let sql = "SELECT coalesce(max(rowid), 0) FROM items";
        let last: i64 = self.checked(self.database.query_row(sql, [], |row| row.get(0)))?;
        Ok((1..=last).step_by(CHUNK_ROWS).map(|first| first..=first + CHUNK_ROWS as i64 - 1))
    }

    /// Drops the scanned values of a `chunk` for which a change has an old image. Repeating it changes nothing.
    pub(super) fn drop_superseded(&self, chunk: &RangeInclusive<i64>) -> Result<(), ToolError> {
        if self.has_unique_keys {
            return Ok(());
        }
        let sql = "UPDATE items SET is_changed = 1, image = NULL
                   WHERE rowid BETWEEN ? AND ? AND rowid != (SELECT item FROM changed WHERE changed.keys = items.keys)";
        self.checked(self.database.execute(sql, [chunk.start(), chunk.end()])).map(drop)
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
            if !keeps(&item)? {
                excluded.push(row);
            }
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
            if !self.has_unique_keys {
                database.execute_batch("ALTER TABLE unsealed_origin RENAME TO origin")?;
            }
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
            // An OFFSET passes all earlier rows, so it is used only when a read does not continue the last one.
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

/// Whether these are the first `items` of a `segment`, and another segment began with one of them.
fn repeats_other_segment(
    database: &Connection,
    segment: u16,
    items: &[Item],
) -> rusqlite::Result<bool> {
    let sql = "SELECT items FROM segments WHERE number = ?";
    if database.query_row(sql, [segment], |row| row.get::<_, u64>(0))? > 0 {
        return Ok(false);
    }
    let mut insert = database.prepare_cached("INSERT OR IGNORE INTO first_pages VALUES (?)")?;
    for item in items {
        if insert.execute([&item.keys])? == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Appends a change's old image, unless the item has had an earlier change.
fn append_change(database: &Connection, keys: &str, image: Option<&str>) -> rusqlite::Result<()> {
    let sql =
        "INSERT OR IGNORE INTO changed VALUES (?, (SELECT coalesce(max(rowid), 0) + 1 FROM items))";
    if database.prepare_cached(sql)?.execute([keys])? > 0 {
        database.prepare_cached("INSERT INTO items VALUES (?, 1, ?)")?.execute((keys, image))?;
    }
    Ok(())
}

/// The same for a spool with unique keys.
fn upsert_change(database: &Connection, keys: &str, image: Option<&str>) -> rusqlite::Result<()> {
    let sql = "INSERT INTO items VALUES (?, 1, ?)
               ON CONFLICT (keys) DO UPDATE SET is_changed = 1, image = excluded.image WHERE NOT is_changed";
    database.prepare_cached(sql)?.execute((keys, image)).map(drop)
}

fn read_item(row: &Row<'_>) -> rusqlite::Result<(i64, Item)> {
    Ok((row.get(0)?, Item { keys: row.get(1)?, image: row.get(2)? }))
}

fn read_counts(row: &Row<'_>) -> rusqlite::Result<Seal> {
    Ok(Seal { items: row.get(0)?, excluded: row.get(1)? })
}

/// Deletes a spool and its journal, if they exist. Returns whether it has deleted the spool.
pub(crate) fn remove(directory: &Path, id: &str) -> bool {
    let path = path_of(directory, id);
    let is_removed = fs::remove_file(&path).is_ok();
    let _ = fs::remove_file(path.with_extension("sqlite-journal"));
    is_removed
}

/// The note for the discarded backfill `id`, whose spool was not deleted. Its row does not say where that is.
pub(crate) fn leftover_note(id: &str) -> String {
    format!(
        "note: a plain copy of the table's items may remain on the machine that ran the backfill {id}. Delete {} and \
         any journal beside it, in that command's --spool or TMPDIR",
        file_name(id)
    )
}
