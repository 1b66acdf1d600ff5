//! A subscription: a stream, and how it is read.
//!
//! Each setting is here, with what it may be: the environment's are written straight into these
//! ([`Config`](crate::config::Config)), and what a program sets is checked by the same words.

pub(crate) mod failure;

pub(crate) use failure::FailurePolicy;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use crate::destination::Destination;
use crate::filter::Filter;
use crate::limit::{Limit, Wrong};
use crate::position::{OnGap, Position, Window};
use crate::stream::{InvalidStreamName, PageSettings, StreamName, is_name};
use crate::time::Timestamp;

/// The most records that the event source mapping puts in a batch.
pub(crate) const BATCH_SIZE: Limit =
    Limit::count("BATCH_SIZE", "Subscription::batch_size", "records", 1..=10_000);

pub(crate) const BATCHING_WINDOW: Limit =
    Limit::seconds("MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "Subscription::batching_window", 0..=300);

/// A shard serves five reads a second to all of its consumers; an iterator lives for 300 s, and a longer wait
/// would have to open the shard anew each time.
pub(crate) const POLL: Limit = Limit::millis("POLL_MS", "Subscription::poll", 200..=240_000);

pub(crate) const PARALLELIZATION_FACTOR: Limit = Limit::count(
    "PARALLELIZATION_FACTOR",
    "Subscription::parallelization_factor",
    "batches",
    1..=10,
);

pub(crate) const MAXIMUM_RETRY_ATTEMPTS: Limit = Limit::count(
    "MAXIMUM_RETRY_ATTEMPTS",
    "Subscription::maximum_retry_attempts",
    "retries",
    0..=10_000,
);

pub(crate) const MAXIMUM_RECORD_AGE: Limit = Limit::seconds(
    "MAXIMUM_RECORD_AGE_IN_SECONDS",
    "Subscription::maximum_record_age",
    60..=604_800,
);

/// What a part of a shard's reads may be. Less is a call in 20 s.
pub(crate) const READ_SHARE: &str = "give a part from 0.01 to 1, such as 0.5";

/// Why nothing is given up without a destination.
const NEEDS_DESTINATION: &str = "set no limit (the default: a batch is tried for ever), or say in \
                                 LEASEHOLD_ON_FAILURE (Subscription::on_failure) where batches go that \
                                 are given up, so that nothing is dropped by omission";

/// Why no key is parked without one.
const PARKS_SOMEWHERE: &str = "say in LEASEHOLD_ON_FAILURE (Subscription::on_failure) where the records \
                               of a parked key go";

/// Why a read does not end before it begins.
const EMPTY_WINDOW: &str = "it must lie after LEASEHOLD_START_AT (Subscription::start_at), or nothing is \
                            ever read";

/// How a stream is read.
#[derive(Clone, Debug)]
pub(crate) struct ReadSettings {
    pub(crate) namespace: Option<String>,
    pub(crate) start_at: Position,
    /// What arrived at this time or later is not wanted.
    pub(crate) until: Option<Timestamp>,
    pub(crate) on_gap: OnGap,
    pub(crate) batch_size: usize,
    pub(crate) batching_window: Duration,
    pub(crate) filter: Option<Arc<Filter>>,
    pub(crate) pages: PageSettings,
    /// Whether KPL aggregates are taken apart; `None`: as the handler has it.
    pub(crate) deaggregate: Option<bool>,
    /// How many batches of one shard are handled at once.
    pub(crate) lanes: NonZeroUsize,
    pub(crate) failure: FailurePolicy,
}

impl Default for ReadSettings {
    fn default() -> Self {
        Self {
            namespace: None,
            start_at: Position::Latest,
            until: None,
            on_gap: OnGap::Continue,
            batch_size: 100,
            batching_window: Duration::ZERO,
            filter: None,
            pages: PageSettings { poll: Duration::from_secs(1), share: 1.0, is_paced: true },
            deaggregate: None,
            lanes: NonZeroUsize::MIN,
            failure: FailurePolicy::default(),
        }
    }
}

impl ReadSettings {
    /// What is wanted, if the read has an end.
    pub(crate) fn window(&self) -> Option<Window> {
        self.until.map(|until| Window { start_at: self.start_at, until })
    }

    /// What cannot be meant; `has_destination`: whether there is a place for what is given up.
    pub(crate) fn check(&self, has_destination: bool) -> Vec<Wrong> {
        let wrong = |name, builder, allowed: &str| Wrong { name, builder, allowed: allowed.into() };
        let FailurePolicy { retries, age, parks, .. } = self.failure;
        let namespace = self.namespace.as_deref().and_then(|text| namespace(text).err());
        let has_share = (0.01..=1.0).contains(&self.pages.share);
        let (tries, ages) = (&MAXIMUM_RETRY_ATTEMPTS, &MAXIMUM_RECORD_AGE);
        let homeless = |limit: &Limit| {
            (!has_destination).then(|| wrong(limit.name, limit.builder, NEEDS_DESTINATION))
        };
        let all = [
            namespace.map(|allowed| wrong("NAMESPACE", "Subscription::namespace", &allowed)),
            (self.start_at.is_at_or_after(self.until))
                .then(|| wrong("UNTIL", "Subscription::until", EMPTY_WINDOW)),
            BATCH_SIZE.check(self.batch_size),
            BATCHING_WINDOW.check_time(self.batching_window),
            POLL.check_time(self.pages.poll),
            (!has_share).then(|| wrong("READ_SHARE", "Subscription::read_share", READ_SHARE)),
            PARALLELIZATION_FACTOR.check(self.lanes.get()),
            retries.and_then(|retries| tries.check(retries).or_else(|| homeless(tries))),
            age.and_then(|age| ages.check_time(age).or_else(|| homeless(ages))),
            (parks && !has_destination).then(|| {
                wrong("PARK_FAILING_KEYS", "Subscription::park_failing_keys", PARKS_SOMEWHERE)
            }),
        ];
        all.into_iter().flatten().collect()
    }
}

/// What stands in front of a row's key. A `/` ends it there, and a `:` ends the stream's name.
pub(crate) fn namespace(text: &str) -> Result<String, String> {
    if is_name(text, 1..=128) {
        Ok(text.to_owned())
    } else {
        Err("give a name (1 to 128 of a-z A-Z 0-9 _ . -)".to_owned())
    }
}

/// A stream to read, and how.
///
/// What cannot be meant (a batch of no records, a limit on tries with no place for what is given up) is told by
/// [`Broker::run`](crate::Broker::run), all of it at once, before anything is read.
#[derive(Clone, Debug)]
#[must_use = "nothing is read without a broker"]
pub struct Subscription {
    pub(crate) stream: StreamName,
    pub(crate) read: ReadSettings,
}

impl Subscription {
    /// Reads all shards of this stream, given by its name or its ARN; by default from [`Position::Latest`], in
    /// batches of up to 100 records, looking once a second for new ones.
    ///
    /// ```
    /// # use leasehold::{Position, Subscription};
    /// let subscription = Subscription::new("orders").start_at(Position::TrimHorizon);
    /// ```
    pub fn new(stream: impl TryInto<StreamName, Error: Into<InvalidStreamName>>) -> Self {
        let stream =
            stream.try_into().unwrap_or_else(|invalid| InvalidStreamName::as_name(&invalid.into()));
        Self { stream, read: ReadSettings::default() }
    }

    /// The stream.
    pub fn stream(&self) -> &StreamName {
        &self.stream
    }

    /// Where shards begin that have no checkpoint yet: a stored checkpoint wins. A time more than a
    /// minute ahead of the service's clock is refused by the run.
    pub fn start_at(mut self, position: Position) -> Self {
        self.read.start_at = position;
        self
    }

    /// Ends the read at a time: what arrived at `time` or later is not delivered.
    ///
    /// To replay a window, give the reader a namespace of its own ([`Subscription::namespace`]), so
    /// that the positions of the live one are left alone, begin at [`Position::AtTimestamp`] and end
    /// here. A shard is done when nothing older than `time` can come any more, or when it is closed and read
    /// to its end; then its children are read too. Its outcome is
    /// [`Outcome::Finished`](crate::Outcome::Finished), and its row keeps the checkpoint in front of the first
    /// record that was left out: only a closed shard is marked as ended. Once all shards are done, the run ends
    /// with [`Reason::Finished`](crate::Reason::Finished), a run without an end too, and later runs see it from
    /// the rows: they read no shard, and end at once with the same reason.
    ///
    /// Arrival times are approximate, and may step back from one record to the next: a shard that has shown
    /// a record of `time` or later is read on for up to a minute past `time`, and what is older is delivered.
    /// A later `time`, or none, goes on at the first record that was left out, and some behind it come again
    /// (§ends-at-a-time).
    pub fn until(mut self, time: Timestamp) -> Self {
        self.read.until = Some(time);
        self
    }

    /// What to do where a shard was not read for longer than the stream keeps its records, and what
    /// followed its position is lost; [`OnGap::Continue`] by default.
    pub fn on_gap(mut self, on_gap: OnGap) -> Self {
        self.read.on_gap = on_gap;
        self
    }

    /// Keeps the leases of this reader apart from those of others that use the same table: 1 to 128 of
    /// `a-z A-Z 0-9 _ . -`, or the broker refuses to run.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.read.namespace = Some(namespace.into());
        self
    }

    /// The most records in a batch (`BatchSize`): 1 to 10,000; 100 by default.
    pub fn batch_size(mut self, records: usize) -> Self {
        self.read.batch_size = records;
        self
    }

    /// How long a batch that is not full waits for more records
    /// (`MaximumBatchingWindowInSeconds`), at most 300 s; zero, the default: not at all. It goes earlier with the 6 MB
    /// that an event may have, where memory is short, and in time for its handling to end within the run
    /// (see [`Handler::time`](crate::Handler::time)).
    pub fn batching_window(mut self, window: Duration) -> Self {
        self.read.batching_window = window;
        self
    }

    /// Whether aggregates of the Kinesis Producer Library are taken apart; by default they are, but for
    /// handlers of an event source mapping ([`Handler::deaggregate`](crate::Handler::deaggregate)). Each user
    /// record then comes with a partition key and a sub-sequence number of its own, and a shard goes on
    /// in the middle of an aggregate where it was left.
    pub fn deaggregate(mut self, deaggregate: bool) -> Self {
        self.read.deaggregate = Some(deaggregate);
        self
    }

    /// How many batches of a shard are handled at once (`ParallelizationFactor`): 1, the default, to 10.
    ///
    /// Records of one partition key stay in order; records without one have no order then. The
    /// checkpoint is behind the oldest record that is not done.
    pub fn parallelization_factor(mut self, batches: NonZeroUsize) -> Self {
        self.read.lanes = batches;
        self
    }

    /// Gives a batch up after its first try and so many more (`MaximumRetryAttempts`, at most 10,000), counted over
    /// all runs; by default it is tried for ever, and its shard waits. Needs
    /// [`Subscription::on_failure`].
    pub fn maximum_retry_attempts(mut self, retries: u32) -> Self {
        self.read.failure.retries = Some(retries);
        self
    }

    /// Gives records up that are older than this, untried too (`MaximumRecordAgeInSeconds`, a minute to a
    /// week); by default none is. Needs [`Subscription::on_failure`].
    pub fn maximum_record_age(mut self, age: Duration) -> Self {
        self.read.failure.age = Some(age);
        self
    }

    /// Splits a batch that fails in two, and so on until the record is found that it fails on
    /// (`BisectBatchOnFunctionError`). This uses up no tries.
    pub fn bisect_batch_on_error(mut self, bisect: bool) -> Self {
        self.read.failure.bisect = bisect;
        self
    }

    /// Parks the partition key of each record that is given up: later records of that key in the shard
    /// go to the on-failure destination too, in order and unhandled, until the key is removed from the
    /// attribute `parked` of the shard's row; the shard's other keys go on. By default later records of
    /// the key are handled, although an earlier one was not.
    ///
    /// Shards of a split or merge take their parents' parked keys over. At most 100 keys of a shard are
    /// parked; it blocks where more would be. Whoever edits the row adds 1 to `lease_counter`, so that
    /// its owner sees it. Needs [`Subscription::on_failure`].
    pub fn park_failing_keys(mut self, parks: bool) -> Self {
        self.read.failure.parks = parks;
        self
    }

    /// Where batches go that are given up: they are written there before the checkpoint passes them.
    /// [`Discard`](crate::Discard) keeps nothing.
    pub fn on_failure(mut self, destination: impl Destination) -> Self {
        self.read.failure.destination = Some(Arc::new(destination));
        self
    }

    /// Which records the handler gets: the others count as done (`FilterCriteria`). Without it, the
    /// default, all.
    #[cfg(feature = "json")]
    pub fn filter(mut self, filter: Filter) -> Self {
        self.read.filter = Some(Arc::new(filter));
        self
    }

    /// How long a shard that has nothing new is left alone; at least 200 ms, as a shard serves five
    /// reads a second to all of its consumers, and at most 4 minutes, as an iterator lives for 5.
    pub fn poll(mut self, interval: Duration) -> Self {
        self.read.pages.poll = interval;
        self
    }

    /// The part of what a shard serves that this reader may use: 0.01 to 1, the
    /// default. A shard serves 5 reads and 2 MiB a second to all of its consumers together.
    pub fn read_share(mut self, share: f64) -> Self {
        self.read.pages.share = share;
        self
    }

    /// Whether reads keep to a shard's quota from the first call; `true` by default.
    ///
    /// Turn it off for a stand-in or a benchmark without quotas: a backlog is then read at full speed until a call is
    /// throttled. A [`read_share`](Self::read_share) below 1 applies in any case.
    pub fn pace_reads(mut self, pace: bool) -> Self {
        self.read.pages.is_paced = pace;
        self
    }
}
