//! What settles a doubt beyond a batch's own receipt: later copies of its records, and whether its shard still has them.

use std::collections::BTreeMap;

use super::worklist::Worklist;
use crate::cli::operator::seek::{self, Oldest};
use crate::cli::operator::{Exit, ScanLimit, StreamContext, ToolError, receipts};
use crate::lease::receipt::range::RecordRange;
use crate::lease::receipt::rewinds::{GivenUpAt, Rewind};
use crate::lease::receipt::{Issue, RECEIPT_PREFIX};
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
        let prefix = context.shard_key(&format!("{RECEIPT_PREFIX}{shard}:"));
        let scanned = match context.scan.rows_with(prefix.as_str(), ScanLimit::Whole).await {
            Err(error) if error.exit == Exit::Denied => Vec::new(),
            scanned => scanned?.rows.into_keys().collect(),
        };
        let mut ranges = BTreeMap::<_, Vec<_>>::new();
        ranges
            .extend(receipts::keys_in(context, &scanned).into_iter().map(|(_, key)| (key, vec![])));
        for named in list.receipts.iter().filter(|named| named.shard == shard) {
            let key = named.id.key(&context.stream_key(), shard);
            ranges.entry(key).or_default().push(named.range.clone());
        }
        let keys: Vec<_> = ranges.keys().cloned().collect();
        let mut issued = Vec::new();
        for (receipt, named) in
            receipts::read_all(context, &keys).await?.iter().zip(ranges.values())
        {
            let Some(issue) = receipt.issue() else { continue };
            let known = receipt.range.iter().chain(named);
            issued.extend(known.map(|range| (issue.clone(), range.clone())));
        }
        self.copies = Some(Copies { unread: unread.cloned(), issued });
        Ok(())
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
