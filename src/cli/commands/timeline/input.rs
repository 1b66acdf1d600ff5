//! Opens files and directories, and undoes their compression and encoding.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;

use super::event::LogEvent;
use super::scan::Scanner;
use crate::cli::operator::files::{decode_text, is_same_file};
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::text::{ProgressDisplay, count, progress};

const GZIP: &[u8] = b"\x1f\x8b";
/// How many layers of gzip are undone. Firehose can compress a log that CloudWatch Logs has compressed already.
const MAX_LAYERS: usize = 4;
/// How many files without an entry are named.
const MAX_NAMED: usize = 20;

/// Reads all logs of one command.
pub(super) struct LogReader<'a> {
    scanner: Scanner,
    output: Option<&'a Path>,
    /// A sentence for each file that was not used, or only in part.
    unused: Vec<String>,
    directories: HashSet<PathBuf>,
    display: ProgressDisplay,
}

impl<'a> LogReader<'a> {
    /// Reads the logs, and names those that gave nothing. Fails if `output` is one of them.
    pub(super) fn read_all(
        logs: &[PathBuf],
        output: Option<&'a Path>,
    ) -> Result<Vec<LogEvent>, ToolError> {
        let display = ProgressDisplay::start("reading logs");
        let (scanner, unused, directories) = Default::default();
        let mut reader = Self { scanner, output, unused, directories, display };
        logs.iter().try_for_each(|path| reader.read(path))?;
        let events = reader.scanner.finish();
        let mut unused = reader.unused;
        if unused.len() > MAX_NAMED {
            let others = unused.split_off(MAX_NAMED).len();
            unused.push(format!("{others} more files were not used in full"));
        }
        if events.is_empty() && !unused.is_empty() {
            return Err(usage(format!("the input shows no run: {}", unused.join("; "))));
        }
        unused.iter().for_each(|sentence| progress(format!("warning: {sentence}")));
        Ok(events)
    }

    /// Reads a file, or all below a directory: an export to S3 has a directory for each log stream.
    fn read(&mut self, path: &Path) -> Result<(), ToolError> {
        let failed = |error: io::Error| usage(format!("cannot read {path:?}: {error}"));
        let overwritten = |output: &Path| {
            usage(format!("--output {output:?} could overwrite an input: give another name"))
        };
        if path == "-" {
            // A pipe does not show which file it comes from.
            if let Some(output) = self.output.filter(|output| has_other_content(output)) {
                return Err(overwritten(output));
            }
            return self.read_file("standard input", io::stdin().lock()).map_err(failed);
        }
        if !path.is_dir() {
            if let Some(output) = self.output.filter(|output| is_same_file(output, path)) {
                return Err(overwritten(output));
            }
            let file = File::open(path).map_err(failed)?;
            return self.read_file(&format!("{path:?}"), file).map_err(failed);
        }
        // A link may lead to a directory that was read already, or in a circle.
        if !self.directories.insert(fs::canonicalize(path).map_err(failed)?) {
            return Ok(());
        }
        let entries = fs::read_dir(path).map_err(failed)?.map(|entry| Ok(entry?.path()));
        let mut entries = entries.collect::<io::Result<Vec<_>>>().map_err(failed)?;
        entries.sort_unstable();
        for path in entries {
            let is_old_picture = self
                .output
                .is_some_and(|output| is_same_file(output, &path) && !has_other_content(output));
            // A pipe may never end.
            if !(path.is_file() || path.is_dir()) {
                self.unused.push(format!("skipped {path:?}, which is not a regular file"));
            } else if !is_old_picture {
                self.read(&path)?;
            }
        }
        Ok(())
    }

    fn read_file(&mut self, name: &str, file: impl Read) -> io::Result<()> {
        let (mut start, mut input) = peek(Box::new(file))?;
        for _ in 0..MAX_LAYERS {
            if start.starts_with(GZIP) {
                (start, input) = peek(Box::new(MultiGzDecoder::new(input)))?;
            }
        }
        let show = |bytes: u64| self.display.set(format!("reading {name}: {} MiB", bytes >> 20));
        let has_entries = self.scanner.read(decode_text(input), show)? > 0;

        let Scanner { has_binary, damaged_lines, .. } = self.scanner;
        self.unused.push(match has_entries {
            true if has_binary => format!("a part of {name} is not UTF-8 text, and was skipped"),
            true if damaged_lines > 0 => {
                format!("skipped {} of {name}", count(damaged_lines, "incomplete line"))
            }
            true => return Ok(()),
            false if has_binary => format!("{name} is not UTF-8 text or gzip: unpack or convert it"),
            false if start.is_empty() => format!("{name} is empty"),
            false => format!(
                "{name} has no line of a run: give the function's JSON log at level INFO, or its summaries"
            ),
        });
        Ok(())
    }
}

/// The first bytes of `input`, and a reader of all of it.
fn peek<'a>(mut input: Box<dyn Read + 'a>) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut start = Vec::new();
    input.by_ref().take(8).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(input))))
}

/// Whether `path` is a regular file that holds something other than a picture.
fn has_other_content(path: &Path) -> bool {
    let start = || Ok::<_, io::Error>(peek(Box::new(File::open(path)?))?.0);
    path.is_file() && start().is_ok_and(|start| !start.is_empty() && !start.starts_with(b"<svg"))
}

pub(super) fn usage(message: impl Into<String>) -> ToolError {
    ToolError::new(Exit::Usage, message)
}
