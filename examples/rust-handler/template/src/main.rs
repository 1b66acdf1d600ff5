//! Adds up orders such as `{"product":"tea","quantity":2}` in the table `counts`, exactly once.

use std::collections::BTreeMap;

use leasehold::sdk::dynamodb::types::{AttributeValue, TransactWriteItem, Update};
use leasehold::{Batch, ResultExt, Writes, lambda, with};

#[derive(serde::Deserialize)]
struct Order {
    product: String,
    quantity: u32,
}

async fn count(table: &str, batch: Batch) -> anyhow::Result<Writes> {
    let mut sums = BTreeMap::<String, u64>::new();
    for record in &batch {
        let order: Order = serde_json::from_slice(&record.data).or_invalid()?;
        *sums.entry(order.product).or_default() += u64::from(order.quantity);
    }
    let mut writes = Writes::new();
    for (product, sum) in sums {
        let update = Update::builder()
            .table_name(table)
            .key("id", AttributeValue::S(product))
            .update_expression("ADD sold :sum")
            .expression_attribute_values(":sum", AttributeValue::N(sum.to_string()))
            .build()?;
        writes.push(TransactWriteItem::builder().update(update).build());
    }
    Ok(writes)
}

#[tokio::main]
async fn main() -> Result<(), leasehold::Error> {
    lambda::run(with("counts", count)).await
}

#[cfg(test)]
mod tests;
