//! Delivers the spool's items, and counts them in the backfill's row (§backfill-once).

use std::time::Duration;

use tokio::time::Instant;

use super::estimate::BATCH_BYTES;
use super::inserts::Inserts;
use super::job::{Backfill, CHECK_INTERVAL, Step, interrupted, name_of};
use super::row::BackfillRow;
use super::spool::Spool;
use super::store;
use crate::cli::operator::delivery::{
    Delivered, Deliverer, DeliverySettings, Entered, Halt, Journal, OnFailure, Origin, cause_of,
};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::engine::unpack;
use crate::handler::{AnyHandler, Writes};
use crate::lease::{CancelReason, Cancellation, Change, Transacted, Transaction};
use crate::record::Record;

/// How long a failing handler or table is retried. The backfill itself may overload it, and nobody may be watching.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(300);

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
        let key = store::key(self.context);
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
        handler: AnyHandler,
    ) -> Result<(), ToolError> {
        let context = self.context;
        let position = row.position.unwrap_or_default();
        let inserts = Inserts::new(&row.id, stream_arn, &self.settings.view_type, position);
        let mut deliverer = Deliverer::new(DeliverySettings {
            handler,
            batch_size: self.settings.batch_size,
            transactions: self.settings.transactions.clone(),
            invocation: "backfill",
            on_failure: OnFailure::Retry,
            retry_time: RETRY_TIME,
        });
        let origin = Origin {
            stream: &context.stream,
            stream_arn,
            shard: &name_of(row),
            stop: &self.stop,
            on_retry: &|_| {},
        };
        let mut checked = Instant::now();
        loop {
            self.report(row, Step::Delivering { delivered: row.delivered, items: row.items });
            let before = row.delivered;
            let items = spool.read(before, deliverer.batch_size(), BATCH_BYTES)?;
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
            let records = records.collect::<Result<Vec<_>, _>>()?;
            let records = records.into_iter().flat_map(|record| unpack(record, false)).collect();
            let mut count = self.settings.transactions.is_on().then_some(Count { context, row });
            let Delivered { outcomes, halt } =
                deliverer.deliver(origin, records, count.as_mut()).await;
            // Without transactions, nothing has counted them yet.
            let delivered = before + outcomes.len() as u64;
            if row.delivered < delivered {
                self.advance(row, BackfillRow { delivered, ..row.clone() }).await?;
            }
            match halt {
                None => {}
                Some(Halt::Outdated) => self.reread(row).await?,
                Some(Halt::Interrupted) => return Err(interrupted()),
                Some(Halt::Error(error)) => return Err(error),
                Some(Halt::Failed(problem)) => {
                    let keys = &items[outcomes.len()].keys;
                    let why = cause_of(&problem);
                    let text =
                        format!("the handler fails on the item {keys}: {why}; correct the handler");
                    return Err(ToolError::new(Exit::Failed, text));
                }
            }
        }
    }
}
