//! `TransactWriteItems`: the request, and the meaning of its errors.

use std::collections::BTreeSet;

use aws_sdk_dynamodb::error::{BuildError, SdkError};
use aws_sdk_dynamodb::operation::transact_write_items::TransactWriteItemsError;
use aws_sdk_dynamodb::types::{CancellationReason, ThrottlingReason, TransactWriteItem, Update};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use bytes::Bytes;

use super::actions::table_of;
use super::codec::{self, KEY};
use super::expression::Expression;
use super::fault::Call;
use super::pack::request_body;
use super::{DynamoLeaseStore, SIGNING_A_WRITE};
use crate::aws::{KEY_ERROR_PREFIX, Meaning, SdkFailure, remedy_for_denial};
use crate::lease::{
    Annotation, CancelReason, Cancellation, LeaseKey, StoreError, StoreErrorKind, Transacted,
    Transaction, Writes,
};

/// Parts of the messages, in lower case, with which DynamoDB rejects writes that a smaller batch may avoid.
const TOO_LARGE: [&str; 4] = [REPEATED_ITEM, "4 mb", "4mb", "item size"];

const REPEATED_ITEM: &str = "multiple operations on one item";

/// The codes that leave the outcome of an earlier request with the same token open.
const UNSETTLED: [&str; 2] =
    ["TransactionInProgressException", "IdempotentParameterMismatchException"];

impl DynamoLeaseStore {
    pub(super) async fn send_transaction(
        &self,
        transaction: &Transaction,
    ) -> Result<Transacted, StoreError> {
        let call = || self.call("TransactWriteItems", Some(&transaction.key));
        let own = self.own_actions(transaction).map_err(|error| call().unbuilt(&error))?;
        let Transaction { writes, token, .. } = transaction;
        // The lease row comes last, so that DynamoDB numbers the handler's actions as the handler does.
        let packed = writes.packed().map(|packed| Bytes::from(request_body(packed, &own, token)));
        let send = || {
            // This client has the longer timeout, which a transaction of megabytes needs.
            let request = self.clients.first.transact_write_items().client_request_token(token);
            let request = match packed.clone() {
                // The SDK gets no action, so that nothing is committed unless the body is replaced.
                Some(body) => request.customize().mutate_request(move |request| {
                    request.headers_mut().insert("content-length", body.len().to_string());
                    *request.body_mut() = body.clone().into();
                }),
                None => {
                    let actions = writes.actions().iter().chain(&own).cloned().collect();
                    request.set_transact_items(Some(actions)).customize()
                }
            };
            request.send()
        };
        match self.keys.signed_within(SIGNING_A_WRITE, send).await {
            Ok(_) => Ok(Transacted::Committed),
            Err(error) => rejected(&call(), &transaction.writes, &error),
        }
    }

    /// The writes to the receipt, if there is one, and to the lease row.
    fn own_actions(&self, transaction: &Transaction) -> Result<Vec<TransactWriteItem>, BuildError> {
        let Transaction { key, condition, change, annotations, receipt, .. } = transaction;
        let receipt = receipt
            .iter()
            .map(|it| self.row_action(&it.key, Expression::default(), &it.annotations));
        receipt
            .chain([self.row_action(key, Expression::write(condition, change), annotations)])
            .collect()
    }

    fn row_action(
        &self,
        key: &LeaseKey,
        mut expression: Expression,
        annotations: &[Annotation],
    ) -> Result<TransactWriteItem, BuildError> {
        annotations.iter().for_each(|(name, edit)| expression.edit(name, edit));
        let condition = expression.condition();
        let update = expression.update();
        let (names, values) = expression.into_placeholders();
        let update = Update::builder()
            .table_name(&self.table)
            .key(KEY, codec::string(key.as_str()))
            .set_expression_attribute_names(names)
            .set_expression_attribute_values(values)
            .set_condition_expression(condition)
            .set_update_expression(update)
            .build()?;
        Ok(TransactWriteItem::builder().update(update).build())
    }
}

fn rejected(
    call: &Call<'_>,
    writes: &Writes,
    error: &SdkError<TransactWriteItemsError, HttpResponse>,
) -> Result<Transacted, StoreError> {
    if let Some(TransactWriteItemsError::TransactionCanceledException(cancelled)) =
        error.as_service_error()
    {
        let message = cancelled.message().unwrap_or_default();
        if cancelled.cancellation_reasons().is_empty() && invalid(message) == CancelReason::TooLarge
        {
            let tables = tables_of(writes);
            let text = format!("DynamoDB rejected the writes to {tables} ({message})");
            return Ok(Transacted::Cancelled(cancellation(CancelReason::TooLarge, text)));
        }
        return Ok(by_reasons(call, writes, cancelled.cancellation_reasons()));
    }
    let failure = SdkFailure::of(error);
    let is_unsettled = failure.code.as_deref().is_some_and(|code| UNSETTLED.contains(&code));
    let is_too_long = error.raw_response().is_some_and(|reply| reply.status().as_u16() == 413);
    let tables = || tables_of(writes);
    let (reason, what) = match failure.meaning {
        meaning if is_unsettled || meaning == Meaning::Unavailable => {
            let text = format!("the outcome of {call} is unknown: {failure}");
            return Err(StoreError::new(StoreErrorKind::Unavailable, text));
        }
        _ if is_too_long => {
            (CancelReason::TooLarge, format!("does not fit in one request to {}", tables()))
        }
        Meaning::Throttled => {
            let throttled = throttled_resources(error)
                .unwrap_or_else(|| table_or_indexes(&tables(), &failure.message));
            (CancelReason::Throttled, format!("was throttled: raise the capacity of {throttled}"))
        }
        // The call's own description names the lease table, which is not at fault.
        Meaning::Invalid | Meaning::OtherKey => {
            let text = format!("DynamoDB rejected the writes to {} ({failure})", tables());
            let mut cancellation = cancellation(invalid(&failure.message), text);
            cancellation.meaning = Some(failure.meaning);
            return Ok(Transacted::Cancelled(cancellation));
        }
        Meaning::Denied => {
            let actions = "dynamodb:PutItem, UpdateItem, DeleteItem and ConditionCheckItem";
            let grant =
                format!("give the role {actions} on {}, which are checked per action", tables());
            (CancelReason::Unusable, format!("is not allowed: {}", failure.remedy(grant)))
        }
        Meaning::Missing => {
            let remedy = format!("create {}, or correct LEASEHOLD_TRANSACTION_TABLES", tables());
            (CancelReason::Unusable, format!("names a missing table: {remedy}"))
        }
        Meaning::Key => return Ok(unusable_key(writes, &failure.to_string())),
        _ => (CancelReason::Unusable, "was refused".to_owned()),
    };
    let mut cancellation = cancellation(reason, format!("{call} {what} ({failure})"));
    cancellation.meaning = Some(failure.meaning);
    Ok(Transacted::Cancelled(cancellation))
}

/// `cause` names the key. It comes early, because a row drops the later part of a long message.
fn unusable_key(writes: &Writes, cause: &str) -> Transacted {
    let tables = tables_of(writes);
    let grant = format!(
        "check that it is enabled, and give the role kms:Decrypt on the keys of {tables} (KmsKeyArn grants that to a \
         stack's role)"
    );
    let remedy = remedy_for_denial(cause, grant);
    let text = format!("a transaction cannot use a table's key ({cause}): {remedy}");
    let mut cancellation = cancellation(CancelReason::Unusable, text);
    cancellation.meaning = Some(Meaning::Key);
    Transacted::Cancelled(cancellation)
}

/// The tables of a handler's writes, for a message.
fn tables_of(writes: &Writes) -> String {
    let tables: BTreeSet<_> = writes.tables().flatten().collect();
    if tables.is_empty() { "the lease table".to_owned() } else { Vec::from_iter(tables).join(", ") }
}

/// The tables and indexes that an error names as throttled, if it names any.
fn throttled_resources(error: &SdkError<TransactWriteItemsError, HttpResponse>) -> Option<String> {
    use TransactWriteItemsError as Error;
    let reasons = match error.as_service_error()? {
        Error::ProvisionedThroughputExceededException(error) => error.throttling_reasons(),
        Error::RequestLimitExceeded(error) => error.throttling_reasons(),
        Error::ThrottlingException(error) => error.throttling_reasons(),
        _ => return None,
    };
    let describe = |reason: &ThrottlingReason| {
        let (_, path) = reason.resource()?.split_once(":table/")?;
        Some(match path.split_once("/index/") {
            Some((table, index)) => format!("the index {index} of {table}"),
            None => path.to_owned(),
        })
    };
    let resources: BTreeSet<_> = reasons.iter().filter_map(describe).collect();
    if resources.is_empty() { None } else { Some(Vec::from_iter(resources).join(", ")) }
}

/// What a throttle's `message` is about. It says that an index is throttled, but not which.
fn table_or_indexes(table: &str, message: &str) -> String {
    if message.contains("secondary index") {
        format!("the global secondary indexes of {table}")
    } else {
        table.to_owned()
    }
}

fn cancellation(reason: CancelReason, text: String) -> Cancellation {
    let repeats_item = text.to_ascii_lowercase().contains(REPEATED_ITEM);
    let mut cancellation = Cancellation::new(reason, text);
    cancellation.repeats_item = repeats_item;
    cancellation
}

fn invalid(message: &str) -> CancelReason {
    let message = message.to_ascii_lowercase();
    let is_too_large = TOO_LARGE.iter().any(|words| message.contains(words));
    if is_too_large { CancelReason::TooLarge } else { CancelReason::Invalid }
}

/// Interprets a cancellation, which has one reason per action. A failed lease condition comes first, because a stale
/// owner's conditions may fail only because its successor has applied the same writes. A lasting reason comes before a
/// transient one.
fn by_reasons(call: &Call<'_>, writes: &Writes, reasons: &[CancellationReason]) -> Transacted {
    let own = writes.len();
    let has_failed = |found: &CancellationReason| found.code() == Some("ConditionalCheckFailed");
    if reasons.iter().skip(own).any(has_failed) {
        return Transacted::Refused;
    }
    // No write can succeed until the key is back, whatever else is wrong with it.
    let mut messages = reasons.iter().filter_map(CancellationReason::message);
    if let Some(message) = messages.find(|message| message.starts_with(KEY_ERROR_PREFIX)) {
        return unusable_key(writes, message);
    }
    let cancellations = reasons.iter().enumerate().filter_map(|(index, found)| {
        let code = found.code()?;
        let message = found.message().unwrap_or_default();
        let reason = match code {
            "None" => return None,
            "TransactionConflict" => CancelReason::Conflict,
            "ThrottlingError" | "ProvisionedThroughputExceeded" | "RequestLimitExceeded" => {
                CancelReason::Throttled
            }
            _ if index >= own => CancelReason::Unusable,
            "ConditionalCheckFailed" => CancelReason::ConditionFailed,
            "ValidationError" | "ItemCollectionSizeLimitExceeded" => invalid(message),
            _ if invalid(message) == CancelReason::TooLarge => CancelReason::TooLarge,
            // An unknown reason does not show that a record is at fault, so it must not use the record's attempts.
            _ => CancelReason::Unusable,
        };
        let table = writes.outlines().get(index).and_then(table_of);
        let action = match table {
            Some(table) => format!("the handler's action {index} on table {table}"),
            None => "the write to the lease table".to_owned(),
        };
        Some(cancellation(reason, match reason {
            // Rows keep only the start of a message.
            CancelReason::ConditionFailed => format!(
                "the condition of {action} failed (see \"When a condition fails\" in docs/exactly-once.md), which \
                 cancelled {call} ({code})"
            ),
            CancelReason::Conflict if index < own => format!(
                "other writers hold the item of {action}. Write it less often with a batching window, or split it \
                 into a row per shard (see \"Items that shards share\" in docs/exactly-once.md). Those writers \
                 cancelled {call} ({code})"
            ),
            CancelReason::Throttled => format!(
                "{action} was throttled: raise the capacity of {}. That cancelled {call} ({code}: {message})",
                table_or_indexes(table.unwrap_or(call.table), message)
            ),
            CancelReason::Invalid | CancelReason::TooLarge => {
                format!("DynamoDB rejected {action} ({code}: {message})")
            }
            // The message may quote an item, and a table's errors are never redacted.
            CancelReason::Unusable if index < own => {
                format!("{call} was cancelled by {action} ({code}), for a reason that leasehold does not know")
            }
            _ => format!("{call} was cancelled by {action} ({code}: {message})"),
        }))
    });
    let worst = cancellations.min_by_key(|cancellation| {
        (cancellation.is_transient(), cancellation.reason() == CancelReason::Conflict)
    });
    Transacted::Cancelled(worst.unwrap_or_else(|| {
        Cancellation::new(CancelReason::Conflict, format!("{call} was cancelled without a reason"))
    }))
}
