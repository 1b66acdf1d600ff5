//! A file that other processes append to, move and delete.

use std::fs::{File, Metadata, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file or a pipe, opened for appending.
pub(super) struct SharedFile {
    file: Arc<File>,
    path: PathBuf,
    /// `false` for a pipe or a device, which has no lock and no last byte to check.
    is_regular: bool,
}

/// The result of trying to lock a file.
pub(super) enum LockState {
    /// This process holds the lock until the value is dropped.
    Acquired { _lock: Lock },
    /// The output cannot be locked, so writing may proceed.
    Unsupported,
    /// Another writer holds the lock.
    Busy,
}

/// A file's lock. The operating system releases it if the process dies.
pub(super) struct Lock(Arc<File>);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

pub(super) struct Writer(Arc<File>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self.0).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        (&*self.0).flush()
    }
}

impl SharedFile {
    pub(super) fn new(file: File, path: &Path) -> io::Result<Self> {
        let is_regular = file.metadata()?.is_file();
        Ok(Self { file: Arc::new(file), path: path.to_owned(), is_regular })
    }

    pub(super) fn writer(&self) -> Writer {
        Writer(self.file.clone())
    }

    /// Does not wait, because the holder may be frozen.
    ///
    /// Writers need the lock because a line that is being written looks like a torn one, and because concurrent appends
    /// can overwrite each other on a network file system.
    pub(super) fn try_lock(&self) -> LockState {
        if !self.is_regular {
            return LockState::Unsupported;
        }
        match self.file.try_lock() {
            Ok(()) => LockState::Acquired { _lock: Lock(self.file.clone()) },
            Err(TryLockError::WouldBlock) => LockState::Busy,
            Err(TryLockError::Error(_)) => LockState::Unsupported,
        }
    }

    /// Whether the file ends in the middle of a line. `None` if that cannot be read.
    pub(super) fn ends_torn(&self) -> Option<bool> {
        let mut file = &*self.file;
        if !self.is_regular || file.metadata().ok()?.len() == 0 {
            return self.is_regular.then_some(false);
        }
        let mut last = [0];
        file.seek(SeekFrom::End(-1)).ok()?;
        file.read_exact(&mut last).ok()?;
        Some(last != *b"\n")
    }

    /// Whether the path still leads to this file. `true` if that cannot be determined.
    pub(super) fn is_at_its_path(&self) -> bool {
        match (std::fs::metadata(&self.path), self.file.metadata()) {
            (Ok(at_path), Ok(open)) => is_same(&at_path, &open),
            (Err(error), _) => error.kind() != io::ErrorKind::NotFound,
            (_, Err(_)) => true,
        }
    }

    /// Whether the file has no name left, so that its content is lost when it is closed.
    pub(super) fn is_deleted(&self) -> bool {
        !self.is_at_its_path() && self.file.metadata().is_ok_and(|open| open.nlink() == 0)
    }
}

fn is_same(at_path: &Metadata, open: &Metadata) -> bool {
    (at_path.dev(), at_path.ino()) == (open.dev(), open.ino())
}
