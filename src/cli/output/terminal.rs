//! The terminal that progress displays are drawn on. It may be closed at any time.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use console::Term;
use indicatif::{ProgressDrawTarget, TermLike};

/// How often a display is drawn in a second, at most.
const FRAME_RATE: u8 = 20;

/// Standard error, if it is a terminal.
pub(in crate::cli) fn draw_target() -> ProgressDrawTarget {
    if ProgressDrawTarget::stderr().is_hidden() {
        return ProgressDrawTarget::hidden();
    }
    let terminal = Closable { term: Term::buffered_stderr(), is_closed: AtomicBool::new(false) };
    ProgressDrawTarget::term_like_with_hz(Box::new(terminal), FRAME_RATE)
}

/// Discards all output after a write has failed, because indicatif would panic.
#[derive(Debug)]
struct Closable {
    term: Term,
    is_closed: AtomicBool,
}

impl Closable {
    fn unless_closed(&self, write: impl FnOnce(&Term) -> io::Result<()>) -> io::Result<()> {
        if !self.is_closed.load(Ordering::Relaxed) && write(&self.term).is_err() {
            self.is_closed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl TermLike for Closable {
    fn width(&self) -> u16 {
        self.term.width()
    }

    fn height(&self) -> u16 {
        self.term.height()
    }

    fn move_cursor_up(&self, n: usize) -> io::Result<()> {
        self.unless_closed(|term| term.move_cursor_up(n))
    }

    fn move_cursor_down(&self, n: usize) -> io::Result<()> {
        self.unless_closed(|term| term.move_cursor_down(n))
    }

    fn move_cursor_right(&self, n: usize) -> io::Result<()> {
        self.unless_closed(|term| term.move_cursor_right(n))
    }

    fn move_cursor_left(&self, n: usize) -> io::Result<()> {
        self.unless_closed(|term| term.move_cursor_left(n))
    }

    fn write_line(&self, line: &str) -> io::Result<()> {
        self.unless_closed(|term| term.write_line(line))
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.unless_closed(|term| term.write_str(text))
    }

    fn clear_line(&self) -> io::Result<()> {
        self.unless_closed(Term::clear_line)
    }

    fn flush(&self) -> io::Result<()> {
        self.unless_closed(Term::flush)
    }
}
