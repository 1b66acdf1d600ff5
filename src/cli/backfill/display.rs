//! Shows a backfill's progress, and warns in time if it is too slow.

use std::cell::{Cell, RefCell};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use tokio::time::Instant;

use crate::cli::operator::backfill::Step;
use crate::cli::text::{ProgressDisplay, count, duration, progress, warn};

/// A step's speed is judged only after this time.
const WARM_UP: Duration = Duration::from_secs(30);

struct Shown {
    kind: Discriminant<Step>,
    display: ProgressDisplay,
    began: Instant,
    /// What was done when it began.
    done_before: u64,
}

pub(super) struct Display {
    /// By the table's description.
    items: u64,
    planned_delivery: Duration,
    shown: RefCell<Option<Shown>>,
    has_warned: Cell<bool>,
}

impl Display {
    pub(super) fn new(items: u64, planned_delivery: Duration) -> Self {
        Self { items, planned_delivery, shown: RefCell::default(), has_warned: Cell::new(false) }
    }

    pub(super) fn show(&self, step: Step, time_left: Duration) {
        let (done, all, afterwards) = match step {
            Step::Scanning { items } => (items, self.items.max(items), self.planned_delivery),
            Step::Delivering { delivered, items } => (delivered, items, Duration::ZERO),
            Step::Pausing | Step::ReadingChanges => (0, 0, Duration::ZERO),
        };
        let mut shown = self.shown.borrow_mut();
        shown.take_if(|shown| shown.kind != discriminant(&step));
        let shown = shown.get_or_insert_with(|| begin(step, done));
        shown.display.advance(done, all);
        let needed = projection(shown.began.elapsed(), done - shown.done_before, all - done);
        if let Some(needed) = needed.map(|needed| needed.saturating_add(afterwards))
            && needed > time_left
            && !self.has_warned.replace(true)
        {
            warn(format!(
                "at this speed the backfill needs {} more, and must end within {}: interrupt it, and repeat it with \
                 more --read-units, a faster handler or a larger batch size",
                duration(needed),
                duration(time_left)
            ));
        }
    }
}

fn begin(step: Step, done_before: u64) -> Shown {
    let (line, display) = match step {
        Step::Pausing => {
            ("Pausing the stream.".to_owned(), ProgressDisplay::start("Waiting for the runs"))
        }
        Step::Scanning { .. } => {
            ("Scanning the table.".to_owned(), ProgressDisplay::bar(done_before))
        }
        Step::ReadingChanges => (
            "Reading the changes that were made meanwhile.".to_owned(),
            ProgressDisplay::start("Waiting for the last changes"),
        ),
        Step::Delivering { delivered, items } => (
            format!("Delivering {}.", count((items - delivered) as usize, "item")),
            ProgressDisplay::bar(done_before),
        ),
    };
    progress(line);
    Shown { kind: discriminant(&step), display, began: Instant::now(), done_before }
}

/// The time for the items that are `left`, if so many were `done` in the time that has `elapsed`.
fn projection(elapsed: Duration, done: u64, left: u64) -> Option<Duration> {
    let seconds = elapsed.as_secs_f64() * left as f64 / done as f64;
    Duration::try_from_secs_f64(seconds).ok().filter(|_| elapsed >= WARM_UP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_projected_only_from_enough_progress() {
        assert_eq!(projection(2 * WARM_UP, 100, 300), Some(6 * WARM_UP));
        assert_eq!([projection(WARM_UP / 2, 100, 300), projection(WARM_UP, 0, 300)], [None; 2]);
    }
}
