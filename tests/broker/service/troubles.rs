//! The faults that are injected into a service.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold::SequenceNumber;
use leasehold::lease::{Change, Checkpoint, Edit};
use leasehold::stream::SourceErrorKind;
use tokio::time::{Instant, sleep};

use super::instances::Service;
use super::streams::OTHER;
use super::{MINUTE, secs};
use crate::deleted_rows::{edit_pause, pause_in, pause_of_run};
use crate::support::{STREAM, Table};

const HOUR: Duration = Duration::from_secs(3_600);

/// How long the streams keep records.
pub const RETENTION: Duration = Duration::from_secs(24 * 3_600);

/// How long a fault lasts in a sample: longer than a lease, and than the time between two ticks.
pub const SAMPLED_FAULT: Duration = Duration::from_secs(90);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// An operator pauses a stream for a while.
    Paused,
    /// The table does not answer.
    TableDown,
    /// Access to a stream is denied.
    Forbidden,
    /// A stream does not answer.
    SourceDown,
    /// An operator deletes an open shard's row.
    RowDeleted,
    /// An operator rewinds an open shard's checkpoint.
    SetBack,
    /// An operator rewinds a finished shard.
    PutBack,
    /// A shard is split, or two are merged.
    Reshard,
    /// Handlers fail.
    Failing,
    /// An instance stops, and is replaced after a while.
    Replaced,
    /// An instance is killed, and is replaced after a while.
    Killed,
}

pub const ALL: [Trouble; 11] = [
    Trouble::Paused,
    Trouble::TableDown,
    Trouble::Forbidden,
    Trouble::SourceDown,
    Trouble::RowDeleted,
    Trouble::SetBack,
    Trouble::PutBack,
    Trouble::Reshard,
    Trouble::Failing,
    Trouble::Replaced,
    Trouble::Killed,
];

/// Deals all faults out among so many `rounds`, and returns those of one `round`. An instantaneous fault comes first,
/// because a manual edit changes nothing while another fault holds the checkpoint back.
pub fn deal(rounds: usize, round: usize) -> Vec<Trouble> {
    let mut dealt: Vec<_> = ALL.into_iter().skip(round).step_by(rounds).collect();
    dealt.sort_by_key(|fault| !fault.is_instant());
    dealt
}

/// Plays the operator who resumes the stream whenever a run has paused it, without restoring the row. No run may do so
/// unless the producer `has_deleted_row` (§deleted-row-pauses).
pub async fn resume_after_deletions(table: Table, has_deleted_row: Arc<AtomicBool>) {
    loop {
        sleep(secs(10)).await;
        if pause_in(&table).await == pause_of_run() {
            assert!(has_deleted_row.load(Ordering::SeqCst), "a run has paused the stream");
            // All instances notice the pause meanwhile.
            sleep(secs(20)).await;
            // If the table is down, the next round repeats this.
            let _ = edit_pause(&table, Edit::Remove).await;
        }
    }
}

/// A record that was put into a shard.
struct Put {
    at: Instant,
    sequence: SequenceNumber,
    number: u64,
}

/// Puts records, and applies the instantaneous faults.
pub struct Producer {
    service: Service,
    next: u64,
    /// The newest records of each shard of the first stream.
    recent: BTreeMap<String, VecDeque<Put>>,
    /// Shards that were closed, and when.
    closed: Vec<(Instant, String)>,
    /// Whether a row was deleted, so that a run may pause the stream.
    pub has_deleted_row: Arc<AtomicBool>,
}

impl Producer {
    pub fn new(service: &Service) -> Self {
        let (recent, closed) = (BTreeMap::new(), Vec::new());
        Self { service: service.clone(), next: 0, recent, closed, has_deleted_row: Arc::default() }
    }

    /// Puts a record into each open shard.
    pub async fn put(&mut self) {
        for stream in [STREAM, OTHER] {
            for shard in self.service.open(stream).await {
                self.next += 1;
                let number = self.next;
                self.service.due.lock().unwrap().insert(number, format!("{stream}:{shard}"));
                let text = number.to_string();
                let sequence =
                    self.service.stream(stream).put(&shard, &text, text.clone()).unwrap();
                if stream == STREAM {
                    let recent = self.recent.entry(shard).or_default();
                    recent.push_back(Put { at: Instant::now(), sequence, number });
                    if recent.len() > 3 {
                        recent.pop_front();
                    }
                }
            }
        }
    }

    /// Leaves checkpoints that can be rewound, also in a finished shard. Without them, a manual edit changes nothing.
    pub async fn prepare_for_edits(&mut self, rng: &mut fastrand::Rng) {
        self.put().await;
        self.put().await;
        self.apply_instant(Trouble::Reshard, rng).await;
        self.put().await;
        self.put().await;
    }

    /// Removes the closed shards that have expired.
    pub fn retain(&mut self) {
        let is_old = |at: &Instant| at.elapsed() > RETENTION + HOUR;
        for (_, shard) in self.closed.extract_if(.., |(at, _)| is_old(at)) {
            self.service.stream(STREAM).forget(&shard);
            self.recent.remove(&shard);
        }
    }

    /// Marks the shard's last record as pending again, and returns the sequence number before it.
    /// Returns `None` if the checkpoint has not passed that record, since a rewind would change
    /// nothing.
    async fn last_again(&self, shard: &str) -> Option<SequenceNumber> {
        let recent = self.recent.get(shard)?;
        let (before, last) = (recent.iter().nth_back(1)?, recent.back()?);
        let stored = self.service.scene.table.row(shard).await.checkpoint?;
        if before.at.elapsed() > RETENTION - HOUR || stored < Checkpoint::At(last.sequence.clone())
        {
            return None;
        }
        let due = format!("{STREAM}:{shard} again");
        self.service.due.lock().unwrap().insert(last.number, due);
        Some(before.sequence.clone())
    }

    async fn set_back(&self, shard: &str) {
        let Some(to) = self.last_again(shard).await else { return };
        let table = &self.service.scene.table;
        let change = Change { checkpoint: Edit::Set(Checkpoint::At(to)), ..Change::default() };
        match table.row(shard).await.owner {
            Some(_) => table.edit_held_row(shard, change).await,
            None => table.edit(shard, change).await,
        }
    }

    /// Applies an instantaneous fault: a manual edit or a reshard.
    pub async fn apply_instant(&mut self, trouble: Trouble, rng: &mut fastrand::Rng) {
        let open = self.service.open(STREAM).await;
        let shard = open[rng.usize(..open.len())].clone();
        let stream = self.service.stream(STREAM).clone();
        match trouble {
            Trouble::RowDeleted => {
                if self.last_again(&shard).await.is_some() {
                    self.service.scene.table.delete(&shard);
                    self.has_deleted_row.store(true, Ordering::SeqCst);
                }
            }
            Trouble::SetBack => self.set_back(&shard).await,
            Trouble::PutBack => {
                if let Some((_, closed)) = self.closed.last() {
                    self.set_back(&closed.clone()).await;
                }
            }
            Trouble::Reshard if open.len() < 6 => {
                stream.split(&shard);
                self.closed.push((Instant::now(), shard));
            }
            Trouble::Reshard => {
                let other = open.iter().find(|other| **other != shard).unwrap();
                stream.merge(&shard, other);
                let now = Instant::now();
                self.closed.extend([(now, shard.clone()), (now, other.clone())]);
            }
            other => panic!("{other:?} is not instantaneous"),
        }
    }
}

impl Trouble {
    /// Whether the fault has no duration.
    pub fn is_instant(self) -> bool {
        matches!(self, Self::RowDeleted | Self::SetBack | Self::PutBack | Self::Reshard)
    }

    /// Injects the fault for `time`.
    pub async fn last(self, service: &Service, time: Duration, mut rng: fastrand::Rng) {
        let stream = if rng.bool() { STREAM } else { OTHER };
        let table = &service.scene.table;
        let index = rng.usize(..service.count());
        match self {
            Self::Paused => {
                table.pause_alone(stream, true);
                sleep(time).await;
                table.pause_alone(stream, false);
            }
            Self::TableDown => {
                table.is_down(true);
                sleep(time).await;
                table.is_down(false);
            }
            Self::Forbidden | Self::SourceDown => {
                let error = match self {
                    Self::Forbidden => SourceErrorKind::Stream,
                    _ => SourceErrorKind::Unavailable,
                };
                service.streams.fails(stream, Some(error));
                sleep(time).await;
                service.streams.fails(stream, None);
            }
            Self::Failing => {
                service.fails.store(true, Ordering::SeqCst);
                sleep(time).await;
                service.fails.store(false, Ordering::SeqCst);
            }
            Self::Replaced => {
                service.stop(index).await;
                sleep(time).await;
                service.start(index);
            }
            Self::Killed => {
                service.kill(index);
                sleep(time).await;
                service.start(index);
            }
            other => panic!("{other:?} is instantaneous"),
        }
    }

    /// The longest time until reading resumes after the fault.
    pub fn read_again_within(self) -> Duration {
        match self {
            // The stream is retried once a minute.
            Self::Forbidden => secs(75),
            // An operator resumes the stream, and the instance that has paused it reopens it after a minute.
            Self::RowDeleted => 2 * MINUTE,
            Self::PutBack => secs(310),
            _ => secs(30),
        }
    }
}
