//! Delivers the spool's items, and counts them in the backfill's row (§backfill-once).

use std::cell::RefCell;
use std::time::Duration;

use aws_sdk_dynamodb::types::TransactWriteItem;

use super::estimate::BATCH_BYTES;
use super::heartbeat::Unreplaced;
use super::inserts::Inserts;
use super::job::{Backfill, BackfillSettings, Notice, Step, name_of};
use super::row::BackfillRow;
use super::spool::SharedSpool;
use super::store;
use crate::cli::operator::delivery::{
    Delivered, Deliverer, DeliverySettings, Entered, Halt, Journal, OnFailure, RecordOrigin, Retry,
};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::engine::unpack;
use crate::handler::{AnyHandler, Writes};
use crate::lease::{CancelReason, Cancellation, Change, Transacted, Transaction};
use crate::record::Record;
use crate::util::sync::lock;

/// How long a failing handler or table is retried. The backfill itself may overload it, and nobody may be watching.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(300);

/// Advances the count in each transaction, on the condition that it is as expected. A request whose reply was lost is
/// therefore either seen in the count, or can no longer be applied.
struct CountJournal<'a> {
    context: &'a StreamContext,
    settings: &'a BackfillSettings,
    row: &'a mut BackfillRow,
}

impl Journal for CountJournal<'_> {
    async fn commit(&mut self, records: &[Record], writes: &Writes) -> Result<Entered, ToolError> {
        let delivered = self.row.delivered + records.len() as u64;
        let mut new = self.row.with_delivered(delivered, self.settings.transaction_tables());
        // The separate heartbeat may lose against a steady flow of transactions on its row.
        new.heartbeat = Some(self.context.store.now());
        new.written.extend(writes.actions().iter().filter_map(filled_table).cloned());
        let key = store::key(self.context);
        let mut transaction =
            Transaction::new(key, self.row.is_unchanged(), Change::default(), writes.clone());
        transaction.annotations = new.changes_from(self.row);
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

/// The table in which an action leaves an item.
fn filled_table(action: &TransactWriteItem) -> Option<&String> {
    action.put().map(|put| &put.table_name).or(action.update().map(|update| &update.table_name))
}

/// The error for an item that the handler rejects.
///
/// A repeat would deliver the spool's copy of a corrected item. So would a restart within the `margin`, because it
/// undoes the correction.
fn failing_item(keys: &str, why: &str, margin: Duration) -> ToolError {
    ToolError::new(Exit::Failed, format!("the handler fails on the item {keys}: {why}"))
        .help("if the handler is wrong, correct the handler and repeat this command, without emptying the view")
        .help(format!(
            "if the item is wrong, correct it in the table, wait for over {} s (--margin), empty the view and add \
             --restart",
            margin.as_secs_f64()
        ))
}

impl Backfill<'_> {
    /// Delivers the items that `row` does not count yet.
    pub(super) async fn deliver(
        &self,
        row: &mut BackfillRow,
        spool: &SharedSpool,
        handler: AnyHandler,
    ) -> Result<(), ToolError> {
        let Self { context, settings, .. } = *self;
        let stream_arn = &self.require_position(row).await?.description.arn;
        let position = row.position.unwrap_or_default();
        let inserts = Inserts::new(&row.id, stream_arn, &self.settings.view_type, position);
        let mut deliverer = Deliverer::new(DeliverySettings {
            handler,
            batch_size: self.settings.batch_size,
            transactions: self.settings.transactions.clone(),
            invocation: "backfill",
            lacks_window: false,
            on_failure: OnFailure::Retry,
            turns: None,
            retry_time: RETRY_TIME,
        });
        let shard = &name_of(row);
        loop {
            // Another process may have made the first delivery since the last look.
            self.require_same_tables(row)?;
            self.report(row, Step::Delivering { delivered: row.delivered, items: row.items });
            let before = row.delivered;
            let items = lock(spool).read(before, deliverer.batch_size(), BATCH_BYTES)?;
            if items.is_empty() {
                return Ok(());
            }
            if self.stop.is_cancelled() {
                return Err(ToolError::interrupted());
            }
            let records =
                (before + 1..).zip(&items).map(|(ordinal, item)| inserts.record(ordinal, item));
            let records = records.collect::<Result<Vec<_>, _>>()?;
            let records = records.into_iter().flat_map(|record| unpack(record, false)).collect();
            // The index and the error of the last item that has failed alone.
            let failed_alone = RefCell::new(None);
            let on_retry = |Retry { error, record, throttled_records }: Retry<'_>| {
                if let Some(index) = record {
                    failed_alone.replace(Some((index, error.to_owned())));
                }
                let keys = record.map(|index| items[index].keys.as_str());
                let throttled_records = throttled_records.filter(|records| *records > 1);
                (self.on_notice)(Notice::Retry { error, keys, throttled_records });
            };
            let unreplaced = Unreplaced { context, row: row.clone() };
            let origin = RecordOrigin {
                stream: &context.stream,
                stream_arn,
                shard,
                stop: &self.stop,
                on_retry: &on_retry,
                // A transaction has this check as its condition.
                precondition: if settings.transactions.is_on() { None } else { Some(&unreplaced) },
            };
            let mut count =
                settings.transactions.is_on().then_some(CountJournal { context, settings, row });
            let Delivered { outcomes, halt, .. } =
                deliverer.deliver_records(origin, records, count.as_mut()).await;
            // Without transactions, nothing has counted them yet.
            let delivered = before + outcomes.len() as u64;
            if row.delivered < delivered {
                self.advance(row, row.with_delivered(delivered, settings.transaction_tables()))
                    .await?;
            }
            match halt {
                None => {}
                Some(Halt::Outdated) => self.reread(row).await?,
                Some(Halt::Interrupted) => {
                    return Err(match failed_alone.take() {
                        Some((index, why)) if index == outcomes.len() => {
                            let failure = failing_item(&items[index].keys, &why, settings.margin);
                            ToolError::interrupted().followed_by(failure)
                        }
                        _ => ToolError::interrupted(),
                    });
                }
                Some(Halt::Error(error)) => return Err(error),
                Some(Halt::Failed(problem)) => {
                    let keys = &items[outcomes.len()].keys;
                    return Err(failing_item(keys, problem.root_error(), settings.margin));
                }
            }
        }
    }
}
