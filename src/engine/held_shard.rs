//! The state that a shard's reader, processors and renewal task share.

use std::fmt;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::call_watch::CallWatch;
use super::context::Context;
use super::invalid_streak::InvalidStreak;
use super::open_stream::OpenStream;
use super::renewal::held::HeldLease;
use super::renewal::watermark::Mark;
use super::tumbling::keeper::WindowKeeper;
use crate::handler::TumblingWindow;
use crate::record::{HashRange, Record};
use crate::report::counters::Counter;
use crate::time::Timestamp;
use crate::util::sync::lock;

/// A shard that this run holds. Its reader, processors and renewal task share this.
pub(super) struct HeldShard {
    pub(super) context: Arc<Context>,
    pub(super) stream: Arc<OpenStream>,
    pub(super) id: Arc<str>,
    pub(super) lease: HeldLease,
    /// Set if the subscription has tumbling windows.
    pub(super) window: Option<WindowKeeper>,
    pub(super) acquired_at: Instant,
    /// The row's counter after the acquisition.
    pub(super) fencing_token: Option<u64>,
    /// What the listing showed when the shard was acquired.
    pub(super) hash_range: Option<HashRange>,
    pub(super) is_closed: bool,
    /// The records handled under this lease.
    pub(super) records: Counter,
    /// Whether an earlier owner has failed on, or crashed during, the first records.
    pub(super) has_failed_before: bool,
    /// Whether it may have halved them. That counts no attempt, and a crash or a cut-off call leaves the same mark.
    pub(super) was_halved: bool,
    pub(super) activity: Mutex<ShardActivity>,
    pub(super) call_watch: CallWatch,
    pub(super) invalid_streak: Mutex<InvalidStreak>,
}

/// What the reader has seen, for the idle exit.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardActivity {
    /// When the newest record arrived, or the stream was first opened.
    pub(super) last_arrival: Timestamp,
    /// The index of the next item, if the shard was last seen to have no more records.
    pub(super) tip: Option<u64>,
    /// The time up to which empty pages have confirmed that every record was read.
    pub(super) confirmed_to: Option<Timestamp>,
}

impl HeldShard {
    /// Whether the handler's calls run in another function.
    pub(super) fn has_remote_handler(&self) -> bool {
        self.context.handler.function_arn(&self.stream.arn).is_some()
    }

    /// Advances the watermark over `records` that the handler has finished. `marks` may go on beyond them.
    pub(super) fn mark_handled(&self, marks: &[Mark], records: &[Record]) {
        let marks = &marks[..records.len()];
        let mut watermark = self.lease.watermark();
        watermark.mark_done(marks.iter().copied().zip(records));
        // Only with a destination is a record ever given up as invalid.
        if self.context.read.failure.destination.is_some() {
            lock(&self.invalid_streak).note_successes(marks, watermark.next_index());
        }
    }

    /// Since when no record has arrived, if the shard is at its tip, all its records are done and no call is due.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        let ShardActivity { last_arrival, tip, .. } = *lock(&self.activity);
        let is_done = tip == Some(self.lease.watermark().next_index());
        (is_done && self.due_final_call().is_none()).then_some(last_arrival)
    }

    /// The final call of the open window, if it is due although no later record waits for the handler.
    pub(super) fn due_final_call(&self) -> Option<TumblingWindow> {
        let progress = self.window.as_ref()?.progress();
        let ShardActivity { tip, confirmed_to, .. } = *lock(&self.activity);
        let watermark = self.lease.watermark();
        let mut done_to = watermark.done_to(tip);
        // Empty pages show only that all earlier records were read. They count once all of those are done.
        if tip == Some(watermark.next_index()) {
            done_to = done_to.max(confirmed_to);
        }
        progress.final_call_when_idle(done_to)
    }
}

impl fmt::Display for HeldShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} of stream {}", self.id, self.context.stream)
    }
}
