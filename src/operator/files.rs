//! The files that the tool reads and writes. New ones may hold payloads, so only their owner can read them.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use encoding_rs_io::DecodeReaderBytesBuilder;
use tempfile::NamedTempFile;

use super::{Exit, ToolError};

/// A file that appears under its name only when it is complete and on the disk. It never replaces another file.
pub(crate) struct NewFile {
    path: PathBuf,
    temporary: BufWriter<NamedTempFile>,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> Result<Self, ToolError> {
        if path.symlink_metadata().is_ok() {
            let text = format!("{path:?} already exists: give the name of a new file");
            return Err(ToolError::new(Exit::Usage, text));
        }
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let temporary = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
        let temporary = BufWriter::new(temporary.map_err(|error| unwritable(path, &error))?);
        Ok(Self { path: path.to_owned(), temporary })
    }

    pub(crate) fn write_line(&mut self, line: &str) -> Result<(), ToolError> {
        writeln!(self.temporary, "{line}").map_err(|error| unwritable(&self.path, &error))
    }

    pub(crate) fn finish(self) -> Result<(), ToolError> {
        let Self { path, temporary } = self;
        let file = temporary.into_inner().map_err(|error| unwritable(&path, error.error()))?;
        file.persist_noclobber(&path).map_err(|error| unwritable(&path, &error.error))?;
        sync(&path)
    }
}

fn unwritable(path: &Path, error: &io::Error) -> ToolError {
    ToolError::new(Exit::Failed, format!("cannot write {path:?}: {error}"))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> ToolError {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::NotFound } else { Exit::Usage };
    ToolError::new(exit, format!("cannot read {path:?}: {error}"))
}

/// Opens a text file as UTF-8. It may have a byte order mark, and be in UTF-16 then.
pub(super) fn open_text(path: &Path) -> Result<impl Read + use<>, ToolError> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    Ok(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file))
}

/// Creates a missing file for its owner only, before a handler appends to it. The handler reports any failure.
pub(crate) fn create_private(path: &Path) {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let _ = options.append(true).create(true).open(path);
}

/// Whether both paths lead to one existing file, also through links.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    #[cfg(unix)]
    let identity = |path: &Path| {
        use std::os::unix::fs::MetadataExt;
        path.metadata().ok().map(|file| (file.dev(), file.ino()))
    };
    #[cfg(not(unix))]
    let identity = |path: &Path| path.canonicalize().ok();
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Forces a file and its name to the disk, because it is about to be the only copy of its records.
pub(super) fn sync(path: &Path) -> Result<(), ToolError> {
    let synced = path.canonicalize().and_then(|file| {
        File::options().append(true).open(&file)?.sync_all()?;
        let Some(directory) = file.parent().filter(|_| cfg!(unix)) else { return Ok(()) };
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
