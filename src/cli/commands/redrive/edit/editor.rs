//! The operator's editor, and the temporary file that it opens.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write, stderr, stdin, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;

use crate::cli::operator::files::decode_text;
use crate::cli::operator::{Exit, ToolError};

/// The time in which a signal that this process has received ends it.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

/// A shell command, to which the file's path is appended.
pub(super) struct Editor(OsString);

impl Editor {
    pub(super) fn from_environment() -> Result<Self, ToolError> {
        let mut given = ["VISUAL", "EDITOR"].into_iter().filter_map(std::env::var_os);
        match given.find(|command| !command.to_string_lossy().trim().is_empty()) {
            Some(command) => Ok(Self(command)),
            None if stdin().is_terminal() => Ok(Self("vi".into())),
            None => {
                Err(ToolError::new(Exit::Usage, "--edit needs an editor: set VISUAL or EDITOR"))
            }
        }
    }

    /// Waits until the editor has ended, and fails unless it has succeeded.
    pub(super) async fn open(&self, path: &Path) -> Result<(), ToolError> {
        let mut command = self.command();
        // A full-screen editor needs the terminal, and a pipe may be waiting for JSON.
        if !stdout().is_terminal() {
            command.stdout(stderr());
        }
        let problem = match command.arg(path).status().await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => {
                // Ctrl-C reaches the editor too. The tool should then end by its own signal, and not blame the editor.
                tokio::time::sleep(SIGNAL_DELAY).await;
                format!("failed ({status})")
            }
            Err(error) => format!("cannot be started ({error})"),
        };
        let text = format!(
            "the editor {:?} {problem}, so nothing was changed. Check VISUAL and EDITOR",
            self.0
        );
        Err(ToolError::new(Exit::Failed, text))
    }

    fn command(&self) -> Command {
        // A shell would split an unquoted path at its spaces.
        let program = Path::new(&self.0);
        if program.is_absolute() && program.is_file() {
            return Command::new(program);
        }
        let mut script = self.0.clone();
        script.push(r#" "$@""#);
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).arg("sh");
        command
    }
}

/// A text in a temporary file that only its owner can read. It is read by its path, since editors replace files.
pub(super) struct DraftFile {
    path: PathBuf,
    original: String,
}

impl DraftFile {
    pub(super) fn create(text: String) -> Result<Self, ToolError> {
        let write = || {
            let mut file =
                tempfile::Builder::new().prefix("leasehold-").suffix(".txt").tempfile()?;
            file.write_all(text.as_bytes())?;
            io::Result::Ok(file.into_temp_path().keep()?)
        };
        let path = write().map_err(|error| {
            let text = format!("cannot write a temporary file (see TMPDIR): {error}");
            ToolError::new(Exit::Failed, text)
        })?;
        Ok(Self { path, original: text })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The text as it was saved, without a byte order mark.
    pub(super) fn text(&self) -> Result<String, ToolError> {
        let mut text = String::new();
        let read = File::open(&self.path).and_then(|it| decode_text(it).read_to_string(&mut text));
        read.map(|_| text).map_err(|error| {
            let text =
                format!("cannot read the edited text as UTF-8 ({error}); nothing was changed");
            ToolError::new(Exit::Usage, text)
        })
    }

    /// Removes the file, unless it holds the operator's work. Returns its path in that case.
    pub(super) fn keep_if_edited(&self) -> Option<&Path> {
        let is_edited = match self.text() {
            Ok(text) => text != self.original && !text.trim().is_empty(),
            Err(_) => self.path.exists(),
        };
        if is_edited {
            return Some(&self.path);
        }
        self.remove();
        None
    }

    pub(super) fn remove(&self) {
        // The editor may have deleted it.
        let _ = std::fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved_as(bytes: &[u8]) -> DraftFile {
        let draft = DraftFile::create("1: a\n".to_owned()).unwrap();
        std::fs::write(draft.path(), bytes).unwrap();
        draft
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_text() {
        for bytes in [&b"\xef\xbb\xbf1: \xc3\xa9"[..], b"\xff\xfe1\0:\0 \0\xe9\0"] {
            let draft = saved_as(bytes);
            assert_eq!(draft.text().unwrap(), "1: é");
            draft.remove();
        }
    }

    #[test]
    fn text_in_another_encoding_is_refused_and_kept() {
        let draft = saved_as(b"1: \xe9\n");
        assert!(draft.text().unwrap_err().to_string().contains("as UTF-8"));
        std::fs::remove_file(draft.keep_if_edited().unwrap()).unwrap();
    }

    #[test]
    fn a_draft_without_work_is_removed() {
        for bytes in [&b"1: a\n"[..], b"\n"] {
            let draft = saved_as(bytes);
            let path = draft.path().to_owned();
            assert_eq!((draft.keep_if_edited(), path.exists()), (None, false));
        }
    }
}
