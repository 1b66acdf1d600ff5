//! Passes a process's output on, so that programs that run at once do not mix theirs.

use std::io::{self, Cursor, Seek, Write};
use std::mem::take;
use std::os::fd::AsFd;
use std::time::Duration;

use tempfile::SpooledTempFile;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::time::{Instant, sleep, sleep_until};

use super::repeats::Repeats;
use super::reply::KeptOutput;
use super::{Printer, Sink};
use crate::cli::output::escape::write_text_escaped;
use crate::handler::HandlerError;

/// The most bytes that are held back in memory. More go to a file without a name, or are printed if they are one line.
const IN_MEMORY: usize = 1 << 20;

/// How much is read at once.
const CHUNK: usize = 64 * 1024;

/// The time after which a terminal shows an unfinished line, which may be a prompt.
const PROMPT_DELAY: Duration = Duration::from_millis(200);

/// The time after which a terminal shows repeated lines, if their call has not ended.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

/// How many of a process's first bytes are kept to explain its failure.
const BEGINNING: usize = 8 * 1024;

/// Since Python 3.14, pdb asks this when its input ends, and then exits the process instead of raising `BdbQuit`.
const PDB_QUIT_PROMPT: &[u8] = b"Quitting pdb will kill the process";

pub(super) struct ProcessOutput {
    pub(super) stdout: Forwarder<ChildStdout>,
    pub(super) stderr: Forwarder<ChildStderr>,
}

impl ProcessOutput {
    /// Reads both pipes until they are closed. Cancel-safe.
    pub(super) async fn forward(&mut self) -> Result<(), HandlerError> {
        tokio::try_join!(self.stdout.forward(), self.stderr.forward()).map(drop)
    }

    /// Ends a call: prints all that the process has written so far. If the call `has_failed`, a terminal does not
    /// show its last lines again.
    pub(super) async fn flush(&mut self, has_failed: bool) -> Result<(), HandlerError> {
        self.stderr.flush(has_failed).await?;
        self.stdout.flush(has_failed).await
    }
}

/// Reads one pipe of a process.
pub(super) struct Forwarder<R> {
    /// `None` once it is closed, or if the process writes to the tool's output itself.
    pipe: Option<R>,
    printer: Printer,
    sink: Sink,
    is_terminal: bool,
    /// Holds a call's output until the call ends. `None` if each line is printed at once.
    spool: Option<SpooledTempFile>,
    /// The bytes that are neither spooled nor printed yet.
    unprinted: Vec<u8>,
    /// Whether the call has written anything, and whether that ends with a line break.
    ends_line: Option<bool>,
    /// The end of the output, if it may hold a reply.
    kept: Option<KeptOutput>,
    repeats: Repeats,
    /// When `repeats` began to hold lines back.
    held_since: Instant,
    /// The first bytes of the output.
    pub(super) beginning: Vec<u8>,
    /// Whether the output has contained [`PDB_QUIT_PROMPT`].
    pub(super) has_pdb_quit: bool,
}

impl<R: AsyncRead + AsFd + Unpin> Forwarder<R> {
    /// Prints whole lines as they arrive.
    pub(super) fn by_line(pipe: Option<R>, printer: &Printer, sink: Sink) -> Self {
        let printer = printer.clone();
        let is_terminal = sink.is_terminal();
        let repeats = Repeats::new(printer.shown.clone());
        let (spool, unprinted, ends_line, kept, beginning) = Default::default();
        Self {
            pipe,
            printer,
            sink,
            is_terminal,
            spool,
            unprinted,
            ends_line,
            kept,
            repeats,
            held_since: Instant::now(),
            beginning,
            has_pdb_quit: false,
        }
    }

    /// Prints each call's output when the call ends, unless `sink` is a terminal.
    pub(super) fn in_one_piece(
        pipe: Option<R>,
        printer: &Printer,
        sink: Sink,
        has_reply: bool,
    ) -> Self {
        let lines = Self::by_line(pipe, printer, sink);
        let spool = (!lines.is_terminal).then(|| SpooledTempFile::new(IN_MEMORY));
        Self { spool, kept: has_reply.then(KeptOutput::default), ..lines }
    }

    pub(super) fn into_kept(self) -> KeptOutput {
        self.kept.unwrap_or_default()
    }

    async fn forward(&mut self) -> Result<(), HandlerError> {
        let mut chunk = Vec::with_capacity(CHUNK);
        while let Some(pipe) = &mut self.pipe {
            chunk.clear();
            tokio::select! {
                biased;
                read = pipe.read_buf(&mut chunk) => match read.map_err(|error| self.printer.fail(error))? {
                    0 => self.pipe = None,
                    _ => self.accept(&chunk).await?,
                },
                () = sleep(PROMPT_DELAY), if self.is_terminal && !self.unprinted.is_empty() => {
                    self.print(self.unprinted.len()).await?;
                }
                () = sleep_until(self.held_since + REPEAT_DELAY), if self.repeats.is_holding() => {
                    let held = self.repeats.release();
                    self.write(held).await?;
                }
            }
        }
        Ok(())
    }

    /// Takes all of `chunk` before it first waits.
    async fn accept(&mut self, chunk: &[u8]) -> Result<(), HandlerError> {
        let Some(last) = chunk.last() else { return Ok(()) };
        self.ends_line = Some(*last == b'\n');
        self.beginning.extend(chunk.iter().take(BEGINNING - self.beginning.len()));
        self.has_pdb_quit |= memchr::memmem::find(chunk, PDB_QUIT_PROMPT).is_some();
        self.kept.iter_mut().for_each(|kept| kept.push(chunk));
        if let Some(spool) = &mut self.spool {
            let in_tmpdir =
                |error| io::Error::other(format!("it cannot be spooled in TMPDIR: {error}"));
            return spool.write_all(chunk).map_err(|error| self.printer.fail(in_tmpdir(error)));
        }
        let before = self.unprinted.len();
        self.unprinted.extend_from_slice(chunk);
        match memchr::memrchr(b'\n', chunk) {
            Some(end) => self.print(before + end + 1).await,
            None if self.unprinted.len() > IN_MEMORY => self.print(self.unprinted.len()).await,
            None => Ok(()),
        }
    }

    /// Prints the first `length` unprinted bytes.
    async fn print(&mut self, length: usize) -> Result<(), HandlerError> {
        let mut piece: Vec<u8> = self.unprinted.drain(..length).collect();
        if self.is_terminal {
            if !self.repeats.is_holding() {
                self.held_since = Instant::now();
            }
            piece = self.repeats.pass(&piece);
        }
        self.write(piece).await
    }

    async fn write(&mut self, mut piece: Vec<u8>) -> Result<(), HandlerError> {
        if self.is_terminal {
            piece = escaped(&piece).map_err(|error| self.printer.fail(error))?;
        }
        self.printer.print(self.sink, Cursor::new(piece)).await
    }

    async fn flush(&mut self, has_failed: bool) -> Result<(), HandlerError> {
        let waiting = self.read_waiting().await.map_err(|error| self.printer.fail(error))?;
        self.accept(&waiting).await?;
        if self.ends_line == Some(false) {
            self.accept(b"\n").await?;
        }
        if take(&mut self.ends_line).is_none() {
            return Ok(());
        }
        let Some(spool) = &mut self.spool else {
            let held = self.repeats.release();
            // This also waits for the earlier lines, and reports their errors.
            return self.write(if has_failed { Vec::new() } else { held }).await;
        };
        let mut piece = std::mem::replace(spool, SpooledTempFile::new(IN_MEMORY));
        piece.rewind().map_err(|error| self.printer.fail(error))?;
        self.printer.print(self.sink, piece).await
    }

    /// Reads the bytes that are in the pipe now, without waiting for more.
    async fn read_waiting(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if let Some(pipe) = &mut self.pipe {
            let length = rustix::io::ioctl_fionread(&*pipe)?;
            pipe.take(length).read_to_end(&mut bytes).await?;
        }
        Ok(bytes)
    }
}

/// Escapes control characters other than tabs and line breaks, because a program may print payloads. A carriage return
/// is shown as a line break: Lambda's runtime clients separate the lines of a stack trace with it.
pub(in crate::cli) fn escaped(text: &[u8]) -> io::Result<Vec<u8>> {
    let mut escaped = Vec::new();
    let mut parts = text.split_inclusive(|byte| b"\t\n\r".contains(byte)).peekable();
    while let Some(part) = parts.next() {
        let (words, separator): (_, &[u8]) = match part {
            [words @ .., b'\r'] if parts.peek().is_some_and(|next| *next == b"\n") => (words, b""),
            [words @ .., b'\r' | b'\n'] => (words, b"\n"),
            [words @ .., b'\t'] => (words, b"\t"),
            words => (words, b""),
        };
        write_text_escaped(&mut escaped, words)?;
        escaped.extend_from_slice(separator);
    }
    Ok(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_no_control_characters() {
        assert_eq!(escaped(b"a\tb\x1b[2J\r\nc\rd").unwrap(), b"a\tb\\u{1b}[2J\nc\nd");
    }
}
