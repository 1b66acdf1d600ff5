//! Shows a backfill's progress, and warns in time if it is too slow.

use std::cell::{Cell, RefCell};
use std::mem::{Discriminant, discriminant, replace};
use std::time::Duration;

use tokio::time::Instant;

use crate::cli::operator::backfill::{BackfillSettings, Estimate, RETRY_TIME, Step};
use crate::cli::text::{ProgressDisplay, count, duration, progress, warn};

/// A step's speed is judged only after this time.
const WARM_UP: Duration = Duration::from_secs(30);

/// Retries are reported at most this often.
const RETRY_REPORTS: Duration = Duration::from_secs(60);

struct Shown {
    kind: Discriminant<Step>,
    /// Whether it is known how much there is to do.
    has_total: bool,
    display: ProgressDisplay,
    began: Instant,
    /// What was done when it began.
    done_before: u64,
}

pub(super) struct Display {
    estimate: Estimate,
    is_transactional: bool,
    shown: RefCell<Option<Shown>>,
    has_warned: Cell<bool>,
    retry_reported: Cell<Option<Instant>>,
}

impl Display {
    pub(super) fn new(settings: &BackfillSettings) -> Self {
        Self {
            estimate: settings.estimate,
            is_transactional: settings.transactions.is_on(),
            shown: RefCell::default(),
            has_warned: Cell::new(false),
            retry_reported: Cell::new(None),
        }
    }

    pub(super) fn show(&self, step: Step, time_left: Duration) {
        let (done, total) = counts(step, &self.estimate);
        let mut shown = self.shown.borrow_mut();
        shown.take_if(|shown| shown.kind != discriminant(&step));
        let shown = shown.get_or_insert_with(|| begin(step, done));
        match (total, step) {
            (Some(total), _) => shown.display.advance(done, total),
            (None, Step::Scanning { .. }) => {
                if replace(&mut shown.has_total, false) {
                    shown.display = ProgressDisplay::start("");
                }
                shown.display.set(count(done as usize, "item"));
            }
            (None, _) => return,
        }
        let needed = needed(step, &self.estimate, shown.began.elapsed(), done - shown.done_before);
        if let Some(needed) = needed.filter(|needed| *needed > time_left)
            && !self.has_warned.replace(true)
        {
            let needs = match total {
                Some(_) => "at this speed the backfill needs",
                None => {
                    "the table is larger than described. If half of it is scanned, the backfill needs"
                }
            };
            warn(format!(
                "{needs} {} more, and must end within {}: interrupt it, and repeat it with more --read-units, a \
                 faster handler or a larger batch size",
                duration(needed),
                duration(time_left)
            ));
        }
    }

    pub(super) fn show_retry(&self, error: &str) {
        if self.retry_reported.get().is_some_and(|at| at.elapsed() < RETRY_REPORTS) {
            return;
        }
        self.retry_reported.set(Some(Instant::now()));
        let effect = match self.is_transactional {
            true => "",
            false => ", which repeats the partial effects of a failed call",
        };
        warn(format!(
            "a batch failed: {error}; retrying for up to {}{effect}",
            duration(RETRY_TIME)
        ));
    }

    pub(super) fn clear(&self) {
        self.shown.take();
    }
}

/// How many items a step has done, and how many it has in all, if that is known.
fn counts(step: Step, estimate: &Estimate) -> (u64, Option<u64>) {
    match step {
        Step::Scanning { items } => (items, Some(estimate.items).filter(|all| *all >= items)),
        Step::Delivering { delivered, items } => (delivered, Some(items)),
        Step::Pausing | Step::ReadingChanges => (0, None),
    }
}

/// The time to the backfill's end, if this step has done so many items in the time that has `elapsed`. A scan of
/// unknown length is taken to be half done.
fn needed(step: Step, estimate: &Estimate, elapsed: Duration, items: u64) -> Option<Duration> {
    let (done, total) = counts(step, estimate);
    let total = total.unwrap_or(2 * done);
    let seconds = elapsed.as_secs_f64() * (total - done) as f64 / items as f64;
    let rest = Duration::try_from_secs_f64(seconds).ok().filter(|_| elapsed >= WARM_UP)?;
    let is_scan = matches!(step, Step::Scanning { .. });
    Some(if is_scan { rest.saturating_add(estimate.delivery_of(total)) } else { rest })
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
    Shown {
        kind: discriminant(&step),
        has_total: true,
        display,
        began: Instant::now(),
        done_before,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::operator::backfill::TableDescription;

    fn estimate(items: u64) -> Estimate {
        Estimate::of(&TableDescription { items, ..Default::default() }, None, 10, Duration::ZERO)
    }

    #[test]
    fn the_time_left_is_projected_only_from_enough_progress() {
        let step = Step::Delivering { delivered: 100, items: 400 };
        let needed = |elapsed, items| needed(step, &estimate(0), elapsed, items);
        assert_eq!(needed(2 * WARM_UP, 100), Some(6 * WARM_UP));
        assert_eq!([needed(WARM_UP / 2, 100), needed(WARM_UP, 0)], [None; 2]);
    }

    #[test]
    fn a_scan_that_outgrows_its_description_is_still_projected() {
        let hour = Duration::from_secs(3_600);
        let needed = |described| {
            needed(Step::Scanning { items: 180_000 }, &estimate(described), hour, 180_000)
        };
        assert_eq!([needed(0), needed(1_000)], [Some(2 * hour); 2]);
        assert_eq!(needed(180_000), Some(hour / 2));
    }
}
