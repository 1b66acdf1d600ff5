//! Whether the reading of a shard gets on (§opened-anew). Pure.
//!
//! Kinesis may answer hours of nothing with as many empty pages; each of them ends nearer to the tip.
//! So there is progress where records come or the lag falls. A service that loses a position without a
//! word (it is past the retention, say) gives empty pages and new iterators for ever, and their lag
//! stays as it is or grows as time goes by.

use std::time::Duration;

use tokio::time::Instant;

use crate::record::SequenceNumber;

/// How long a shard may show no progress.
const STANDSTILL: Duration = Duration::from_secs(60);

/// A run that is shorter finds out too: within this part of it.
const PART: u32 = 4;

/// The most that the time between two replies counts: a standstill is what several replies show, not
/// one long silence (a throttle, a frozen process).
const STEP: Duration = Duration::from_secs(20);

/// How the reading of a shard gets on.
#[derive(Debug)]
pub(super) struct Headway {
    patience: Duration,
    /// The newest record that came in this run: one that comes again is none, wherever it is opened.
    newest: Option<SequenceNumber>,
    /// The least lag since the last progress.
    least: Option<u64>,
    /// When the last reply came that told a lag.
    logged: Option<Instant>,
    /// How long replies have shown no progress.
    stood: Duration,
    /// How often the shard was opened anew since the last progress, and after how long in all.
    anew: u32,
    in_vain: Duration,
}

impl Headway {
    /// That of a reader in a run of this length.
    pub(super) fn new(run: Option<Duration>) -> Self {
        let patience = run.map_or(STANDSTILL, |run| STANDSTILL.min(run / PART));
        Self {
            patience,
            newest: None,
            least: None,
            logged: None,
            stood: Duration::ZERO,
            anew: 0,
            in_vain: Duration::ZERO,
        }
    }

    /// Whether a page that ends with this record has any that has not come before. A page that repeats
    /// others is no progress.
    pub(super) fn is_new(&self, last: Option<&SequenceNumber>) -> bool {
        last.is_some_and(|last| self.newest.as_ref().is_none_or(|newest| last > newest))
    }

    /// A reply came at `now`; says whether the shard is to be opened anew, since it does not get on.
    pub(super) fn saw(
        &mut self,
        last: Option<&SequenceNumber>,
        behind_ms: Option<u64>,
        now: Instant,
    ) -> bool {
        let has_new = self.is_new(last);
        if has_new {
            self.newest = last.cloned();
        }
        if behind_ms == Some(0) || has_new {
            (self.least, self.logged, self.stood) = (None, Some(now), Duration::ZERO);
            (self.anew, self.in_vain) = (0, Duration::ZERO);
            return false;
        }
        // A lag that is not told says nothing.
        let Some(behind_ms) = behind_ms else { return false };
        let since = self.logged.replace(now).map_or(Duration::ZERO, |logged| now - logged);
        if self.least.is_none_or(|least| behind_ms < least) {
            // The first lag behind an opening, or behind records, is one to compare with, no more.
            if self.least.replace(behind_ms).is_some() {
                (self.anew, self.in_vain) = (0, Duration::ZERO);
            }
            self.stood = Duration::ZERO;
            return false;
        }
        self.stood += since.min(STEP);
        self.stood >= self.patience
    }

    /// The shard is opened anew as it did not get on; says how often by now.
    pub(super) fn begin_anew(&mut self) -> u32 {
        self.in_vain += self.stood;
        (self.least, self.logged, self.stood) = (None, None, Duration::ZERO);
        self.anew += 1;
        self.anew
    }

    /// Whether the shard was opened anew and did not get on either, for more than a minute in all.
    pub(super) fn is_stalled(&self) -> bool {
        self.anew > 0 && self.in_vain + self.stood > STANDSTILL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many seconds of replies of these lags, one a second, the shard is opened anew.
    fn stands(progress: &mut Headway, lag: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let start = Instant::now();
        (0..200).find(|n| progress.saw(None, lag(*n), start + Duration::from_secs(*n)))
    }

    fn number(n: u64) -> SequenceNumber {
        SequenceNumber::parse(&n.to_string()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lag_that_does_not_fall_for_a_minute_is_a_standstill() {
        let progress = || Headway::new(None);
        assert_eq!(stands(&mut progress(), |_| Some(9)), Some(60));
        assert_eq!(
            stands(&mut progress(), |n| Some(9 + 1_000 * n)),
            Some(60),
            "it grows with time"
        );
        assert_eq!(
            stands(&mut progress(), |n| Some(9 - n % 2)),
            Some(61),
            "up and down is no fall"
        );
        assert_eq!(stands(&mut progress(), |n| Some(900 - n / 50)), None, "a fall each 50 s");
        assert_eq!(stands(&mut progress(), |_| Some(0)), None, "nothing is left");
        assert_eq!(stands(&mut progress(), |_| None), None, "unknown");
        let short = Some(Duration::from_secs(40));
        assert_eq!(stands(&mut Headway::new(short), |_| Some(9)), Some(10), "a part of the run");
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_progress_and_repeated_ones_are_none() {
        let start = Instant::now();
        let read = |record: fn(u64) -> u64| {
            let mut progress = Headway::new(None);
            let at = |n| start + Duration::from_secs(n);
            (0..200).find(|n| progress.saw(Some(&number(record(*n))), Some(9), at(*n)))
        };
        assert_eq!(read(|n| n), None);
        assert_eq!(read(|n| n % 2), Some(62));
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_silence_is_no_standstill() {
        let (mut progress, start) = (Headway::new(None), Instant::now());
        let hours = |n: u32| start + n * Duration::from_secs(3_600);
        assert_eq!((0..9).find(|n| progress.saw(None, Some(9), hours(*n))), Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_counted_how_often_the_shard_was_opened_in_vain() {
        let mut progress = Headway::new(None);
        for n in 1..4 {
            assert!(stands(&mut progress, |_| Some(9)).is_some());
            assert_eq!((progress.begin_anew(), progress.is_stalled()), (n, n > 1));
        }
        assert!(stands(&mut progress, |n| Some(900 - n)).is_none());
        assert!(!progress.is_stalled(), "it falls");
        let mut short = Headway::new(Some(Duration::from_secs(40)));
        for n in 1..9 {
            assert!(stands(&mut short, |_| Some(9)).is_some());
            short.begin_anew();
            assert_eq!(short.is_stalled(), n > 6, "{n} times 10 s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_comes_again_behind_an_opening_is_no_progress() {
        let (mut progress, start) = (Headway::new(None), Instant::now());
        let last = number(7);
        let stood = (0..400).filter(|n| {
            let stands = progress.saw(Some(&last), Some(9), start + Duration::from_secs(*n));
            if stands {
                progress.begin_anew();
            }
            stands
        });
        assert_eq!(stood.collect::<Vec<_>>(), [61, 122, 183, 244, 305, 366]);
        assert!(progress.is_stalled());
    }
}
