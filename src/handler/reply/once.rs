//! Limits a warning to once per run, for a handler that outlives runs.

use std::collections::VecDeque;
use std::sync::Mutex;

use crate::util::sync::lock;

/// Few runs overlap in one process. A forgotten run only gets the warning again.
const REMEMBERED: usize = 32;

/// The runs that have had the warning.
#[derive(Debug, Default)]
pub(super) struct OncePerRun(Mutex<VecDeque<String>>);

impl OncePerRun {
    /// Returns true on the first call for this run.
    pub(super) fn is_first(&self, run: &str) -> bool {
        let mut runs = lock(&self.0);
        if runs.iter().any(|seen| seen == run) {
            return false;
        }
        if runs.len() == REMEMBERED {
            runs.pop_front();
        }
        runs.push_back(run.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_runs_are_each_warned_once() {
        let once = OncePerRun::default();
        assert!(once.is_first("a") && once.is_first("b"));
        assert!(!once.is_first("a") && !once.is_first("b"));
        for n in 0..1_000 {
            assert!(once.is_first(&n.to_string()));
        }
        assert_eq!(once.0.lock().unwrap().len(), REMEMBERED, "it does not grow");
    }
}
