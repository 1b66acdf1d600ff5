//! What became of the shards of a stream in a run, shard by shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

use crate::engine::worker::ShardReport;
use crate::error::problem::Problem;
use crate::panics::Panicked;
use crate::summary::{Outcome, Reason, ShardSummary};
use crate::time::SCHEDULED;

/// What became of a stream in a run.
#[derive(Debug)]
pub(crate) struct StreamReport {
    pub(crate) reason: Reason,
    pub(crate) shards: Vec<ShardSummary>,
    /// How many more there were, which have left the stream since.
    pub(crate) gone: u64,
    /// What kept the whole stream from being read.
    pub(crate) error: Option<Problem>,
    /// A handler call blocks its thread and cannot be cancelled.
    pub(crate) stuck: bool,
}

impl StreamReport {
    /// The report of a stream whose work broke off: something may still be at work on its shards.
    pub(crate) fn broken(panicked: Panicked) -> Self {
        let (reason, error) = (Reason::Failed, Some(panicked.into()));
        Self { reason, shards: Vec::new(), gone: 0, error, stuck: true }
    }

    /// Whether the run ends with an error because of this stream.
    pub(crate) fn has_failed(&self) -> bool {
        let failed =
            |shard: &ShardSummary| shard.outcome == Outcome::Failed && shard.error.is_some();
        self.error.is_some() || self.shards.iter().any(failed)
    }
}

/// The account of one stream in one run.
#[derive(Debug)]
pub(crate) struct Account {
    stream: String,
    outcomes: BTreeMap<Arc<str>, ShardAccount>,
    /// Shards that are not told of any more.
    gone: u64,
    /// Takes that failed and have not succeeded since.
    not_taken: BTreeMap<Arc<str>, Problem>,
    caught_up: bool,
    /// The handler began no more somewhere, as too little time is left for it.
    had_no_time: bool,
    stuck: bool,
}

/// What became of a shard.
#[derive(Debug)]
struct ShardAccount {
    summary: ShardSummary,
    since: Instant,
    /// Whether it was given to a claimant then, which says itself what it fails with.
    was_given: bool,
}

impl ShardAccount {
    fn has_failed(&self) -> bool {
        self.summary.outcome == Outcome::Failed
    }

    /// Whether a run of a schedule would have ended since, and told it.
    fn is_old(&self) -> bool {
        self.since.elapsed() >= SCHEDULED
    }
}

impl Account {
    pub(crate) fn new(stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            outcomes: BTreeMap::new(),
            gone: 0,
            not_taken: BTreeMap::new(),
            caught_up: false,
            had_no_time: false,
            stuck: false,
        }
    }

    /// A take was answered; says whether the one before had failed.
    pub(crate) fn taken(&mut self, shard: &str) -> bool {
        self.not_taken.remove(shard).is_some()
    }

    /// A take failed.
    pub(crate) fn not_taken(&mut self, shard: Arc<str>, problem: Problem) {
        self.not_taken.insert(shard, problem);
    }

    /// A shard was left alone, as another run has failed on it a moment ago. What this run has failed with
    /// itself says more.
    pub(crate) fn left_alone(&mut self, shard: &Arc<str>, problem: Problem) {
        if !self.has_failed(shard) {
            self.not_taken.entry(shard.clone()).or_insert(problem);
        }
    }

    fn has_failed(&self, shard: &Arc<str>) -> bool {
        self.outcomes.get(shard).is_some_and(ShardAccount::has_failed)
    }

    /// Forgets what could not be taken: the run holds all that it may, and leaves the rest to others.
    pub(crate) fn is_full(&mut self) {
        self.not_taken.clear();
    }

    /// How many shards it has something to tell of.
    pub(crate) fn len(&self) -> usize {
        self.outcomes.len() + self.not_taken.len()
    }

    /// Forgets shards that have left the stream: else a service would keep all that it has ever read.
    pub(crate) fn keep(&mut self, is_there: impl Fn(&str) -> bool) {
        let before = self.outcomes.len();
        self.outcomes.retain(|shard, entry| is_there(shard) || !entry.is_old());
        self.gone += (before - self.outcomes.len()) as u64;
        self.not_taken.retain(|shard, _| is_there(shard));
    }

    /// What others read or have finished is no failure of this run, if it could not take it, has given it to
    /// them, or has failed on it long ago.
    pub(crate) fn pass_on(&mut self, is_others: impl Fn(&str) -> bool) {
        self.not_taken.retain(|shard, _| !is_others(shard));
        for (shard, entry) in self.outcomes.iter_mut().filter(|(_, entry)| entry.has_failed()) {
            if (entry.was_given || entry.is_old()) && is_others(shard) {
                let outcome = if entry.was_given { Outcome::Released } else { Outcome::Lost };
                (entry.summary.outcome, entry.summary.error) = (outcome, None);
            }
        }
    }

    /// A worker has ended; the shard may be held again later. `was_given`: it is a claimant's now.
    pub(crate) fn ended(&mut self, report: ShardReport, was_given: bool) {
        self.caught_up |= report.caught_up;
        self.had_no_time |= report.had_no_time && !report.was_asked;
        self.stuck |= report.stuck;
        let ShardReport { shard, outcome, from, records, checkpoint, behind_ms, error, .. } =
            report;
        let has_read = records > 0 || behind_ms.is_some();
        let mends = outcome != Outcome::Released || has_read;
        if let Some(failed) =
            self.outcomes.get_mut(&shard).filter(|entry| !mends && entry.has_failed())
        {
            // Stopped as soon as it was tried again: that has mended nothing.
            failed.was_given = was_given;
            return;
        }
        let entry = self.entry(&shard, outcome);
        entry.was_given = was_given;
        let summary = &mut entry.summary;
        summary.from = summary.from.or(from);
        summary.records += records;
        summary.checkpoint = checkpoint.or(summary.checkpoint.take());
        summary.behind_ms = behind_ms;
        summary.error = error;
    }

    /// Whether too little time is left for what the handler does.
    pub(crate) fn had_no_time(&self) -> bool {
        self.had_no_time
    }

    /// Why a run leaves that has nothing to wait for.
    pub(crate) fn reason_to_leave(&self) -> Reason {
        if self.caught_up {
            Reason::CaughtUp
        } else if self.had_no_time {
            Reason::Deadline
        } else {
            Reason::NothingToTake
        }
    }

    /// The whole account; `unfinished` are the shards that are not done.
    pub(crate) fn report(
        mut self,
        reason: Reason,
        error: Option<Problem>,
        unfinished: Vec<Arc<str>>,
    ) -> StreamReport {
        for (shard, problem) in std::mem::take(&mut self.not_taken) {
            self.entry(&shard, Outcome::Failed).summary.error = Some(problem);
        }
        for shard in unfinished {
            if !self.outcomes.contains_key(&shard) {
                self.entry(&shard, Outcome::Left);
            }
        }
        let Self { gone, stuck, .. } = self;
        let shards = self.outcomes.into_values().map(|entry| entry.summary).collect();
        StreamReport { reason, shards, gone, error, stuck }
    }

    fn entry(&mut self, shard: &Arc<str>, outcome: Outcome) -> &mut ShardAccount {
        let now = Instant::now();
        let summary = || ShardSummary {
            stream: self.stream.clone(),
            shard: shard.to_string(),
            outcome,
            from: None,
            records: 0,
            checkpoint: None,
            behind_ms: None,
            error: None,
        };
        let new = || ShardAccount { summary: summary(), since: now, was_given: false };
        let entry = self.outcomes.entry(shard.clone()).or_insert_with(new);
        (entry.summary.outcome, entry.since) = (outcome, now);
        entry
    }
}
