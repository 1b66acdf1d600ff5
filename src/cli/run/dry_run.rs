//! Tries a transactional handler without a lease table: its writes are validated and printed, and none is sent.

use std::collections::HashMap;
use std::io::Cursor;

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use crate::cli::escape::write_json_escaped;
use crate::cli::program::{Program, Sink};
use crate::handler::{Batch, BatchContext, Handled, Handler, HandlerError, Writes};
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

/// An operation with these members and those that all four have. The SDK's types share no trait.
macro_rules! operation {
    ($it:ident, $($name:literal: $value:expr),+) => {
        without_nulls(json!({
            "TableName": $it.table_name,
            $($name: $value,)+
            "ConditionExpression": $it.condition_expression,
            "ExpressionAttributeNames": $it.expression_attribute_names,
            "ExpressionAttributeValues": $it.expression_attribute_values.as_ref().map(item),
        }))
    };
}

/// An action in DynamoDB's JSON.
fn action(action: &TransactWriteItem) -> Value {
    without_nulls(json!({
        "Put": action.put().map(|it| operation!(it, "Item": item(&it.item))),
        "Update": action.update().map(|it| operation!(it, "Key": item(&it.key), "UpdateExpression": it.update_expression)),
        "Delete": action.delete().map(|it| operation!(it, "Key": item(&it.key))),
        "ConditionCheck": action.condition_check().map(|it| operation!(it, "Key": item(&it.key))),
    }))
}

fn without_nulls(mut object: Value) -> Value {
    object
        .as_object_mut()
        .into_iter()
        .for_each(|members| members.retain(|_, value| !value.is_null()));
    object
}

fn item(item: &WrittenItem) -> Map<String, Value> {
    item.iter().map(|(name, member)| (name.clone(), value(member))).collect()
}

fn value(typed: &AttributeValue) -> Value {
    match typed {
        AttributeValue::S(text) => json!({ "S": text }),
        AttributeValue::N(number) => json!({ "N": number }),
        AttributeValue::B(bytes) => json!({ "B": STANDARD.encode(bytes) }),
        AttributeValue::Ss(texts) => json!({ "SS": texts }),
        AttributeValue::Ns(numbers) => json!({ "NS": numbers }),
        AttributeValue::Bs(blobs) => {
            json!({ "BS": Vec::from_iter(blobs.iter().map(|bytes| STANDARD.encode(bytes))) })
        }
        AttributeValue::M(members) => json!({ "M": item(members) }),
        AttributeValue::L(values) => json!({ "L": Vec::from_iter(values.iter().map(value)) }),
        AttributeValue::Bool(is_true) => json!({ "BOOL": is_true }),
        AttributeValue::Null(is_null) => json!({ "NULL": is_null }),
        _ => Value::Null,
    }
}
