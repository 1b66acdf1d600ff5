//! Keeps the total of each customer's orders, from the changes of the table `orders`.

use std::collections::BTreeMap;

use leasehold::dynamodb::ItemChange;
use leasehold::sdk::dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use leasehold::{Batch, Writes};
use serde::Deserialize;

/// Its key is the string `customer`.
pub const TABLE: &str = "totals";

#[derive(Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

/// Subtracts each old image, and adds each new one. That covers an order that moves to another customer, too.
pub async fn handle(table: &str, batch: Batch) -> anyhow::Result<Writes> {
    let mut sums = BTreeMap::<String, i128>::new();
    for record in &batch {
        let change = ItemChange::of(record)?;
        for (order, sign) in [(change.old_image()?, -1), (change.new_image()?, 1)] {
            if let Some(Order { customer, cents }) = order {
                *sums.entry(customer).or_default() += sign * i128::from(cents);
            }
        }
    }
    let mut writes = Writes::new();
    for (customer, sum) in sums {
        let update = Update::builder()
            .table_name(table)
            .key("customer", AttributeValue::S(customer))
            .update_expression("ADD cents :sum")
            .expression_attribute_values(":sum", AttributeValue::N(sum.to_string()))
            .build()?;
        writes.push(TransactWriteItem::builder().update(update).build());
    }
    Ok(writes)
}
