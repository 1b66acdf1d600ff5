//! Recognises output that a terminal has shown before, so that a repeated traceback is shown once.
//!
//! It needs no knowledge of the language: a traceback ends the output of a failed call. So lines that are known are held
//! back, and dropped if the call fails before it prints a new one.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::{replace, take};
use std::sync::{Arc, Mutex};

use crate::util::sync::lock;

/// Beyond this number, the shown lines are forgotten.
const MAX_LINES: usize = 10_000;

/// A traceback is shorter than this many bytes.
const MAX_HELD: usize = 64 * 1024;

/// The length of the shortest timestamp, request id or sequence number.
const ID_LENGTH: usize = 20;

/// The hashes of the lines that the programs have shown. Clones share them.
#[derive(Clone, Default)]
pub(super) struct ShownLines(Arc<Mutex<HashSet<u64>>>);

impl ShownLines {
    /// Adds a line, and returns whether it is new.
    fn insert(&self, line: &[u8]) -> bool {
        let is_id = |word: &&[u8]| {
            word.len() >= ID_LENGTH
                && word.iter().all(|byte| byte.is_ascii_hexdigit() || b"-:.TZ".contains(byte))
        };
        // Lambda's runtime clients add the time and the request id.
        let mut hasher = DefaultHasher::new();
        let words = line.split(u8::is_ascii_whitespace).filter(|word| !is_id(word));
        words.for_each(|word| word.hash(&mut hasher));
        let mut lines = lock(&self.0);
        if lines.len() >= MAX_LINES {
            lines.clear();
        }
        lines.insert(hasher.finish())
    }
}

/// The known lines at the end of one pipe's output.
pub(super) struct Repeats {
    shown: ShownLines,
    held: Vec<u8>,
    /// Whether a line was printed without its end.
    is_within_line: bool,
    /// If the last line was printed: whether it was indented.
    after_printed: Option<bool>,
}

impl Repeats {
    pub(super) fn new(shown: ShownLines) -> Self {
        Self { shown, held: Vec::new(), is_within_line: false, after_printed: None }
    }

    /// Takes more output, and returns what is to be printed now. An unfinished line may be a prompt, and is never held.
    pub(super) fn pass(&mut self, output: &[u8]) -> Vec<u8> {
        let mut printed = Vec::new();
        for line in output.split_inclusive(|byte| *byte == b'\n') {
            self.held.extend_from_slice(line);
            let is_continued = replace(&mut self.is_within_line, !line.ends_with(b"\n"));
            let is_part = is_continued || self.is_within_line;
            // A traceback that has changed is shown whole: its frames are indented, and its error may follow them.
            let is_indented = line.starts_with(b" ") || line.starts_with(b"\t");
            let is_in_block =
                self.after_printed.is_some_and(|was_indented| was_indented || is_indented);
            let is_printed =
                is_part || self.shown.insert(line) || is_in_block || self.held.len() > MAX_HELD;
            self.after_printed = is_printed.then_some(is_indented);
            if is_printed {
                printed.append(&mut self.held);
            }
        }
        printed
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes the lines that are held back.
    pub(super) fn release(&mut self) -> Vec<u8> {
        self.after_printed = None;
        take(&mut self.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_lines_at_the_end_are_held_back() {
        let shown = ShownLines::default();
        let printed = |output: &str| {
            String::from_utf8(Repeats::new(shown.clone()).pass(output.as_bytes())).unwrap()
        };
        let traceback = "Traceback:\n  line 2\nKeyError: 'a'\n";
        assert_eq!(printed(traceback), traceback);
        assert_eq!(printed(traceback), "");
        assert_eq!(printed(&format!("3 records\n{traceback}")), "3 records\n");
        let other = "Traceback:\n  line 2\nKeyError: 'b'\n";
        assert_eq!(printed(other), other);
        let moved = "Traceback:\n  line 1\n  line 2\nKeyError: 'a'\n";
        assert_eq!(printed(moved), moved);
        let error_first = "Error: no amount\n  line 1\n  line 2\n";
        assert_eq!([printed(error_first), printed(error_first)], [error_first, ""]);
        assert_eq!(printed("Traceback:\nName? "), "Traceback:\nName? ");
        let stamped = |second| format!("2026-01-01T00:00:0{second}.000Z\tERROR\tInvoke Error\n");
        assert_eq!([printed(&stamped(1)), printed(&stamped(2))], [stamped(1), String::new()]);
    }

    #[test]
    fn a_line_that_was_begun_is_finished() {
        let mut repeats = Repeats::new(ShownLines::default());
        for piece in ["\n", "Name? ", "\n"] {
            assert_eq!(repeats.pass(piece.as_bytes()), piece.as_bytes());
        }
    }
}
