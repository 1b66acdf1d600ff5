//! Runs a command as a person would: on a terminal, where its questions get an answer.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use nix::pty::openpty;
use tokio::sync::oneshot;

use crate::wait::within;

/// How every question ends.
const PROMPT: &str = " [y/N] ";

/// Marks the end of a command's output. Waiting for the terminal to close would not do, because a process that another
/// test starts at the wrong moment inherits it.
const END: u8 = 0;

/// The result of a command on a terminal.
#[derive(Debug)]
pub struct Typed {
    /// The exit code, unless a signal ended the command.
    pub code: Option<i32>,
    /// Standard output, which is a pipe, so that tests can tell it from the warnings.
    pub stdout: String,
    /// Standard error, with the questions and their answers.
    pub screen: String,
}

impl Typed {
    /// The questions that the command asked, without `[y/N]`.
    #[must_use]
    pub fn questions(&self) -> Vec<&str> {
        self.screen.lines().filter_map(|line| Some(line.split_once(PROMPT)?.0)).collect()
    }
}

/// Accepts every risk. Declines "Edit again?", because a test's editor would repeat its mistake for ever.
#[must_use]
pub fn agree(question: &str) -> bool {
    !question.ends_with("Edit again?")
}

/// Declines every question.
#[must_use]
pub fn decline(_question: &str) -> bool {
    false
}

/// Runs `command` with a terminal as its standard input and error, and types `y` or `n` at each question.
///
/// # Panics
/// If the command cannot be started, or does not end within the limit of [`within`].
pub async fn run(command: Command, agrees: fn(&str) -> bool) -> Typed {
    let what = format!("the end of {command:?}");
    let pair = openpty(None, None).expect("a pseudo-terminal");
    // Unlike the originals, the copies are closed when a child starts.
    let copy = |side: std::os::fd::OwnedFd| File::from(side.try_clone().expect("a descriptor"));
    let keyboard = copy(pair.master);
    let mut terminal = copy(pair.slave);

    let (sender, screen) = oneshot::channel();
    std::thread::spawn(move || sender.send(answer_until_end(keyboard, agrees)));

    let mut command = tokio::process::Command::from(command);
    // A dumb terminal gets no colours and no progress displays.
    command.env("TERM", "dumb").kill_on_drop(true).stdout(Stdio::piped());
    command.stdin(terminal.try_clone().expect("a descriptor"));
    command.stderr(terminal.try_clone().expect("a descriptor"));
    let process = command.spawn().expect("the command starts");
    let output = within(&what, process.wait_with_output()).await.expect("the command's output");

    terminal.write_all(&[END]).expect("the terminal is open");
    Typed {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        screen: within("the screen", screen).await.expect("the screen is read"),
    }
}

/// Answers each question as it appears, and returns all that the terminal has shown.
fn answer_until_end(mut keyboard: File, agrees: fn(&str) -> bool) -> String {
    let mut screen = Vec::new();
    let mut byte = [END];
    while keyboard.read_exact(&mut byte).is_ok() && byte != [END] {
        screen.extend(byte);
        if let Some(before) = screen.strip_suffix(PROMPT.as_bytes()) {
            let question = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            let answer = if agrees(&String::from_utf8_lossy(question)) { b"y\n" } else { b"n\n" };
            keyboard.write_all(answer).expect("the terminal is open");
        }
    }
    String::from_utf8_lossy(&screen).replace("\r\n", "\n")
}
