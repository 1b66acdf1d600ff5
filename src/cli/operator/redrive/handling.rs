//! Chooses which records of a stored batch to deliver, and passes them through the engine's retry loop.

use std::collections::HashMap;
use std::time::Duration;

use sha2::{Digest, Sha256};

use super::document::{FailureDocument, StoredBatch};
use super::evidence::Evidence;
use super::host::{Failures, Halt, StoredHost, delivery};
use super::ledger::{Ledger, Uncertainty, Unconfirmed, Verdict};
use super::outcome::{BatchOutcome, KeptBecause, RecordOutcome, StoredRecord};
use super::settings::HandlingSettings;
use super::worklist::Worklist;
use crate::cli::operator::files::sync;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::destination::GivenUp;
use crate::engine::processor::delivery::Delivery;
use crate::engine::processor::item::Disposition;
use crate::engine::unpack;
use crate::record::{Record, SequenceNumber};

/// How long a handler or a table that rejects calls is retried. Someone is waiting, and can repeat the command.
const MAX_REJECTION: Duration = Duration::from_secs(5);

/// The deliveries of one redrive.
pub(crate) struct Handling {
    settings: HandlingSettings,
    failures: Failures,
    shard: Option<ShardHandling>,
}

struct ShardHandling {
    id: String,
    delivery: Delivery,
    evidence: Evidence,
    /// The outcomes of the shard's earlier records. A run that crashes before its checkpoint leaves a batch that the next
    /// run gives up again.
    seen: HashMap<RecordIdentity, RecordOutcome>,
}

impl Handling {
    pub(crate) fn new(settings: HandlingSettings) -> Self {
        Self { settings, failures: Failures::default(), shard: None }
    }

    pub(super) fn keeps_going(&self) -> bool {
        self.settings.keep_going.is_some()
    }

    /// Whether the records only go to a file.
    pub(super) fn only_copies(&self) -> bool {
        self.settings.output.is_some()
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.settings.transactions.is_on()
    }

    /// Delivers the `records` of a stored batch. If it fails, the whole batch must stay stored.
    pub(super) async fn deliver(
        &mut self,
        context: &StreamContext,
        list: &Worklist,
        stored: StoredBatch,
        document: &FailureDocument,
        records: Vec<Record>,
    ) -> Result<BatchOutcome, ToolError> {
        let Self { settings, failures, shard } = self;
        shard.take_if(|shard| shard.id != stored.shard);
        let shard = shard.get_or_insert_with(|| ShardHandling::new(settings, &stored.shard, list));
        let evidence = &mut shard.evidence;
        let opening =
            Ledger::open(context, list, document, &records, settings.unconfirmed, evidence);
        let ledger = if settings.transactions.is_on() { Some(opening.await?) } else { None };
        // Receipts tell copies apart better: after a rewind, a record that was applied may be owed again.
        let drops_copies = ledger.is_none() || stored.receipt.is_none();
        let entries = records
            .iter()
            .cloned()
            .flat_map(|record| unpack(record, false))
            .map(StoredRecord::open)
            .collect();
        let id = &stored.shard;
        let mut host = StoredHost {
            context,
            list,
            shard: id,
            settings,
            failures,
            ledger,
            entries,
            invocation: "redrive",
            max_rejection: MAX_REJECTION,
            rejected_since: None,
        };
        // A malformed aggregate was given up because it cannot be unpacked.
        let deaggregates = settings.deaggregates && document.reason() != GivenUp::BrokenAggregate;
        let halt = loop {
            choose(&mut host, deaggregates, &shard.seen, drops_copies);
            match host.deliver_open(&mut shard.delivery).await {
                Err(Halt::Outdated) => {}
                result => break result.err(),
            }
        };
        write_off(&host).await?;
        let entries = host.entries;
        let has_delivered = entries.iter().any(|entry| entry.outcome == RecordOutcome::Delivered);
        settings.output.as_deref().filter(|_| has_delivered).map_or(Ok(()), sync)?;
        let all = entries.len();
        let mut batch = BatchOutcome::of(stored);
        for StoredRecord { item, outcome } in entries {
            let decides_copies = match outcome {
                RecordOutcome::Delivered => true,
                RecordOutcome::Open
                | RecordOutcome::Deleted
                | RecordOutcome::Kept(KeptBecause::Unconfirmed(_)) => false,
                RecordOutcome::Repeated | RecordOutcome::Kept(_) => drops_copies,
            };
            if decides_copies {
                shard.seen.insert(RecordIdentity::of(&item.record), outcome.clone());
            }
            batch.add(item.record, outcome);
        }
        batch.error = halt.and_then(|halt| error_of(halt, batch.delivered + batch.repeated, all));
        Ok(batch)
    }
}

impl ShardHandling {
    fn new(settings: &HandlingSettings, id: &str, list: &Worklist) -> Self {
        let delivery = delivery(settings, id, &list.stream_arn);
        Self { id: id.to_owned(), delivery, evidence: Evidence::default(), seen: HashMap::new() }
    }
}

/// Unpacks the open records that need it, and closes those that must not be delivered.
fn choose(
    host: &mut StoredHost<'_, Ledger<'_>>,
    deaggregates: bool,
    seen: &HashMap<RecordIdentity, RecordOutcome>,
    drops_copies: bool,
) {
    let mut entries = Vec::new();
    for entry in std::mem::take(&mut host.entries) {
        let record = &entry.item.record;
        let is_begun =
            host.ledger.as_ref().is_some_and(|ledger| ledger.verdict(record) == Verdict::Unpack);
        if entry.outcome != RecordOutcome::Open
            || record.sub_sequence.is_some()
            || !(deaggregates || is_begun)
        {
            entries.push(entry);
            continue;
        }
        let sequence = record.sequence.clone();
        let items = unpack(entry.item.record, true);
        if let Some(ledger) = &mut host.ledger {
            ledger.unpacked.insert(sequence, items.len() as u64);
        }
        entries.extend(items.into_iter().map(StoredRecord::open));
    }
    for (index, StoredRecord { item, outcome }) in
        entries.iter_mut().enumerate().filter(|(_, it)| it.outcome == RecordOutcome::Open)
    {
        item.mark.index = index as u64;
        let is_in_doubt = host.ledger.as_ref().is_some_and(|it| it.is_in_doubt(&item.record));
        let earlier = seen.get(&RecordIdentity::of(&item.record));
        let earlier = earlier.filter(|_| drops_copies || is_in_doubt);
        *outcome =
            match (host.ledger.as_ref().map(|ledger| ledger.verdict(&item.record)), earlier) {
                (Some(Verdict::Applied | Verdict::Superseded), _)
                | (_, Some(RecordOutcome::Delivered | RecordOutcome::Repeated)) => {
                    RecordOutcome::Repeated
                }
                (
                    Some(Verdict::Unconfirmed(Uncertainty::NoReceipt | Uncertainty::Rewound(_))),
                    _,
                ) if host.settings.unconfirmed == Unconfirmed::Delete => RecordOutcome::Deleted,
                (Some(Verdict::Unconfirmed(uncertainty)), _) => {
                    RecordOutcome::Kept(KeptBecause::Unconfirmed(uncertainty))
                }
                (Some(Verdict::Unpack), _) => RecordOutcome::Kept(KeptBecause::Failed(
                    "it was partly applied as an aggregate, and is none now".into(),
                )),
                (_, Some(kept)) => kept.clone(),
                _ if item.what == Disposition::Pass => RecordOutcome::Delivered,
                _ => RecordOutcome::Open,
            };
    }
    host.entries = entries;
}

/// Marks the records that are settled without a commit, so that their receipt can become complete.
async fn write_off(host: &StoredHost<'_, Ledger<'_>>) -> Result<(), ToolError> {
    let Some(ledger) = &host.ledger else { return Ok(()) };
    let is_unmarked = |entry: &&StoredRecord| match entry.outcome {
        RecordOutcome::Delivered => entry.item.what == Disposition::Pass,
        RecordOutcome::Repeated => ledger.verdict(&entry.item.record) != Verdict::Applied,
        RecordOutcome::Deleted => true,
        RecordOutcome::Open | RecordOutcome::Kept(_) => false,
    };
    let unmarked = host.entries.iter().filter(is_unmarked);
    ledger.write_off(&Vec::from_iter(unmarked.map(|entry| entry.item.record.clone()))).await
}

fn error_of(halt: Halt, done: usize, all: usize) -> Option<ToolError> {
    match halt {
        Halt::Outdated => None,
        Halt::Error(error) => Some(error),
        Halt::Failed(why) => {
            let text = format!(
                "stopped after {done} of {all} records: {why}; --keep-going keeps the records that fail, and delivers \
                 the others"
            );
            Some(ToolError::new(Exit::Failed, text))
        }
    }
}

/// What makes two records the same. The numbers alone do not: a document may have been edited or forged.
#[derive(PartialEq, Eq, Hash)]
struct RecordIdentity {
    sequence: SequenceNumber,
    sub_sequence: Option<u64>,
    partition_key: Option<String>,
    digest: [u8; 32],
}

impl RecordIdentity {
    fn of(record: &Record) -> Self {
        Self {
            sequence: record.sequence.clone(),
            sub_sequence: record.sub_sequence,
            partition_key: record.partition_key.clone(),
            digest: Sha256::digest(&record.data).into(),
        }
    }
}
