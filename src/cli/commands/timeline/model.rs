//! Who held which shard when: plain data, and the part of it that is to be drawn.

use std::collections::BTreeMap;

use super::event::{BlockedInterval, HoldingEnd, LaneKey};
use crate::cli::output::text::short_shard;

/// From one time to another, in epoch milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Period {
    pub(super) from: i64,
    pub(super) to: i64,
}

impl Period {
    pub(super) fn millis(self) -> i64 {
        self.to - self.from
    }

    pub(super) fn contains(self, at: i64) -> bool {
        (self.from..=self.to).contains(&at)
    }

    pub(super) fn meets(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) period: Period,
    /// In the order of their starts. A run is known by its index here.
    pub(super) runs: Vec<LoggedRun>,
    /// The holdings of each shard, in the order of their starts.
    pub(super) lanes: BTreeMap<LaneKey, Vec<Holding>>,
    /// The lags that runs have logged.
    pub(super) lags: Vec<Lag>,
    /// The same from the metric, which reports the lag of up to 90 s earlier.
    pub(super) lag_metrics: Vec<Lag>,
}

/// A shard's lag, and the time at which it was logged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    pub(super) at: i64,
    pub(super) millis: i64,
}

impl Timeline {
    /// The lags to draw. In a short picture the metric would show one peak several times, in the wrong places.
    pub(super) fn shown_lags(&self) -> Vec<Lag> {
        const SHORT_MS: i64 = 5 * 60_000;
        let is_within = |lag: &&Lag| self.period.contains(lag.at);
        let mut lags: Vec<_> = self.lags.iter().filter(is_within).copied().collect();
        if lags.is_empty() || self.period.millis() > SHORT_MS {
            lags.extend(self.lag_metrics.iter().filter(is_within));
        }
        lags
    }
}

#[derive(Debug)]
pub(super) struct LoggedRun {
    pub(super) id: String,
    pub(super) period: Period,
    pub(super) end: RunEnd,
    /// When it held any shard, also one that is not drawn.
    pub(super) busy: Vec<Period>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RunEnd {
    /// With a summary, for this reason.
    Returned(String),
    /// Without a summary, for this cause.
    Died(String),
    Unknown,
}

/// One run's time on one shard.
#[derive(Debug)]
pub(super) struct Holding {
    pub(super) run: usize,
    pub(super) period: Period,
    pub(super) end: HoldingEnd,
    /// `None` until the run itself has logged how it ended.
    pub(super) records: Option<u64>,
    pub(super) error: Option<String>,
    /// Known from a summary alone: it lay somewhere within `period`, which is that of the run.
    pub(super) is_approximate: bool,
    /// When it was blocked, in order. A period that no line has ended lasts until `i64::MAX`.
    pub(super) blocked: Vec<(Period, Box<BlockedInterval>)>,
    /// When the stream was paused between this holding and the next, in order.
    pub(super) pauses_after: Vec<Period>,
}

impl Holding {
    /// The blocked periods, limited to the holding.
    pub(super) fn blocked_periods(&self) -> impl Iterator<Item = (Period, &BlockedInterval)> {
        let within = |at: i64| at.min(self.period.to).max(self.period.from);
        let clipped =
            move |period: &Period| Period { from: within(period.from), to: within(period.to) };
        self.blocked.iter().map(move |(period, blockage)| (clipped(period), &**blockage))
    }

    /// Ends the current blocked period, if there is one.
    pub(super) fn unblock(&mut self, at: i64) {
        if let Some((period, _)) = self.blocked.last_mut() {
            period.to = period.to.min(at);
        }
    }
}

/// The times from a release to the acquisition by another run, unless a pause lay between them.
pub(super) fn hand_overs(lane: &[Holding]) -> impl Iterator<Item = Period> {
    lane.array_windows().filter_map(|[one, next]| {
        let is_known = !one.is_approximate && !next.is_approximate;
        let is_passed_on = one.end == HoldingEnd::Released && one.run != next.run;
        (is_known && is_passed_on && one.pauses_after.is_empty())
            .then_some(Period { from: one.period.to, to: next.period.from })
    })
}

/// The periods without a reader or a pause, from the shard's first holding until it is finished, or `until`. No gap is reported
/// next to a holding known only from a summary: summaries may omit shards, and a crashed run writes none.
pub(super) fn unread(lane: &[Holding], until: i64) -> Vec<Period> {
    let mut gaps = Vec::new();
    let mut read_to = i64::MIN;
    let mut is_known = false;
    for Holding { period, is_approximate, end, pauses_after, .. } in lane {
        if is_known && !is_approximate {
            gaps.push(Period { from: read_to, to: period.from });
        }
        read_to = read_to.max(period.to);
        is_known = !is_approximate && *end != HoldingEnd::Finished;
        for pause in pauses_after {
            gaps.push(Period { from: read_to, to: pause.from });
            read_to = read_to.max(pause.to);
        }
    }
    gaps.extend(is_known.then_some(Period { from: read_to, to: until }));
    gaps.retain(|gap| gap.millis() > 0);
    gaps
}

/// The same times, sorted and without overlaps.
pub(super) fn merge(periods: &mut Vec<Period>) {
    periods.sort_unstable();
    periods.dedup_by(|next, kept| {
        let meets = kept.meets(*next);
        if meets {
            kept.to = kept.to.max(next.to);
        }
        meets
    });
}

/// The shards that are asked for; an empty list stands for all.
#[derive(Debug, Default)]
pub(super) struct LaneFilter {
    pub(super) streams: Vec<String>,
    /// By id or by number.
    pub(super) shards: Vec<String>,
}

impl LaneFilter {
    pub(super) fn has_stream(&self, stream: &String) -> bool {
        self.streams.is_empty() || self.streams.contains(stream)
    }

    /// The entries that select no lane of the timeline, each with its option.
    pub(super) fn unmatched(&self, Timeline { lanes, .. }: &Timeline) -> Vec<String> {
        let streams =
            self.streams.iter().filter(|name| lanes.keys().all(|lane| lane.stream != **name));
        let is_unused = |shard: &&String| {
            lanes.keys().all(|lane| short_shard(shard) != short_shard(&lane.shard))
        };
        let shards =
            self.shards.iter().filter(is_unused).map(|shard| format!("--only-shards {shard}"));
        streams.map(|name| format!("--stream {name}")).chain(shards).collect()
    }

    pub(super) fn has(&self, lane: &LaneKey) -> bool {
        let is_it = |shard: &String| short_shard(shard) == short_shard(&lane.shard);
        self.has_stream(&lane.stream) && (self.shards.is_empty() || self.shards.iter().any(is_it))
    }
}
