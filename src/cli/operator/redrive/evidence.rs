//! What settles a doubt beyond a batch's own receipt: later copies of its records, and whether its shard still has them.

use std::collections::{BTreeMap, BTreeSet};

use super::worklist::Worklist;
use crate::cli::operator::context::Consistency;
use crate::cli::operator::receipts::Decoded;
use crate::cli::operator::seek::{self, Oldest};
use crate::cli::operator::{Exit, StreamContext, ToolError, receipts};
use crate::lease::receipt::range::RecordRange;
use crate::lease::receipt::rewinds::{GivenUpAt, Rewind};
use crate::lease::receipt::{Issue, RECEIPT_PREFIX, Receipt};
use crate::lease::{Attributes, LeaseKey};
use crate::record::Record;

/// The evidence about one shard. Each part is read once, when a record first needs it.
#[derive(Default)]
pub(super) struct Evidence {
    copies: Option<Copies>,
    /// The inner `None` means that the shard could not be read.
    oldest: Option<Option<Oldest>>,
}

/// The shard's issued receipts at one moment.
struct Copies {
    /// What runs had yet to read before that moment. Only those records can have been given up again since.
    unread: Option<Rewind>,
    issued: Vec<(Issue, RecordRange)>,
}

/// Scans for the receipts whose keys begin with `prefix`. Finds none if the table may not be scanned.
pub(super) async fn scan_receipts(
    context: &StreamContext,
    prefix: &LeaseKey,
) -> Result<BTreeMap<String, Attributes>, ToolError> {
    match context.scan.rows_with(prefix.as_str(), Consistency::Strong).await {
        Err(error) if error.exit == Exit::Denied => Ok(BTreeMap::new()),
        scanned => scanned,
    }
}

/// How the keys of a shard's receipts begin.
fn receipt_prefix(context: &StreamContext, shard: &str) -> LeaseKey {
    context.shard_key(&format!("{RECEIPT_PREFIX}{shard}:"))
}

impl Evidence {
    /// Finds the shard's receipts: in the table if it may be scanned, and by the documents of this redrive.
    pub(super) async fn read_copies(
        &mut self,
        context: &StreamContext,
        list: &Worklist,
        shard: &str,
        unread: Option<&Rewind>,
    ) -> Result<(), ToolError> {
        if self.copies.is_some() {
            return Ok(());
        }
        let scanned = scan_receipts(context, &receipt_prefix(context, shard)).await?;
        let scanned: Vec<_> = scanned.into_keys().collect();
        let mut keys: BTreeSet<_> =
            receipts::keys_in(context, &scanned).into_iter().map(|(_, key)| key).collect();
        keys.extend(
            list.receipts_of(shard).iter().map(|it| it.id.key(&context.stream_key(), shard)),
        );
        let receipts = receipts::read_receipts(context, &Vec::from_iter(keys)).await?;
        self.fill_copies_from(context, list, shard, unread, &receipts);
        Ok(())
    }

    /// Fills `copies` from receipts that are read already, so that a dry run needs one scan for all its shards.
    ///
    /// `receipts` must have been read after the row that `unread` comes from. Otherwise a record that was given up
    /// again in between would seem to have been passed by a run, without a copy.
    pub(super) fn fill_copies_from(
        &mut self,
        context: &StreamContext,
        list: &Worklist,
        shard: &str,
        unread: Option<&Rewind>,
        receipts: &Decoded<LeaseKey, Receipt>,
    ) {
        if self.copies.is_some() {
            return;
        }
        let prefix = receipt_prefix(context, shard);
        let of_shard = receipts
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.as_str().starts_with(prefix.as_str()));
        let by_own_range = of_shard.filter_map(|(_, receipt)| {
            let receipt = receipt.as_ref().ok()?;
            Some((receipt.issue()?.clone(), receipt.range.clone()?))
        });
        let by_document = list.receipts_of(shard).iter().filter_map(|found| {
            let receipt =
                receipts.get(&found.id.key(&context.stream_key(), shard))?.as_ref().ok()?;
            Some((receipt.issue()?.clone(), found.range.clone()?))
        });
        let issued = by_own_range.chain(by_document).collect();
        self.copies = Some(Copies { unread: unread.cloned(), issued });
    }

    pub(super) async fn read_oldest(&mut self, context: &StreamContext, shard: &str) {
        if self.oldest.is_none() {
            self.oldest = Some(seek::oldest(context, shard).await.ok());
        }
    }

    /// Whether `record` was given up again after `given_up`, or at all if its own receipt was never issued.
    pub(super) fn has_later_copy(&self, record: &Record, given_up: Option<GivenUpAt>) -> bool {
        self.copies.iter().flat_map(|copies| &copies.issued).any(|(issue, range)| {
            given_up.is_none_or(|given_up| given_up.is_before(issue)) && range.contains(record)
        })
    }

    /// Whether runs had yet to pass `record` when the copies were read.
    pub(super) fn was_unread(&self, record: &Record) -> bool {
        let unread = self.copies.as_ref().and_then(|copies| copies.unread.as_ref());
        unread.is_some_and(|unread| unread.replays(record))
    }

    /// Whether the shard was seen to lack `record`.
    pub(super) fn has_expired(&self, record: &Record) -> bool {
        self.oldest.iter().flatten().any(|oldest| match oldest {
            Oldest::Record(oldest) => record.sequence < oldest.sequence,
            Oldest::NoneYet | Oldest::NoneLeft => true,
        })
    }
}
