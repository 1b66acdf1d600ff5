//! Decides which window a record belongs to, and when a window ends (§windows-never-reopen). Pure.
//!
//! A record belongs to the window of the latest arrival in its shard so far, whatever became of the earlier records.
//! The windows therefore divide a shard at the same records in every replay (§windows-follow-the-shard).
//!
//! A window opens with the first successful call for one of its records, so a period without records has no window.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::timing::ARRIVAL_SKEW;
use crate::esm::{PAYLOAD_LIMIT, size_of};
use crate::handler::TumblingWindow;
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A larger state ends its window early.
const STATE_LIMIT: usize = 1024 * 1024;

/// How long after its end a window stays open for late records, unless a record of a later window is handled.
pub(crate) const GRACE: Duration = ARRIVAL_SKEW;

/// A window that has had a call, but not yet its final one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenWindow {
    pub(crate) end: Timestamp,
    pub(crate) state: Arc<str>,
    /// The newest record that the state may include.
    pub(crate) last: SequenceNumber,
    /// Its final calls that have no recorded end.
    pub(crate) unended: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WindowProgress {
    /// The start of the open window. If none is open, the earliest start of the next.
    pub(crate) start: Timestamp,
    pub(crate) open: Option<OpenWindow>,
}

impl WindowProgress {
    /// The next call for these records, and how many of them it takes: none, if the open window must be closed first.
    /// A record without an arrival time belongs to the open window, or else to that of `now`.
    pub(crate) fn next_call(
        &self,
        length: Duration,
        records: &[Record],
        now: Timestamp,
    ) -> (TumblingWindow, usize) {
        let arrived_at = records.first().and_then(|first| first.arrived_at);
        if let Some(last_call) = self.final_call(arrived_at) {
            return (last_call, 0);
        }
        let window = match &self.open {
            Some(open) => TumblingWindow::new(self.start, open.end, open.state.clone()),
            None => self.window_at(length, arrived_at.unwrap_or(now)),
        };

        // The state and the records share one Lambda event. The first record is always taken, so the shard advances.
        let mut size = window.state_json().len();
        let belongs = |record: &&Record| {
            size += size_of(record);
            size <= PAYLOAD_LIMIT && record.arrived_at.is_none_or(|at| at < window.end())
        };
        let count = records.iter().take_while(belongs).count().max(1);
        (window, count)
    }

    /// A new window for a record that arrived at `time`. It overlaps no finished window, even if the record is late or
    /// the length has changed.
    fn window_at(&self, length: Duration, time: Timestamp) -> TumblingWindow {
        let aligned = time.max(self.start).rounded_down(length);
        TumblingWindow::new(aligned.max(self.start), aligned + length, TumblingWindow::EMPTY)
    }

    /// The progress once the shard has `reached` a record of that time, if that rules out earlier windows. An open window
    /// does so with its final call.
    pub(crate) fn after_reaching(&self, length: Duration, reached: Timestamp) -> Option<Self> {
        let start = reached.rounded_down(length);
        (self.open.is_none() && start > self.start).then_some(Self { start, open: None })
    }

    /// The open window's final call, if its state is too large, or if the time that the shard has `reached` is past it.
    pub(crate) fn final_call(&self, reached: Option<Timestamp>) -> Option<TumblingWindow> {
        let OpenWindow { end, state, .. } = self.open.as_ref()?;
        let is_early = state.len() > STATE_LIMIT;
        (is_early || reached >= Some(*end))
            .then(|| TumblingWindow::new(self.start, *end, state.clone()).into_final(is_early))
    }

    /// Like [`Self::final_call`] while no record waits, if all that arrived before `done_to` are done.
    pub(crate) fn final_call_when_idle(
        &self,
        done_to: Option<Timestamp>,
    ) -> Option<TumblingWindow> {
        self.final_call(done_to.map(|time| time - GRACE))
    }

    /// The earliest time at which the open window can close without a later record.
    pub(crate) fn idle_at(&self) -> Option<Timestamp> {
        self.open.as_ref().map(|open| open.end + GRACE)
    }

    /// The progress after a call that handled records up to `last` and returned `state`.
    pub(crate) fn after_call(window: &TumblingWindow, state: Arc<str>, last: &Record) -> Self {
        let open = OpenWindow { end: window.end(), state, last: last.sequence.clone(), unended: 0 };
        Self { start: window.start(), open: Some(open) }
    }

    /// The progress after a final call. A window that ended early continues with an empty state.
    pub(crate) fn after_final_call(window: &TumblingWindow) -> Self {
        let start = if window.is_terminated_early() { window.start() } else { window.end() };
        Self { start, open: None }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::handler::testing::plain;

    const MINUTE: Duration = Duration::from_secs(60);

    fn arrived(millis: i64) -> Record {
        Record { arrived_at: Some(Timestamp::from_millis(millis)), ..plain(1) }
    }

    /// Handles records in batches of `size`. Returns the start, end and arrival times of each window.
    fn windows(arrivals: &[i64], size: usize) -> Vec<(i64, i64, Vec<i64>)> {
        let records: Vec<_> = arrivals.iter().copied().map(arrived).collect();
        let mut progress = WindowProgress::default();
        let mut done = 0;
        let mut windows = Vec::new();
        while done < records.len() {
            let batch = &records[done..records.len().min(done + size)];
            let (window, count) = progress.next_call(MINUTE, batch, Timestamp::default());
            if window.is_final() {
                progress = WindowProgress::after_final_call(&window);
                continue;
            }
            if progress.open.is_none() {
                windows.push((window.start().as_millis(), window.end().as_millis(), Vec::new()));
            }
            windows.last_mut().unwrap().2.extend(&arrivals[done..][..count]);
            progress = WindowProgress::after_call(&window, "1".into(), &batch[count - 1]);
            done += count;
        }
        windows
    }

    #[test]
    fn windows_start_at_multiples_of_their_length_and_exclude_their_end() {
        assert_eq!(
            windows(&[61_000, 119_999, 120_000, 400_000], 100),
            [
                (60_000, 120_000, vec![61_000, 119_999]),
                (120_000, 180_000, vec![120_000]),
                (360_000, 420_000, vec![400_000])
            ]
        );
    }

    #[test]
    fn a_new_window_overlaps_no_finished_one() {
        let progress = WindowProgress { start: Timestamp::from_secs(70), open: None };
        for record in [arrived(5_000), arrived(80_000), Record { arrived_at: None, ..plain(1) }] {
            let (window, count) = progress.next_call(MINUTE, &[record], Timestamp::from_secs(90));
            let bounds = (window.start().as_millis(), window.end().as_millis());
            assert_eq!((bounds, count, window.state_json()), ((70_000, 120_000), 1, "{}"));
        }
    }

    #[test]
    fn the_state_counts_towards_the_size_of_an_event() {
        let records = vec![Record { data: vec![0; 700_000].into(), ..arrived(0) }; 10];
        let count = |state: String| {
            let window = TumblingWindow::new(Timestamp::default(), Timestamp::from_secs(60), "{}");
            let progress = WindowProgress::after_call(&window, state.into(), &records[0]);
            progress.next_call(MINUTE, &records, Timestamp::default()).1
        };
        assert_eq!(
            [1, STATE_LIMIT, STATE_LIMIT + 1].map(|size| count("1".repeat(size))),
            [6, 5, 0]
        );
    }

    proptest! {
        /// §windows-never-reopen: a replay in other batches must give the same final calls.
        #[test]
        fn windows_are_disjoint_and_independent_of_batches(
            steps in proptest::collection::vec(-20_000..50_000_i64, 1..40),
            size in 2..50_usize,
        ) {
            let mut time = 1_000_000;
            let arrivals: Vec<_> = steps.iter().map(|step| { time += step; time }).collect();
            let found = windows(&arrivals, size);
            prop_assert_eq!(&found, &windows(&arrivals, 1));
            prop_assert!(found.windows(2).all(|pair| pair[0].1 <= pair[1].0));
            prop_assert!(found.iter().all(|(_, end, times)| times.iter().all(|time| time < end)));
        }
    }
}
