//! Decides whether a handler call fits in what is left of a run (§call-fits-the-run). Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::run_settings::RunSettings;
use super::timing::BATCH_LINGER;
use crate::handler::with_headroom;

/// How long one lane's calls are expected to take.
///
/// Each lane learns for itself. Its first call may repeat one that the previous run cut off, so it must not be judged
/// by other lanes' quick calls.
#[derive(Clone, Debug)]
pub(crate) struct CallTime {
    /// The time that the handler says it needs.
    declared: Option<Duration>,
    /// The longest recent successful call.
    longest: Option<Duration>,
    run: RunSettings,
}

impl CallTime {
    pub(crate) fn new(declared: Option<Duration>, run: &RunSettings) -> Self {
        Self { declared, longest: None, run: run.clone() }
    }

    /// Records a successful call. An outlier is forgotten over a few dozen calls.
    pub(crate) fn record(&mut self, call: Duration) {
        let decayed = self.longest.unwrap_or_default() * 7 / 8;
        self.longest = Some(decayed.max(call));
    }

    /// The longest recent successful call, if there was one.
    pub(crate) fn longest(&self) -> Option<Duration> {
        self.longest
    }

    /// The time to set aside for a call. An unknown call gets half of the run. If that is not enough the run fails,
    /// so that the call is not cut off silently in run after run.
    fn allowance(&self) -> Option<Duration> {
        match (self.declared, self.longest) {
            (Some(declared), _) => Some(declared),
            (None, Some(longest)) => Some(2 * longest),
            (None, None) => self.run.total.map(|total| total / 2),
        }
    }

    /// Whether an optional call can safely start with this much time `left`.
    pub(crate) fn surely_fits(&self, left: Option<Duration>) -> bool {
        left.is_none_or(|left| self.allowance().is_some_and(|allowance| allowance <= left))
    }

    /// Whether a call has a chance to finish. A handler that declares its time checks that itself, per request.
    pub(crate) fn may_fit(&self, left: Option<Duration>) -> bool {
        self.declared.is_some()
            || self.longest.zip(left).is_none_or(|(longest, left)| longest <= left)
    }

    /// The time to set aside for a call that cannot be cancelled, if the `longest` so far took this long. Half of the
    /// run is always enough, so that an inferred time never stops delivery.
    pub(crate) fn remote_allowance(&self, longest: Duration) -> Duration {
        self.run.scaled(with_headroom(longest), 2)
    }

    /// Whether such a call may start.
    pub(crate) fn remote_call_fits(
        &self,
        longest: Option<Duration>,
        left: Option<Duration>,
    ) -> bool {
        longest.zip(left).is_none_or(|(longest, left)| self.remote_allowance(longest) <= left)
    }

    /// When a batch must stop waiting for more records, so that its call still fits.
    pub(crate) fn flush_at(&self) -> Option<Instant> {
        let total = self.run.total?;
        let stop_at = self.run.stop_at?;
        let ends = self.run.ends?;
        // The run may hold many more leases by then, and so cancel its calls as early as it can.
        let earliest_cancel = ends.cancel_for(Duration::MAX);
        let latest_start = earliest_cancel.checked_sub(self.allowance()?);
        let margin = BATCH_LINGER.min(total / 10);

        // If the call is too long even to subtract, the batch does not wait at all.
        let flush_at = latest_start.and_then(|at| at.min(stop_at).checked_sub(margin));
        Some(flush_at.unwrap_or_else(Instant::now))
    }

    /// When to release the stream's shards: once no call of the declared time fits, they are of use only to other runs.
    /// A call that needs over half of the run may never fit, and the run stays so that it can report that.
    pub(crate) fn stop_at(&self) -> Option<Instant> {
        let planned = self.run.stop_at?;
        if let Some(call) = self.declared
            && self.run.total.is_some_and(|total| call <= total / 2)
            && let Some(latest_start) = self.run.ends.and_then(|ends| ends.cancel.checked_sub(call))
        {
            return Some(latest_start.min(planned));
        }
        Some(planned)
    }
}

impl RunSettings {
    /// The settings for a stream whose handler declares this time for a call.
    pub(crate) fn for_calls_of(&self, declared: Option<Duration>) -> Self {
        Self { stop_at: CallTime::new(declared, self).stop_at(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscription::run::Run;

    fn call_time(run_length: Duration, declared: Option<Duration>) -> CallTime {
        let run = Run::lasting(run_length);
        CallTime::new(declared, &RunSettings::new(&run, run.ends().as_ref()))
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
        assert!(time.may_fit(Some(secs(1))), "nothing is known");
        for (call, flush_at) in [(secs(5), 85_750), (secs(20), 55_750), (secs(5), 60_750)] {
            time.record(call);
            assert_eq!(time.flush_at(), Some(now + Duration::from_millis(flush_at)));
        }
        assert!(time.may_fit(Some(secs(18))) && time.may_fit(None));
        assert!(!time.may_fit(Some(secs(17))), "it would be cut off");
        (0..30).for_each(|_| time.record(secs(5)));
        assert!(time.may_fit(Some(secs(5))), "that was an outlier");
    }
}
