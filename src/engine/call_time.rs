//! Decides whether a handler call fits in what is left of a run (§call-fits-the-run). Does no I/O.
//!
//! A call [`fits`] if the time until calls are cancelled covers its *need*. The first row that applies gives that:
//!
//! | Call | Estimate | Margin | If it does not fit |
//! |---|---|---|---|
//! | of a handler that declares its time | that time | none | The handler declines it, and the shards are released. |
//! | of another function, also with a declared time | the target's longest call | a quarter, up to half of the run in all | It is declined. |
//! | of a Rust handler, and each record of `each` | the shorter of the last two steps, or with a batching window the only one | a quarter | The lane waits for the release. |
//!
//! A batch that waits for more records could do so until its call is cut off in every run, so it is flushed by a
//! safer [allowance](CallTime::allowance). The lanes' forecast has no rule of its own, and asks for the same needs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::run_settings::RunSettings;
use super::target::Target;
use super::timing::BATCH_LINGER;
use crate::handler::RecentSteps;

/// Whether the time `left`, which is `None` without a deadline, covers a call's `need`.
pub(crate) fn fits(need: Duration, left: Option<Duration>) -> bool {
    left.is_none_or(|left| need <= left)
}

/// What a Rust handler needs for its next step, which is nothing until it has made two. The shorter one decides, so
/// that a single slow step does not leave the rest of a run unused.
pub(crate) fn step_need(steps: RecentSteps) -> Duration {
    with_headroom(steps.shorter().unwrap_or_default())
}

pub(crate) fn step_fits(steps: RecentSteps, left: Option<Duration>) -> bool {
    fits(step_need(steps), left)
}

fn with_headroom(measured: Duration) -> Duration {
    measured + measured / 4
}

/// How long one lane's calls are expected to take.
///
/// Each lane learns for itself. Its first call may repeat one that the previous run cut off, so it must not be judged
/// by other lanes' quick calls.
#[derive(Clone, Debug)]
pub(crate) struct CallTime {
    /// The time that the handler says it needs.
    declared: Option<Duration>,
    /// Set if calls run in another function. All lanes share it, because such a call cannot be cancelled.
    remote: Option<Arc<Target>>,
    /// The longest recent successful call, if there was one.
    pub(crate) longest: Option<Duration>,
    pub(crate) steps: RecentSteps,
    pub(crate) run: RunSettings,
}

impl CallTime {
    pub(crate) fn new(
        declared: Option<Duration>,
        remote: Option<Arc<Target>>,
        run: &RunSettings,
    ) -> Self {
        Self { declared, remote, longest: None, steps: RecentSteps::default(), run: run.clone() }
    }

    /// Records a successful call. An outlier is forgotten over a few dozen calls.
    pub(crate) fn record(&mut self, call: Duration) {
        let decayed = self.longest.unwrap_or_default() * 7 / 8;
        self.longest = Some(decayed.max(call));
    }

    /// What a call of another function needs. Half of the run is always enough, so that an inferred time never stops
    /// delivery.
    pub(crate) fn remote_need(&self) -> Option<Duration> {
        let longest = self.remote.as_ref()?.longest_call()?;
        Some(self.run.scaled(with_headroom(longest), 2))
    }

    /// The need of a call that is declined if it does not fit, or `None` if the lane's steps decide.
    pub(crate) fn reserved(&self) -> Option<Duration> {
        self.declared.max(self.remote_need())
    }

    /// The time to set aside for a flushed batch. An unknown call gets half of the run. If that is not enough the run
    /// fails, so that the call is not cut off silently in run after run. It covers the [reserved](Self::reserved) time,
    /// or every run would decline the batch after a long call on another shard.
    pub(crate) fn allowance(&self) -> Duration {
        let unknown = self.run.total.map_or(Duration::MAX, |total| total / 2);
        let own = self.declared.or(self.longest.map(|longest| 2 * longest)).unwrap_or(unknown);
        own.max(self.reserved().unwrap_or_default())
    }

    /// When a batch must stop waiting for more records, so that its call still fits.
    pub(crate) fn flush_at(&self) -> Option<Instant> {
        let total = self.run.total?;
        let stop_at = self.run.stop_at?;
        let ends = self.run.ends?;
        // The run may hold many more leases by then, and so cancel its calls as early as it can.
        let earliest_cancel = ends.cancel_for(Duration::MAX);
        let latest_start = earliest_cancel.checked_sub(self.allowance());
        let margin = BATCH_LINGER.min(total / 10);

        // If the call is too long even to subtract, the batch does not wait at all.
        let flush_at = latest_start.and_then(|at| at.min(stop_at).checked_sub(margin));
        Some(flush_at.unwrap_or_else(Instant::now))
    }
}

impl RunSettings {
    /// The settings for a stream whose handler declares this time for a call. Once no call fits, the stream's shards
    /// are of use only to other runs, so they are released. A call that needs over half of the run may never fit, and
    /// the run stays so that it can report that.
    pub(crate) fn for_calls_of(&self, declared: Option<Duration>) -> Self {
        let mut settings = self.clone();
        if let Some(call) = declared
            && self.total.is_some_and(|total| call <= total / 2)
            && let Some(latest_start) = self.ends.and_then(|ends| ends.cancel.checked_sub(call))
        {
            settings.stop_at = self.stop_at.min(Some(latest_start));
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscription::run::Run;

    fn call_time(run_length: Duration, declared: Option<Duration>) -> CallTime {
        let run = Run::lasting(run_length);
        CallTime::new(declared, None, &RunSettings::new(&run, run.ends().as_ref()))
    }

    #[seeded::test]
    async fn a_batch_is_flushed_early_enough_for_a_call() {
        let secs = Duration::from_secs;
        let millis = Duration::from_millis;
        for (time, call, expected) in [
            (secs(75), Some(secs(30)), millis(40_750)),
            (secs(75), None, millis(33_250)),
            (secs(75), Some(millis(10)), secs(69)),
            (secs(3), None, millis(750)),
            (secs(3), Some(secs(1)), millis(1_250)),
            (secs(3), Some(secs(1 << 40)), Duration::ZERO),
        ] {
            let flush_at = call_time(time, call).flush_at().unwrap();
            assert_eq!(flush_at - Instant::now(), expected, "{time:?} {call:?}");
        }
    }

    #[seeded::test]
    async fn the_time_of_a_call_is_learnt_from_the_longest_recent_one() {
        let secs = Duration::from_secs;
        let mut time = call_time(secs(100), None);
        let now = Instant::now();
        for (call, flush_at) in [(secs(5), 85_750), (secs(20), 55_750), (secs(5), 60_750)] {
            time.record(call);
            assert_eq!(time.flush_at(), Some(now + Duration::from_millis(flush_at)));
        }
        (0..30).for_each(|_| time.record(secs(5)));
        assert_eq!(time.allowance(), secs(10), "that was an outlier");
    }

    #[seeded::test]
    async fn each_kind_of_handler_has_its_need() {
        let secs = Duration::from_secs;
        for (declared, remote, reserved) in [
            (None, None, None),
            (Some(30), None, Some(30)),
            (Some(30), Some(8), Some(30)),
            (Some(3), Some(8), Some(10)),
            (None, Some(80), Some(50)),
        ] {
            let target = Arc::<Target>::default();
            remote.into_iter().for_each(|took| target.record_call(secs(took)));
            let time =
                CallTime { remote: Some(target), ..call_time(secs(100), declared.map(secs)) };
            assert_eq!(time.reserved(), reserved.map(secs));
            assert!(Some(time.allowance()) >= reserved.map(secs));
        }

        let mut steps = RecentSteps::default();
        for (step, need) in [(40, 0), (4, 5), (8, 5), (12, 10)] {
            steps.record(secs(step));
            assert_eq!(step_need(steps), secs(need));
        }
    }
}
