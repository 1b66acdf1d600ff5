//! What is told once a run, by a handler that outlives runs.

use std::collections::VecDeque;
use std::sync::Mutex;

use crate::sync::lock;

/// Runs that overlap in one process are few; what is forgotten is told once more.
const REMEMBERED: usize = 32;

/// The runs that were told.
#[derive(Debug, Default)]
pub(super) struct OncePerRun(Mutex<VecDeque<String>>);

impl OncePerRun {
    /// Whether this run has not been told yet. It has then.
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
    fn each_run_is_told_once_though_they_overlap() {
        let once = OncePerRun::default();
        assert!(once.is_first("a") && once.is_first("b"));
        assert!(!once.is_first("a") && !once.is_first("b"));
        for n in 0..1_000 {
            assert!(once.is_first(&n.to_string()));
        }
        assert_eq!(once.0.lock().unwrap().len(), REMEMBERED, "it does not grow");
    }
}
