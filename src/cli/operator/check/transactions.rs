//! The calls that exactly-once writes to DynamoDB add to `check`.
//!
//! Each kind of action is authorized separately, so each gets a transaction of its own. None can be committed: its key
//! is invalid, and its condition on the lease row never holds.

use std::collections::HashMap;

use aws_sdk_dynamodb::error::BuildError;
use aws_sdk_dynamodb::types::{
    AttributeValue, ConditionCheck, Delete, Put, TransactWriteItem, Update,
};

use super::{Access, FIRST_SHARD, Probe};
use crate::aws::Meaning;
use crate::cli::operator::retry::retry;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::lease::{CancelReason, Change, Condition, Edit, Test, Transacted, Transaction};
use crate::subscription::transactions::{TransactionSettings, check_table};

/// `variables` are the function's.
pub(crate) async fn probes(
    contexts: &[StreamContext],
    variables: &HashMap<String, String>,
) -> Vec<Probe> {
    let Some(context) = contexts.first() else { return Vec::new() };
    let settings = TransactionSettings::of_variables(variables);
    let mut probes = Vec::new();
    for table in settings.tables.iter().flatten() {
        let resource = format!("table {table}");
        let actions = match check_table(&*context.store, table) {
            Some(invalid) => Err(format!("LEASEHOLD_TRANSACTION_TABLES: {}", invalid.allowed)),
            None => actions(table).map_err(|error| error.to_string()),
        };
        match actions {
            Ok(actions) => {
                for (action, item) in actions {
                    let access = access(context, item).await;
                    probes.push(Probe { action, resource: resource.clone(), access });
                }
            }
            Err(text) => {
                let access = Access::Failed(ToolError::new(Exit::Usage, text));
                probes.push(Probe { action: "TransactWriteItems", resource, access });
            }
        }
    }
    probes
}

/// One action of each kind, with its name in an IAM policy.
fn actions(table: &str) -> Result<[(&'static str, TransactWriteItem); 4], BuildError> {
    let name = "leasehold_check";
    let action = TransactWriteItem::builder;
    let value = || AttributeValue::S("check".to_owned());
    let put = Put::builder().table_name(table).item(name, value());
    let update = Update::builder().table_name(table).key(name, value());
    let update = update.update_expression("REMOVE leasehold_unused");
    let delete = Delete::builder().table_name(table).key(name, value());
    let check = ConditionCheck::builder().table_name(table).key(name, value());
    let check = check.condition_expression("attribute_exists(leasehold_unused)");
    Ok([
        ("dynamodb:PutItem", action().put(put.build()?).build()),
        ("dynamodb:UpdateItem", action().update(update.build()?).build()),
        ("dynamodb:DeleteItem", action().delete(delete.build()?).build()),
        ("dynamodb:ConditionCheckItem", action().condition_check(check.build()?).build()),
    ])
}

async fn access(context: &StreamContext, action: TransactWriteItem) -> Access {
    let never =
        Condition::All(vec![Test::Absent("lease_counter"), Test::Above("lease_counter", 0)]);
    let change = Change { claim: Edit::Remove, ..Change::default() };
    let key = context.shard_key(FIRST_SHARD);
    let transaction = Transaction::new(key, never, change, vec![action].into());
    let cancellation = match retry(|| context.store.transact(&transaction)).await {
        Ok(Transacted::Cancelled(cancellation)) => cancellation,
        // Conditions are evaluated only for a request that is authorized.
        Ok(Transacted::Refused | Transacted::Committed) => return Access::Allowed,
        Err(error) => return Access::Failed(error),
    };
    let exit = match (cancellation.reason(), cancellation.meaning) {
        (CancelReason::Invalid, _) => return Access::Likely,
        (CancelReason::Conflict, _) => return Access::Allowed,
        (_, Some(Meaning::Denied | Meaning::Key | Meaning::Credentials)) => Exit::Denied,
        (_, Some(Meaning::Missing)) => Exit::NotFound,
        _ => Exit::Failed,
    };
    let is_transient =
        matches!(cancellation.reason(), CancelReason::Throttled | CancelReason::Unanswered);
    Access::Failed(ToolError { is_transient, ..ToolError::new(exit, cancellation.to_string()) })
}
