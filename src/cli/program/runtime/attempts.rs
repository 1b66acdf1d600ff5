//! Counts the attempts at each batch. A transaction fails after the call has returned, so only the repeat shows it.

use std::collections::HashMap;

use crate::handler::{Batch, Handled};
use crate::record::SequenceNumber;
use crate::time::Timestamp;

/// Beyond this number, the batches that had one attempt are forgotten. That can only delay a restart by one attempt.
const MAX_BATCHES: usize = 1_000;

/// Where a batch begins. A window's final call has no record.
#[derive(PartialEq, Eq, Hash)]
struct Start {
    shard: String,
    record: Option<SequenceNumber>,
    window: Option<Timestamp>,
}

impl Start {
    fn of(batch: &Batch) -> Self {
        Self {
            shard: batch.shard().to_owned(),
            record: batch.first().map(|record| record.sequence.clone()),
            window: batch.window().map(|window| window.start()),
        }
    }
}

#[derive(Default)]
struct Calls {
    attempts: u32,
    /// The records of the last call, if it found one of them invalid.
    invalid_among: Option<usize>,
}

#[derive(Default)]
pub(super) struct Attempts(HashMap<Start, Calls>);

impl Attempts {
    /// Returns the number of this attempt, from 1.
    pub(super) fn begin(&mut self, batch: &Batch) -> u32 {
        if self.0.len() >= MAX_BATCHES {
            self.0.retain(|_, calls| calls.attempts > 1);
        }
        let calls = self.0.entry(Start::of(batch)).or_default();
        // The search for an invalid record has no waits in which the code could change, so restarts would only slow it.
        let is_search = calls.invalid_among.take().is_some_and(|records| batch.len() < records);
        if !is_search {
            calls.attempts += 1;
        }
        calls.attempts
    }

    pub(super) fn end_invalid(&mut self, batch: &Batch) {
        if let Some(calls) = self.0.get_mut(&Start::of(batch)) {
            calls.invalid_among = Some(batch.len());
        }
    }

    pub(super) fn end(&mut self, batch: &Batch, handled: &Handled) {
        let start = Start::of(batch);
        match handled {
            Handled::All => drop(self.0.remove(&start)),
            Handled::Failed(failed) => {
                let attempts = self.0.remove(&start).map_or(1, |calls| calls.attempts);
                let retry = Start { record: failed.iter().min().cloned(), ..Start::of(batch) };
                let attempts = if retry == start { attempts } else { 1 };
                self.0.insert(retry, Calls { attempts, invalid_among: None });
            }
            Handled::NotStarted | Handled::Commit(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::Writes;
    use crate::handler::testing::{self, plain};

    fn batch(sequences: &[u64]) -> Batch {
        testing::batch(sequences.iter().copied().map(plain).collect::<Vec<_>>())
    }

    #[test]
    fn a_repeat_counts_whatever_made_the_attempt_fail() {
        let mut attempts = Attempts::default();
        let mut attempt = |sequences, handled| {
            let number = attempts.begin(&batch(sequences));
            attempts.end(&batch(sequences), &handled);
            number
        };
        let failed = || Handled::Failed(vec!["2".parse().unwrap()]);
        assert_eq!(attempt(&[1, 2], failed()), 1);
        assert_eq!(attempt(&[2], failed()), 2);
        assert_eq!(attempt(&[2], Handled::Commit(Writes::default())), 3);
        assert_eq!(attempt(&[2], Handled::All), 4);
        assert_eq!(attempt(&[2], Handled::All), 1);
    }

    #[test]
    fn an_invalid_batch_counts_only_if_it_is_repeated_whole() {
        let mut attempts = Attempts::default();
        let numbers = [&[1, 2, 3][..], &[1, 2], &[1], &[1], &[1]].map(|sequences| {
            let number = attempts.begin(&batch(sequences));
            attempts.end_invalid(&batch(sequences));
            number
        });
        assert_eq!(numbers, [1, 1, 1, 2, 3]);
    }
}
