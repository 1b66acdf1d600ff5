//! The files that the tool reads and writes. New ones may hold payloads, so only their owner can read them.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use encoding_rs_io::DecodeReaderBytesBuilder;
use tempfile::NamedTempFile;

use super::{Exit, ToolError};

/// A file that appears under its name only when it is complete and on the disk. It never replaces another file.
pub(crate) struct NewFile {
    path: PathBuf,
    /// It has no name, so an interrupted command leaves nothing behind.
    temporary: BufWriter<File>,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> Result<Self, ToolError> {
        if path.symlink_metadata().is_ok() {
            let text = format!("{path:?} already exists: give the name of a new file");
            return Err(ToolError::new(Exit::Usage, text));
        }
        let temporary = tempfile::tempfile_in(directory_of(path));
        let temporary = BufWriter::new(temporary.map_err(|error| unwritable(path, &error))?);
        Ok(Self { path: path.to_owned(), temporary })
    }

    pub(crate) fn write_line(&mut self, line: &str) -> Result<(), ToolError> {
        writeln!(self.temporary, "{line}").map_err(|error| unwritable(&self.path, &error))
    }

    pub(crate) fn finish(self) -> Result<(), ToolError> {
        let Self { path, temporary } = self;
        let persist = || {
            let mut contents = temporary.into_inner()?;
            contents.rewind()?;
            // A file without a name cannot be given one portably, so it is copied to one that can be renamed.
            let mut file = NamedTempFile::new_in(directory_of(&path))?;
            io::copy(&mut contents, file.as_file_mut())?;
            Ok(file.persist_noclobber(&path)?)
        };
        persist().map_err(|error| unwritable(&path, &error))?;
        sync(&path)
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether a path stands for standard input or output.
pub(crate) fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

fn unwritable(path: &Path, error: &io::Error) -> ToolError {
    ToolError::new(Exit::Failed, format!("cannot write {path:?}: {error}"))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> ToolError {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::NotFound } else { Exit::Usage };
    ToolError::new(exit, format!("cannot read {path:?}: {error}"))
}

/// Opens a file, or standard input for `-`.
pub(crate) fn open_input(path: &Path) -> Result<Box<dyn Read + Send>, ToolError> {
    if is_dash(path) {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path).map_err(|error| unreadable(path, &error))?))
}

/// Reads text as UTF-8. A byte order mark is removed, and may select UTF-16.
pub(crate) fn decode_text(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Opens a text file, or standard input for `-`, as UTF-8.
pub(super) fn open_text(path: &Path) -> Result<impl Read + use<>, ToolError> {
    Ok(decode_text(open_input(path)?))
}

/// Creates a missing file for its owner only, before a handler appends to it. The handler reports any failure.
pub(crate) fn create_private(path: &Path) {
    let _ = File::options().append(true).create(true).mode(0o600).open(path);
}

/// Whether both paths lead to one existing file, also through links.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Forces a file and its name to the disk, because it is about to be the only copy of its records.
pub(crate) fn sync(path: &Path) -> Result<(), ToolError> {
    let synced = path.canonicalize().and_then(|file| {
        File::options().append(true).open(&file)?.sync_all()?;
        let Some(directory) = file.parent() else { return Ok(()) };
        File::open(directory)?.sync_all().or_else(|error| match error.kind() {
            // Some file systems cannot sync a directory.
            ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
            _ => Err(error),
        })
    });
    synced.map_err(|error| {
        ToolError::new(Exit::Failed, format!("cannot sync {path:?} or its directory: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_file_has_no_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new");
        let entries = || directory.path().read_dir();
        let mut file = NewFile::create(&path).unwrap();
        file.write_line(&"x".repeat(100_000)).unwrap();
        assert_eq!(entries().unwrap().count(), 0);
        file.finish().unwrap();
        assert_eq!((entries().unwrap().count(), path.metadata().unwrap().len()), (1, 100_001));
    }
}
