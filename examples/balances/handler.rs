//! Adds up account balances from records such as `{"account": "alice", "amount": 250}`.

use std::collections::BTreeMap;

use leasehold::sdk::dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use leasehold::{Batch, Writes};
use serde::Deserialize;

/// Its key is the string `account`.
pub const TABLE: &str = "balances";

#[derive(Deserialize)]
struct Payment {
    account: String,
    /// In cents.
    amount: i64,
}

/// Returns the writes and does not send them. If transactions are off, leasehold fails the batch.
pub async fn handle(table: &str, batch: Batch) -> anyhow::Result<Writes> {
    // A transaction may name an item only once.
    let mut sums = BTreeMap::<String, i128>::new();
    for record in &batch {
        let Payment { account, amount } = serde_json::from_slice(&record.data)?;
        *sums.entry(account).or_default() += i128::from(amount);
    }
    let mut writes = Writes::new();
    for (account, sum) in sums {
        let update = Update::builder()
            .table_name(table)
            .key("account", AttributeValue::S(account))
            .update_expression("ADD balance :sum")
            .expression_attribute_values(":sum", AttributeValue::N(sum.to_string()))
            .build()?;
        writes.push(TransactWriteItem::builder().update(update).build());
    }
    Ok(writes)
}
