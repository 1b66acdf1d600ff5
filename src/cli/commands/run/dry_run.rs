//! Tries a transactional handler without a lease table: its writes are validated and printed, and none is sent.

use std::collections::HashMap;
use std::io::Cursor;

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem};
use serde_json::json;

use crate::cli::output::escape::write_json_escaped;
use crate::cli::program::{Program, Sink};
use crate::handler::{Batch, BatchContext, Handled, Handler, HandlerError, Writes};
use crate::lease::item_json::action;
use crate::subscription::transactions::TransactionSettings;

type WrittenItem = HashMap<String, AttributeValue>;

/// Calls `program` as in transactional mode. The broker itself runs without transactions.
pub(super) struct DryRun {
    pub(super) program: Program,
    pub(super) transactions: TransactionSettings,
}

impl Handler for DryRun {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let context = BatchContext {
            fencing_token: batch.fencing_token(),
            is_transactional: true,
            ..Default::default()
        };
        let writes =
            match self.program.handle(batch.clone().with_context(context)).await?.for_mode(true)? {
                Handled::Commit(writes) => writes,
                other => return Ok(other),
            };
        self.transactions.check_writes(&writes)?;
        check_distinct_items(&writes)?;
        let actions: Vec<_> = writes.actions().iter().map(action).collect();
        let transaction =
            json!({ "shard": batch.shard(), "records": batch.len(), "TransactItems": actions });
        let mut line = Vec::new();
        write_json_escaped(&mut line, &transaction)?;
        line.push(b'\n');
        self.program.printer().print(Sink::Stdout, Cursor::new(line)).await?;
        Ok(Handled::All)
    }

    fn memory(&self, bytes: usize) -> usize {
        self.program.memory(bytes)
    }

    fn deaggregate(&self) -> bool {
        self.program.deaggregate()
    }
}

/// Fails as DynamoDB does if two actions name one item. Only the table knows the key of a `Put`, so two of those are
/// caught only if they are equal.
fn check_distinct_items(writes: &Writes) -> Result<(), HandlerError> {
    let items: Vec<_> = writes.tables().zip(writes.actions().iter().map(key_or_item)).collect();
    let is_within = |part: &WrittenItem, whole: &WrittenItem| {
        part.iter().all(|(name, value)| whole.get(name) == Some(value))
    };
    for (index, (table, item)) in items.iter().enumerate() {
        let is_same = |(other_table, other): &(_, Option<&WrittenItem>)| {
            other_table == table
                && item
                    .zip(*other)
                    .is_some_and(|(one, other)| is_within(one, other) || is_within(other, one))
        };
        if let Some(earlier) = items[..index].iter().position(is_same) {
            let text = format!(
                "actions {earlier} and {index} name the same item, which a transaction does not allow"
            );
            return Err(HandlerError::too_many(text).payload_free());
        }
    }
    Ok(())
}

fn key_or_item(action: &TransactWriteItem) -> Option<&WrittenItem> {
    let TransactWriteItem { put, update, delete, condition_check, .. } = action;
    (put.as_ref().map(|it| &it.item))
        .or(update.as_ref().map(|it| &it.key))
        .or(delete.as_ref().map(|it| &it.key))
        .or(condition_check.as_ref().map(|it| &it.key))
}
