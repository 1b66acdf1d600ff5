//! Consent. A command that may lose, double or reorder records warns, and then needs `--yes` or an answer from a
//! terminal on its standard input. Otherwise it changes nothing, and exits with 5 (§risks-need-consent).

use std::fs::File;
use std::io::{IsTerminal, Write, stderr, stdin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::text::{DISPLAYS, printable};
use crate::cli::operator::{Exit, ToolError};

static HAS_YES: AtomicBool = AtomicBool::new(false);

/// How long a question waits for a program such as `tee` to show the warnings before it.
const PIPE_DELAY: Duration = Duration::from_millis(200);

pub(in crate::cli) fn set_yes(has_yes: bool) {
    HAS_YES.store(has_yes, Ordering::Relaxed);
}

/// Whether `--yes` was given. An answer from a terminal does not count: it covers only its own question.
pub(in crate::cli) fn has_yes() -> bool {
    HAS_YES.load(Ordering::Relaxed)
}

/// Fails unless `--yes` or the operator accepts a risk to records.
pub(in crate::cli) fn confirm(question: &str) -> Result<(), ToolError> {
    if has_yes() { Ok(()) } else { ask(question) }
}

/// Asks a yes-or-no question, and fails unless the answer is yes. A pipe gives no answer, since it may hold data.
pub(in crate::cli) fn ask(question: &str) -> Result<(), ToolError> {
    if !stdin().is_terminal() {
        let text = "without a terminal, this needs --yes; nothing was changed";
        return Err(ToolError::new(Exit::Refused, text));
    }
    let mut answer = String::new();
    let asked = DISPLAYS.suspend(|| {
        write!(prompt_output(), "{} [y/N] ", printable(question))?;
        stdin().read_line(&mut answer)
    });
    if asked.is_ok() && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(ToolError::new(Exit::Refused, "not confirmed; nothing was changed"))
}

/// The terminal, even if standard error is redirected.
fn prompt_output() -> Box<dyn Write> {
    if !stderr().is_terminal()
        && let Ok(terminal) = File::options().write(true).open("/dev/tty")
    {
        std::thread::sleep(PIPE_DELAY);
        return Box::new(terminal);
    }
    Box::new(stderr())
}
