//! Delivers the spool's items, and counts them in the backfill's row (§backfill-once).

use tokio::time::Instant;

use super::estimate::BATCH_BYTES;
use super::inserts::Inserts;
use super::job::{Backfill, CHECK_INTERVAL, Step, interrupted, name_of};
use super::spool::Spool;
use crate::cli::operator::redrive::{Entered, Feed, FeedEnd, HandlingSettings, Journal};
use crate::cli::operator::{Exit, StreamContext, ToolError, backfills};
use crate::handler::Writes;
use crate::lease::backfill::BackfillRow;
use crate::lease::{CancelReason, Cancellation, Change, Transacted, Transaction};
use crate::record::Record;

/// Advances the count in each transaction, on the condition that it is as expected. A request whose reply was lost is
/// therefore either seen in the count, or can no longer be applied.
struct Count<'a> {
    context: &'a StreamContext,
    row: &'a mut BackfillRow,
}

impl Journal for Count<'_> {
    async fn commit(&mut self, records: &[Record], writes: &Writes) -> Result<Entered, ToolError> {
        let new = BackfillRow {
            delivered: self.row.delivered + records.len() as u64,
            ..self.row.clone()
        };
        let key = backfills::key(self.context);
        let mut transaction =
            Transaction::new(key, self.row.is_unchanged(), Change::default(), writes.clone());
        transaction.annotations = vec![new.count_annotation()];
        Ok(match self.context.store.transact(&transaction).await {
            Ok(Transacted::Committed) => {
                *self.row = new;
                Entered::Committed
            }
            Ok(Transacted::Cancelled(cancellation)) => Entered::Cancelled(cancellation),
            Ok(Transacted::Refused) => Entered::Outdated,
            Err(error) => {
                Entered::Cancelled(Cancellation::new(CancelReason::Unanswered, error.to_string()))
            }
        })
    }
}

impl Backfill<'_> {
    /// Delivers the items that `row` does not count yet.
    pub(super) async fn deliver(
        &self,
        row: &mut BackfillRow,
        spool: &mut Spool,
        stream_arn: &str,
        handling: HandlingSettings,
    ) -> Result<(), ToolError> {
        let context = self.context;
        let position = row.position.unwrap_or_default();
        let inserts = Inserts::new(&row.id, stream_arn, &self.settings.view_type, position);
        let mut feed = Feed::new(context, stream_arn, name_of(row), handling, self.stop.clone());
        let mut checked = Instant::now();
        loop {
            self.report(row, Step::Delivering { delivered: row.delivered, items: row.items });
            let before = row.delivered;
            let items = spool.read(before, feed.batch_size(), BATCH_BYTES)?;
            if items.is_empty() {
                return Ok(());
            }
            if self.stop.is_cancelled() {
                return Err(interrupted());
            }
            if checked.elapsed() >= CHECK_INTERVAL {
                self.require_pause(row).await?;
                checked = Instant::now();
            }
            let records =
                (before + 1..).zip(&items).map(|(ordinal, item)| inserts.record(ordinal, item));
            let records = records.collect::<Result<_, _>>()?;
            let (count, end) = feed.deliver(records, Count { context, row }).await;
            // Without transactions, nothing has counted them yet.
            let delivered = before + count as u64;
            if row.delivered < delivered {
                self.advance(row, BackfillRow { delivered, ..row.clone() }).await?;
            }
            match end {
                None => {}
                Some(FeedEnd::Outdated) => self.reread(row).await?,
                Some(FeedEnd::Error(error)) => return Err(error),
                Some(FeedEnd::Rejected(why)) => {
                    let keys = &items[count].keys;
                    // The ordinal that it opens with means nothing to the user.
                    let opening = why.strip_prefix("the handler failed on ");
                    let why =
                        opening.and_then(|rest| rest.split_once(": ")).map_or(&*why, |it| it.1);
                    let text =
                        format!("the handler fails on the item {keys}: {why}; correct the handler");
                    return Err(ToolError::new(Exit::Failed, text));
                }
            }
        }
    }
}
