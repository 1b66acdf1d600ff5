//! Appends whole lines, and recovers from partial writes.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, StdoutLock, Write};
use std::os::fd::AsFd;
use std::path::Path;

use super::JsonlOutput;
use super::shared::{LockState, SharedFile};

/// An open output.
pub(super) struct Appender {
    out: Box<dyn Write + Send>,
    kind: OutputKind,
    /// Whether the output ends in the middle of a line, as far as this process knows.
    torn: bool,
}

enum OutputKind {
    /// Other code in this process may have buffered output for it.
    Stdout,
    File(SharedFile),
    #[cfg(test)]
    Other,
}

impl Appender {
    /// Opens an output, and creates a missing file.
    pub(super) fn open(output: &JsonlOutput) -> io::Result<Self> {
        match output {
            JsonlOutput::Stdout => {
                Ok(Self { out: stdout()?, kind: OutputKind::Stdout, torn: false })
            }
            JsonlOutput::File(path) => {
                let shared = SharedFile::new(open(path)?, path)?;
                Ok(Self {
                    out: Box::new(shared.writer()),
                    kind: OutputKind::File(shared),
                    torn: false,
                })
            }
        }
    }

    /// Whether the path still leads to the open file, which log rotation may move or delete.
    pub(super) fn is_at_its_path(&self) -> bool {
        self.shared().is_none_or(SharedFile::is_at_its_path)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.shared().is_some_and(SharedFile::is_deleted)
    }

    pub(super) fn try_lock(&self) -> LockState {
        self.shared().map_or(LockState::Unsupported, SharedFile::try_lock)
    }

    /// Writes lines that each end with a line break. Returns the number written completely, and the error that stopped
    /// the rest. The caller must hold the file's lock.
    pub(super) fn append(&mut self, lines: &[u8]) -> (usize, io::Result<()>) {
        let _stdout = match self.lock_stdout() {
            Ok(lock) => lock,
            Err(error) => return (0, Err(error)),
        };
        // Another process may have been killed during a write.
        if let Some(torn) = self.shared().and_then(SharedFile::ends_torn) {
            self.torn = torn;
        }
        if self.torn {
            // End the torn line, so that the next one stays valid.
            if let Err(error) = self.out.write_all(b"\n") {
                return (0, Err(error));
            }
            self.torn = false;
        }
        let (bytes, result) = write_counted(&mut self.out, lines);
        let (written, rest) = lines.split_at(bytes);
        self.torn = written.last().is_some_and(|byte| *byte != b'\n');
        // A line that lacks only its line break counts, because the next write adds that.
        let unterminated = usize::from(rest.first() == Some(&b'\n'));
        let ends = written.iter().filter(|byte| **byte == b'\n').count();
        (ends + unterminated, result)
    }

    /// Locks standard output against the rest of this process, and flushes what that has buffered.
    fn lock_stdout(&self) -> io::Result<Option<StdoutLock<'static>>> {
        if !matches!(self.kind, OutputKind::Stdout) {
            return Ok(None);
        }
        let mut lock = io::stdout().lock();
        lock.flush()?;
        Ok(Some(lock))
    }

    fn shared(&self) -> Option<&SharedFile> {
        match &self.kind {
            OutputKind::File(shared) => Some(shared),
            _ => None,
        }
    }
}

/// Standard output without the process's buffer, whose content a crash would lose.
fn stdout() -> io::Result<Box<dyn Write + Send>> {
    let unbuffered = io::stdout().as_fd().try_clone_to_owned()?;
    Ok(Box::new(std::fs::File::from(unbuffered)))
}

/// Opens a path for appending. A regular file is opened for reading too, so that its last byte can be checked.
fn open(path: &Path) -> io::Result<std::fs::File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true);
    // A pipe opened for reading would never report that its reader is gone.
    let is_regular = std::fs::metadata(path).map_or(true, |found| found.is_file());
    match options.clone().read(is_regular).open(path) {
        // The file may be write-only.
        Err(error) if is_regular && error.kind() == ErrorKind::PermissionDenied => {
            options.open(path)
        }
        other => other,
    }
}

/// Like `write_all` and `flush`, but also returns the number of bytes written before an error.
fn write_counted(out: &mut impl Write, bytes: &[u8]) -> (usize, io::Result<()>) {
    let mut written = 0;
    while written < bytes.len() {
        match out.write(&bytes[written..]) {
            Ok(0) => return (written, Err(ErrorKind::WriteZero.into())),
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return (written, Err(error)),
        }
    }
    (written, out.flush())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    const LINES: &[u8] = b"one\ntwo\nthree\n";

    /// An output that accepts at most `piece` bytes per write, and fails once when it holds `room` bytes.
    struct LimitedOutput {
        taken: Arc<Mutex<Vec<u8>>>,
        piece: usize,
        room: Option<usize>,
    }

    impl Write for LimitedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut taken = self.taken.lock().unwrap();
            let left = self.room.map_or(usize::MAX, |room| room - taken.len());
            if left == 0 {
                self.room = None;
                return Err(ErrorKind::StorageFull.into());
            }
            let count = bytes.len().min(self.piece).min(left);
            taken.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn limited(piece: usize, room: Option<usize>) -> (Appender, Arc<Mutex<Vec<u8>>>) {
        let taken = Arc::new(Mutex::new(Vec::new()));
        let out = Box::new(LimitedOutput { taken: taken.clone(), piece, room });
        (Appender { out, kind: OutputKind::Other, torn: false }, taken)
    }

    #[test]
    fn a_partial_write_is_continued() {
        for piece in 1..LINES.len() {
            let (mut appender, taken) = limited(piece, None);
            let (lines, result) = appender.append(LINES);
            assert!(lines == 3 && result.is_ok(), "{lines} {result:?}");
            assert_eq!(*taken.lock().unwrap(), LINES);
        }
    }

    #[test]
    fn a_failed_write_loses_and_joins_no_line() {
        for room in 0..LINES.len() {
            let (mut appender, taken) = limited(usize::MAX, Some(room));
            let (whole, result) = appender.append(LINES);
            assert_eq!(result.unwrap_err().kind(), ErrorKind::StorageFull);
            let done = LINES.split_inclusive(|byte| *byte == b'\n').take(whole);
            let (_, rest) = LINES.split_at(done.map(<[u8]>::len).sum());
            let (_, result) = appender.append(rest);
            assert!(result.is_ok());
            let text = String::from_utf8(taken.lock().unwrap().clone()).unwrap();
            let lines = text.lines().filter(|line| ["one", "two", "three"].contains(line));
            assert_eq!(lines.collect::<Vec<_>>(), ["one", "two", "three"], "{room}: {text:?}");
        }
    }
}
