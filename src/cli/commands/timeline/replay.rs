//! Makes a [`Timeline`] of events that may be unsorted, repeated and incomplete.

use std::collections::{HashMap, HashSet};

use super::event::{BlockedInterval, EventKind, HoldingEnd, LaneKey, LogEvent, ShardResult};
use super::model::{Holding, Lag, LaneFilter, LoggedRun, Period, RunEnd, Timeline, merge};
use super::pauses::{Sighting, add_pauses};
use crate::lease::LEASE_DURATION;

/// Lambda retries an event under the same request id: an event this long after a run's end belongs to a new run.
const SAME_RUN_MS: i64 = 1000;
/// A frozen run logs its end after others have held the shard. This many later holdings are searched.
const MAX_LATER_OWNERS: usize = 64;

/// `None` if no event is of a run.
pub(super) fn replay(mut events: Vec<LogEvent>, filter: &LaneFilter) -> Option<Timeline> {
    events.sort_unstable();
    events.dedup();
    // A start may be calculated back to before the log's first line.
    let from = events.iter().find(|event| event.kind != EventKind::Began)?.at;
    let period = Period { from: events.first()?.at, to: events.last()?.at };
    let mut replay = Replay {
        timeline: Timeline { period, ..Timeline::default() },
        filter,
        first_line: from,
        by_id: HashMap::new(),
        began: HashSet::new(),
        summaries: Vec::new(),
        pauses: HashMap::new(),
    };
    events.into_iter().for_each(|event| replay.apply(event));
    replay.add_summaries();
    let mut timeline = replay.timeline;
    find_deaths(&mut timeline);
    close_holdings(&mut timeline);
    add_pauses(&mut timeline, &replay.pauses);
    timeline.lanes.retain(|lane, _| filter.has(lane));
    (!timeline.runs.is_empty()).then_some(timeline)
}

struct Replay<'a> {
    timeline: Timeline,
    filter: &'a LaneFilter,
    first_line: i64,
    /// The latest run of each request id.
    by_id: HashMap<String, usize>,
    /// The runs whose start is known.
    began: HashSet<usize>,
    summaries: Vec<(usize, Vec<ShardResult>)>,
    /// When runs found each stream paused, in order.
    pauses: HashMap<String, Vec<Sighting>>,
}

impl Replay<'_> {
    fn apply(&mut self, LogEvent { at, kind, run }: LogEvent) {
        if let EventKind::Lag { stream, lag_ms } = &kind {
            let is_wanted = self.filter.has_stream(stream) && self.filter.shards.is_empty();
            return self
                .timeline
                .lag_metrics
                .extend(is_wanted.then_some(Lag { at, millis: *lag_ms }));
        }
        let run = self.run(run, at, matches!(kind, EventKind::Began | EventKind::Taken { .. }));
        let end = &mut self.timeline.runs[run].end;
        match kind {
            EventKind::Began => _ = self.began.insert(run),
            EventKind::Taken { lane, expired_ms, lag_ms } => {
                self.lag(&lane, at, lag_ms);
                self.taken(run, at, lane, expired_ms);
            }
            EventKind::Blocked(lane, blockage) => self.blocked(run, at, lane, blockage),
            EventKind::Unblocked(lane) => {
                let lane = self.timeline.lanes.get_mut(&lane);
                lane.and_then(|lane| own_holding(lane, run))
                    .into_iter()
                    .for_each(|held| held.unblock(at));
            }
            EventKind::Ended(result) => self.ended(run, at, result),
            EventKind::Paused { stream } => {
                self.pauses.entry(stream).or_default().push(Sighting { at, run })
            }
            EventKind::Over { reason, shards } => {
                *end = RunEnd::Returned(reason);
                self.summaries.push((run, shards));
            }
            EventKind::Aborted { cause } if *end == RunEnd::Unknown => *end = RunEnd::Died(cause),
            EventKind::Aborted { .. } | EventKind::Alive | EventKind::Lag { .. } => {}
        }
    }

    /// The run that an event belongs to.
    fn run(&mut self, id: String, at: i64, begins: bool) -> usize {
        let runs = &mut self.timeline.runs;
        if let Some(&index) = self.by_id.get(&id) {
            let run = &mut runs[index];
            if run.end == RunEnd::Unknown {
                run.period.to = at;
            }
            if !begins || at <= run.period.to + SAME_RUN_MS {
                return index;
            }
        }
        self.by_id.insert(id.clone(), runs.len());
        let period = Period { from: at, to: at };
        runs.push(LoggedRun { id, period, end: RunEnd::Unknown, busy: Vec::new() });
        runs.len() - 1
    }

    fn lag(&mut self, lane: &LaneKey, at: i64, lag_ms: Option<i64>) {
        self.timeline
            .lags
            .extend(lag_ms.filter(|_| self.filter.has(lane)).map(|millis| Lag { at, millis }));
    }

    fn taken(&mut self, run: usize, at: i64, lane: LaneKey, expired_ms: Option<i64>) {
        let lane = self.timeline.lanes.entry(lane).or_default();
        if let Some(last) = lane.last_mut().filter(|last| last.end == HoldingEnd::Open) {
            let renewed_at = |ago: i64| at - ago - LEASE_DURATION.as_millis() as i64;
            (last.end, last.period.to) = match expired_ms {
                Some(ago) => (HoldingEnd::Lost, renewed_at(ago).max(last.period.from)),
                // The previous owner's release line may still follow: it is logged after the release, by another clock.
                None => (HoldingEnd::Released, at),
            };
        }
        lane.push(open(run, Period { from: at, to: at }));
    }

    fn blocked(&mut self, run: usize, at: i64, key: LaneKey, blockage: Box<BlockedInterval>) {
        let lane = self.timeline.lanes.entry(key.clone()).or_default();
        if own_holding(lane, run).is_none() {
            // The log starts after the lease was acquired.
            self.taken(run, at, key.clone(), None);
        }
        let Some(held) = self.timeline.lanes.get_mut(&key).and_then(|lane| own_holding(lane, run))
        else {
            return;
        };
        held.unblock(at);
        let earliest = held.blocked.last().map_or(i64::MIN, |(before, _)| before.to);
        let from = blockage.since.max(earliest).min(at);
        held.blocked.push((Period { from, to: i64::MAX }, blockage));
    }

    fn ended(&mut self, run: usize, at: i64, result: ShardResult) {
        self.lag(&result.lane, at, result.lag_ms);
        let lane = self.timeline.lanes.entry(result.lane.clone()).or_default();
        if let Some(held) = own_holding(lane, run) {
            if held.end == HoldingEnd::Open {
                held.period.to = at;
            }
            return conclude(held, result);
        }
        // Its acquisition is not in the log, but the next owner's may be.
        let place =
            lane.len() - usize::from(lane.last().is_some_and(|next| next.end == HoldingEnd::Open));
        let to = lane.get(place).map_or(at, |next| next.period.from);
        let mut from = lane[..place].last().map_or(self.first_line, |before| before.period.to);
        let life = &mut self.timeline.runs[run].period;
        if result.end == HoldingEnd::Finished && result.records == 0 {
            // The acquisition of a shard that turns out to be finished is never logged.
            from = to;
        } else if self.began.contains(&run) {
            from = from.max(life.from);
        }
        if from == self.first_line {
            // Start the timeline here, or the run would appear to hold no shard before the log's first line.
            self.timeline.period.from = from;
        }
        life.from = life.from.min(from);
        lane.insert(place, open(run, Period { from: from.min(to), to }));
        conclude(&mut lane[place], result);
    }

    /// Adds the shards of runs that are known only from a summary.
    fn add_summaries(&mut self) {
        let mut known: HashSet<_> =
            self.timeline.lanes.values().flatten().map(|held| held.run).collect();
        for (run, shards) in std::mem::take(&mut self.summaries) {
            let period = self.timeline.runs[run].period;
            let is_new = known.insert(run);
            for result in shards.into_iter().filter(|_| is_new) {
                self.lag(&result.lane, period.to, result.lag_ms);
                let lane = self.timeline.lanes.entry(result.lane.clone()).or_default();
                let mut held = Holding { is_approximate: true, ..open(run, period) };
                conclude(&mut held, result);
                lane.push(held);
            }
        }
        self.timeline.lanes.values_mut().for_each(|lane| lane.sort_by_key(|held| held.period.from));
    }
}

/// The run's latest holding, unless the run has logged its end.
fn own_holding(lane: &mut [Holding], run: usize) -> Option<&mut Holding> {
    let own = lane.iter_mut().rev().take(MAX_LATER_OWNERS).find(|held| held.run == run);
    own.filter(|held| held.records.is_none())
}

fn open(run: usize, period: Period) -> Holding {
    Holding {
        run,
        period,
        end: HoldingEnd::Open,
        records: None,
        error: None,
        is_approximate: false,
        blocked: Vec::new(),
        pauses_after: Vec::new(),
    }
}

fn conclude(held: &mut Holding, result: ShardResult) {
    held.end = result.end;
    held.records = Some(result.records);
    held.error = result.error;
}

/// A run has died if a lease of it expired and it logged nothing afterwards. It lived until its last renewal.
fn find_deaths(Timeline { runs, lanes, .. }: &mut Timeline) {
    for [held, next] in lanes.values().flat_map(|lane| lane.array_windows()) {
        let run = &mut runs[held.run];
        let is_silent = held.records.is_none() && run.period.to < next.period.from;
        if held.end == HoldingEnd::Lost && is_silent && run.end == RunEnd::Unknown {
            run.end = RunEnd::Died("its lease expired".to_owned());
            run.period.to = run.period.to.max(held.period.to);
        }
    }
}

/// Ends the holdings whose runs did not log their ends, and notes when each run was busy.
fn close_holdings(Timeline { runs, lanes, period, .. }: &mut Timeline) {
    for lane in lanes.values_mut() {
        let mut next_take = period.to;
        for held in lane.iter_mut().rev() {
            let run = &mut runs[held.run];
            let end_of_run = run.period.to.min(next_take).max(held.period.from);
            (held.end, held.period.to) = match (held.end, &run.end) {
                (HoldingEnd::Open | HoldingEnd::Lost, RunEnd::Died(_))
                    if held.records.is_none() && run.period.to <= next_take =>
                {
                    (HoldingEnd::Died, end_of_run)
                }
                (HoldingEnd::Open, RunEnd::Unknown) => (HoldingEnd::Open, next_take),
                (HoldingEnd::Open, _) => (HoldingEnd::Released, end_of_run),
                _ => (held.end, held.period.to),
            };
            if run.end == RunEnd::Unknown {
                run.period.to = run.period.to.max(held.period.to);
            }
            run.busy.push(held.period);
            next_take = held.period.from;
        }
    }
    runs.iter_mut().for_each(|run| merge(&mut run.busy));
}
