//! Judges whether a run is strained: it uses most of its CPU quota, and would not catch up within a run
//! (§strain-recruits). Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::engine::timing::{BACKLOG_FLOOR, LAG_CHANGE, LAG_FLOOR, STRAIN_PERIOD};

/// A run is strained only above this use of its CPU quota, in percent.
const STRAINED_PERCENT: u64 = 80;

/// The lag of a shard that makes no progress grows by 1 s per second, which would imply an infinite need for CPU.
const FASTEST_GROWTH: f64 = 0.9;

/// The lags of a run's shards, in milliseconds; `None` where it is unknown or does not count.
#[derive(Debug)]
pub(super) struct LagSample {
    pub(super) at: Instant,
    pub(super) lags: BTreeMap<Arc<str>, Option<u64>>,
}

/// Compares samples. A verdict stands until the lag has clearly changed again, so slow growth is found too.
#[derive(Debug)]
pub(super) struct StrainMeter {
    /// The usual length of a run.
    run: Duration,
    /// The sample of the last verdict, with which later ones are compared.
    base: Option<LagSample>,
}

impl StrainMeter {
    pub(super) fn new(run: Duration) -> Self {
        Self { run, base: None }
    }

    /// Whether the current verdict is about these shards, given in order.
    pub(super) fn covers<'a>(&self, shards: impl Iterator<Item = &'a Arc<str>>) -> bool {
        self.base.as_ref().is_some_and(|base| base.lags.keys().eq(shards))
    }

    /// Updates the verdict in `needed_percent`: if the run is strained, the share of its CPU quota that it would need.
    /// Otherwise it is `None`. `cpu_percent` is the share in use, or `None` if there is no quota or no measurement yet.
    pub(super) fn update(
        &mut self,
        sample: LagSample,
        cpu_percent: Option<u64>,
        needed_percent: &mut Option<u64>,
    ) {
        let mut verdict = None;
        // A run with CPU to spare is not strained. Nor is one whose shards have changed, until it has been measured
        // again.
        if let Some(percent) = cpu_percent
            && percent > STRAINED_PERCENT
            && let Some(base) = &self.base
            && self.covers(sample.lags.keys())
        {
            // While it is too early to tell, both the verdict and its base stay, so that a slow change adds up.
            if sample.at < base.at + STRAIN_PERIOD {
                return;
            }
            match Trend::between(base, &sample) {
                Some(trend) if trend.is_too_slow(self.run) => {
                    verdict = Some(trend.needed_percent(percent))
                }
                Some(trend) if !trend.is_clear() => return,
                // The run catches up in time, or is not behind.
                Some(_) | None => {}
            }
        }
        *needed_percent = verdict;
        self.base = Some(sample);
    }
}

/// The mean lag of the shards that are behind in either of two samples. All fields are seconds.
#[derive(Clone, Copy, Debug)]
struct Trend {
    /// The later lag.
    lag: f64,
    growth: f64,
    /// The time between the samples.
    period: f64,
}

impl Trend {
    /// `None` if no shard is behind. Both samples must be of the same shards.
    fn between(before: &LagSample, after: &LagSample) -> Option<Self> {
        let (lags, growths): (Vec<f64>, Vec<f64>) = (before.lags.values().zip(after.lags.values()))
            .filter_map(|(before, after)| before.zip(*after))
            .filter(|(before, after)| u128::from(*before.max(after)) > LAG_FLOOR.as_millis())
            .map(|(before, after)| (after as f64, after as f64 - before as f64))
            .unzip();
        let mean = |millis: &[f64]| millis.iter().sum::<f64>() / millis.len() as f64 / 1_000.0;
        let period = (after.at - before.at).as_secs_f64();
        (!lags.is_empty()).then(|| Self { lag: mean(&lags), growth: mean(&growths), period })
    }

    /// Whether the change is more than noise.
    fn is_clear(self) -> bool {
        self.growth.abs() >= LAG_CHANGE.as_secs_f64()
    }

    /// Whether the lag grows, or is a backlog that takes longer than a `run` to catch up. Noise counts as the most
    /// progress that it could hide, so a constant backlog is found too.
    fn is_too_slow(self, run: Duration) -> bool {
        let progress = if self.is_clear() { -self.growth } else { LAG_CHANGE.as_secs_f64() };
        let backlog = if self.lag > BACKLOG_FLOOR.as_secs_f64() { self.lag } else { 0.0 };
        // The progress within a run, against the backlog. A growing lag is negative progress, and so always too slow.
        progress / self.period * run.as_secs_f64() < backlog
    }

    /// The share of the CPU quota that would keep up with new records, for a run that uses `percent`.
    fn needed_percent(self, percent: u64) -> u64 {
        // In each second the run gets through `1 - rate` seconds of the stream.
        let rate = (self.growth / self.period).min(FASTEST_GROWTH);
        (percent as f64 / (1.0 - rate)).round() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts at 0, 5, 10 … seconds, for the shards' lags in seconds at that time.
    fn verdicts(cpu_percent: u64, lags: impl Fn(f64) -> Vec<f64>) -> Vec<Option<u64>> {
        let mut meter = StrainMeter::new(Duration::from_secs(900));
        let mut needed = None;
        let began = Instant::now();
        let verdict = |secs: u64| {
            let lags = lags(secs as f64).into_iter().enumerate();
            let lags =
                lags.map(|(shard, lag)| (shard.to_string().into(), Some((lag * 1e3) as u64)));
            let sample = LagSample { at: began + Duration::from_secs(secs), lags: lags.collect() };
            meter.update(sample, Some(cpu_percent), &mut needed);
            needed
        };
        (0..=900).step_by(5).map(verdict).collect()
    }

    fn is_ever_strained(cpu_percent: u64, lags: impl Fn(f64) -> Vec<f64>) -> bool {
        verdicts(cpu_percent, lags).iter().any(Option::is_some)
    }

    /// §strain-recruits
    #[test]
    fn strain_needs_both_a_growing_lag_and_a_busy_cpu() {
        let growing = |secs| vec![5.0 + secs / 2.0, 0.5, 0.7];
        assert_eq!(verdicts(100, growing)[..3], [None, None, Some(200)]);
        assert!(is_ever_strained(81, growing) && !is_ever_strained(80, growing));
        assert!(!is_ever_strained(100, |secs| vec![3_600.0 - 5.0 * secs]), "catching up");
        assert!(!is_ever_strained(100, |secs| vec![secs % 4.0]), "the jitter of polling");
    }

    /// §strain-recruits
    #[test]
    fn a_backlog_strains_while_catching_up_would_take_longer_than_a_run() {
        let hour = |secs: f64| vec![3_600.0 - secs / 10.0];
        assert_eq!(verdicts(100, hour)[..3], [None, None, Some(91)]);
        assert!(!is_ever_strained(80, hour));
        assert!(is_ever_strained(100, |secs| vec![600.0 - secs / 2.0]));
        assert!(!is_ever_strained(100, |secs| vec![400.0 - secs / 2.0]));
        assert_eq!(verdicts(100, |_| vec![3_600.0])[2], Some(100), "a constant backlog");
        assert!(!is_ever_strained(100, |_| vec![50.0]), "the constant lag of slow calls");
    }

    #[test]
    fn slow_growth_strains_once_it_exceeds_the_noise() {
        let verdicts = verdicts(100, |secs| vec![10.0 + secs * 0.04]);
        assert_eq!(verdicts.iter().position(Option::is_some), Some(5));
    }

    #[test]
    fn strain_ends_when_the_lag_falls_or_the_shards_change() {
        let falling = verdicts(100, |secs| vec![30.0 - (secs - 20.0).abs() / 2.0]);
        assert_eq!(falling[4..7], [Some(200), Some(200), None]);
        let fewer = verdicts(100, |secs| vec![5.0 + secs / 2.0; if secs < 15.0 { 2 } else { 1 }]);
        assert_eq!(fewer[2..6], [Some(200), None, None, Some(200)]);
    }
}
