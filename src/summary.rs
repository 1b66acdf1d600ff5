//! What a run did: the invocation's result.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::counters::{Counters, counted};
use crate::problem::Problem;
use crate::time::Timestamp;

/// Why a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// Its time was up.
    Deadline,
    /// Every shard was read to its tip, and the run was asked to stop there.
    CaughtUp,
    /// There was no shard to take.
    NothingToTake,
    /// The subscription ends at a time ([`Subscription::until`](crate::Subscription::until)), and all
    /// that arrived before is done, by this run or by earlier ones.
    Finished,
    /// The program asked it to stop.
    Stopped,
    /// An operator paused the stream.
    Paused,
    /// The stream could not be read: the run's error says why.
    Failed,
}

/// What became of a shard in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome {
    /// Given back, to be gone on with by the next run.
    Released,
    /// Read to its end: the shard is closed and all of it is done, or all that arrived before the
    /// subscription's [`until`](crate::Subscription::until).
    Finished,
    /// The lease passed to somebody else, or could not be renewed in time.
    Lost,
    /// The handler failed, or the shard could not be read, be it by this run or a moment ago by another,
    /// whose failure stands in the row; what was done before is checkpointed.
    Failed,
    /// Held by somebody else all along.
    Left,
}

/// Where a shard's first position came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Origin {
    /// The row's checkpoint.
    Checkpoint,
    /// The progress inside an aggregate.
    Partial,
    /// A stored iterator or the time since which the shard was empty.
    Resume,
    /// When the stream was first opened: the durable meaning of `LATEST`.
    OpenedAt,
    /// The subscription's `start_at`.
    StartAt,
    /// The beginning, as the shard goes on where a parent with a position ended.
    Parent,
    /// The time at which an operator has put the shard (`leasehold reset`, `leasehold import`).
    Reset,
}

/// One shard of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardSummary {
    /// The stream's name.
    pub stream: String,
    /// The shard's id.
    pub shard: String,
    /// What became of it.
    pub outcome: Outcome,
    /// Where reading began from; `None` if it was not read.
    pub from: Option<Origin>,
    /// How many records were done here.
    pub records: u64,
    /// The checkpoint that was stored last, as it stands in the table; of a shard that was left to others, as
    /// this run last saw it.
    pub checkpoint: Option<String>,
    /// How far behind the tip the last read was, in milliseconds; of a shard that was left to others, the lag that
    /// its row showed. `None`: unknown.
    pub behind_ms: Option<u64>,
    /// What went wrong, if anything did.
    pub error: Option<Problem>,
}

macro_rules! summary {
    ($($(#[$about:meta])* $name:ident [$($json:meta)?] $($metric:literal $unit:literal)?;)*) => {
        /// What a run did. A function answers it as JSON, and whoever invokes that reads it back.
        #[derive(Clone, Debug, Serialize, Deserialize)]
        #[non_exhaustive]
        pub struct Summary {
            /// The invocation's request id, or what the run was named.
            pub invocation: String,
            /// The id under which it held leases.
            pub owner: String,
            /// Why it ended.
            pub reason: Reason,
            /// When it began, in epoch milliseconds; `None` from an earlier release, or if the clock failed.
            pub started_at: Option<Timestamp>,
            /// How long it took, in milliseconds.
            pub duration_ms: u64,
            /// The CPU time of the process during the run, in percent of the function's quota. `None` outside
            /// Lambda, or from an earlier release.
            pub cpu_percent: Option<u64>,
            // A function of an earlier release has counted less.
            $($(#[$about])* $(#[$json])? #[serde(default)] pub $name: u64,)*
            /// Shards left to others.
            pub left: u64,
            /// A handler call blocks its thread and cannot be cancelled: its shard was not released, and the
            /// process must end.
            #[serde(skip)]
            pub stuck: bool,
            /// Shards that are not among `shards`.
            pub omitted: u64,
            /// The shards, of all streams. Where there are more than 100, those that did nothing are only
            /// counted. What a function answers and logs has as many as make 32 KiB, failed ones first.
            pub shards: Vec<ShardSummary>,
        }

        impl Summary {
            /// A run that has counted this for its streams, and of which nothing else is known yet.
            pub(crate) fn new(
                invocation: &str,
                owner: &str,
                reason: Reason,
                counters: &[Arc<Counters>],
            ) -> Self {
                Self {
                    invocation: invocation.to_owned(),
                    owner: owner.to_owned(),
                    reason,
                    started_at: None,
                    duration_ms: 0,
                    cpu_percent: None,
                    $($name: counters.iter().map(|counters| counters.$name.get()).sum(),)*
                    left: 0,
                    stuck: false,
                    omitted: 0,
                    shards: Vec::new(),
                }
            }
        }
    };
}
counted!(summary);

impl Summary {
    /// The shards that failed.
    pub fn failed(&self) -> impl Iterator<Item = &ShardSummary> {
        self.shards.iter().filter(|shard| shard.outcome == Outcome::Failed)
    }
}
