//! Passes records that come from no stored batch through a redrive's retry loop, in order.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::host::{Failures, Halt, StoredHost, delivery};
use super::journal::Journal;
use super::outcome::{KeptBecause, RecordOutcome, StoredRecord};
use super::settings::{HandlingSettings, KeepGoing};
use super::worklist::Worklist;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::engine::processor::delivery::Delivery;
use crate::engine::unpack;
use crate::record::Record;

/// How long a handler or a table that rejects calls is retried. A feed lasts long, and nobody may be watching.
const MAX_REJECTION: Duration = Duration::from_secs(300);

/// Why a feed ended before its last record.
pub(crate) enum FeedEnd {
    /// The handler fails on the next record, with this message.
    Rejected(Arc<str>),
    /// The journal has changed.
    Outdated,
    Error(ToolError),
}

pub(crate) struct Feed<'a> {
    context: &'a StreamContext,
    shard: String,
    settings: HandlingSettings,
    list: Worklist,
    delivery: Delivery,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(
        context: &'a StreamContext,
        stream_arn: &str,
        shard: String,
        settings: HandlingSettings,
        stop: CancellationToken,
    ) -> Self {
        // A batch that fails is halved until one record is left, and that ends the feed.
        let keep_going = Some(KeepGoing { max_failures: 1, holds_keys: false });
        let settings = HandlingSettings { keep_going, ..settings };
        let list = Worklist { stream_arn: stream_arn.to_owned(), stop, ..Worklist::default() };
        let delivery = delivery(&settings, &shard, stream_arn);
        Self { context, shard, settings, list, delivery }
    }

    /// How many records fill one call.
    pub(crate) fn batch_size(&self) -> usize {
        self.delivery.batch_size(self.settings.batch_size)
    }

    /// Returns how many of the first `records` were delivered, and why not all. `journal` is used if transactions are on.
    pub(crate) async fn deliver(
        &mut self,
        records: Vec<Record>,
        journal: impl Journal,
    ) -> (usize, Option<FeedEnd>) {
        let items = records.into_iter().flat_map(|record| unpack(record, false));
        let mut entries: Vec<_> = items.map(StoredRecord::open).collect();
        entries.iter_mut().zip(0..).for_each(|(entry, index)| entry.item.mark.index = index);
        let mut host = StoredHost {
            context: self.context,
            list: &self.list,
            shard: &self.shard,
            settings: &self.settings,
            failures: &mut Failures::default(),
            ledger: self.settings.transactions.is_on().then_some(journal),
            entries,
            invocation: "backfill",
            max_rejection: MAX_REJECTION,
            rejected_since: None,
        };
        let halt = host.deliver_open(&mut self.delivery).await.err();
        let is_delivered = |entry: &&StoredRecord| entry.outcome == RecordOutcome::Delivered;
        let delivered = host.entries.iter().take_while(is_delivered).count();
        let end =
            halt.map(|halt| match (halt, host.entries.get(delivered).map(|next| &next.outcome)) {
                (_, Some(RecordOutcome::Kept(KeptBecause::Failed(why)))) => {
                    FeedEnd::Rejected(why.clone())
                }
                (Halt::Outdated, _) => FeedEnd::Outdated,
                (Halt::Error(error), _) => FeedEnd::Error(error),
                (Halt::Failed(why), _) => FeedEnd::Error(ToolError::new(Exit::Failed, why)),
            });
        (delivered, end)
    }
}
