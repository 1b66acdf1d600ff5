//! What `check` learns by describing the tables of a transaction.

use std::collections::HashMap;

use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::MultiRegionConsistency;

use super::{Access, Probe};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::subscription::transactions::{TransactionSettings, check_table};

const DESCRIBE: &str = "dynamodb:DescribeTable";

/// The results of describing the tables.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) probes: Vec<Probe>,
    /// Each of the handler's tables that could not be described, and why. Runs work without that call.
    pub(crate) undescribed: Vec<(String, ToolError)>,
}

/// `variables` are the function's.
pub(crate) async fn describe(
    aws: &SdkConfig,
    contexts: &[StreamContext],
    variables: &HashMap<String, String>,
) -> Findings {
    let mut findings = Findings::default();
    let tables = TransactionSettings::of_variables(variables).tables;
    let (Some(context), Some(tables)) = (contexts.first(), tables) else { return findings };
    let client = Client::new(aws);

    // The trial transactions report a name that is invalid.
    for table in tables.iter().filter(|table| check_table(&*context.store, table).is_none()) {
        match is_strongly_consistent(&client, table).await {
            Ok(true) => findings.probes.push(takes_no_transactions(table)),
            Ok(false) => {
                let resource = format!("table {table}");
                findings.probes.push(Probe { action: DESCRIBE, resource, access: Access::Allowed });
            }
            Err(error) => findings.undescribed.push((table.clone(), error)),
        }
    }

    // The function's role may not describe the lease table, so a failure is no finding.
    if let Some(table) = context.store.transaction_table()
        && is_strongly_consistent(&client, table).await == Ok(true)
    {
        findings.probes.push(takes_no_transactions(table));
    }
    findings
}

async fn is_strongly_consistent(client: &Client, table: &str) -> Result<bool, ToolError> {
    let reply = client.describe_table().table_name(table).send().await;
    let reply =
        reply.map_err(|error| ToolError::of_call(DESCRIBE, format!("table {table}"), &error))?;
    let consistency = reply.table.and_then(|table| table.multi_region_consistency);
    Ok(consistency == Some(MultiRegionConsistency::Strong))
}

/// The trial transactions cannot show this, because they are invalid on purpose.
fn takes_no_transactions(table: &str) -> Probe {
    let text = format!(
        "the table {table} is a strongly consistent global table, which takes no transactions: use a table in one \
         region, or an eventually consistent global table"
    );
    let access = Access::Failed(ToolError::new(Exit::Usage, text));
    Probe { action: "TransactWriteItems", resource: format!("table {table}"), access }
}
