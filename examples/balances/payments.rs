//! Adds up payments such as `{"id":"p-1","account":"alice","amount":250}` in the table `balances`, each id once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold::sdk::dynamodb::Client;
use leasehold::sdk::dynamodb::types::AttributeValue::{N, S};
use leasehold::sdk::dynamodb::types::{KeysAndAttributes, TransactWriteItem, Update};
use leasehold::{Batch, ResultExt, Writes, lambda, with};

const BALANCES: &str = "balances";
const MARKERS: &str = "payments";

#[derive(serde::Deserialize)]
struct Payment {
    id: String,
    account: String,
    amount: i64,
}

fn parse(data: &[u8]) -> anyhow::Result<Payment> {
    let payment: Payment = serde_json::from_slice(data)?;
    // DynamoDB rejects any other key. The read of such a marker would look like an outage that never ends.
    for key in [&payment.id, &payment.account] {
        anyhow::ensure!((1..=2048).contains(&key.len()), "id and account need 1 to 2048 bytes");
    }
    Ok(payment)
}

async fn count(client: Client, batch: Batch) -> anyhow::Result<Writes> {
    // If the batch has a payment twice, the first record counts.
    let mut payments = BTreeMap::new();
    for record in &batch {
        let payment = parse(&record.data).or_invalid()?;
        payments.entry(payment.id.clone()).or_insert(payment);
    }
    let ids = payments.keys().cloned().collect();
    for id in marked(&client, ids).await.or_unavailable()? {
        payments.remove(&id);
    }

    let mut writes = Writes::new();
    let mut sums = BTreeMap::<String, i128>::new();
    for Payment { id, account, amount } in payments.into_values() {
        // The condition fails if another shard has counted the payment since the read. The reader then calls again.
        let marker = Update::builder()
            .table_name(MARKERS)
            .key("id", S(id))
            .update_expression("SET amount = :amount")
            .condition_expression("attribute_not_exists(id)")
            .expression_attribute_values(":amount", N(amount.to_string()))
            .build()?;
        writes.push(TransactWriteItem::builder().update(marker).build());
        *sums.entry(account).or_default() += i128::from(amount);
    }
    for (account, sum) in sums {
        let balance = Update::builder()
            .table_name(BALANCES)
            .key("account", S(account))
            .update_expression("ADD balance :sum")
            .expression_attribute_values(":sum", N(sum.to_string()))
            .build()?;
        writes.push(TransactWriteItem::builder().update(balance).build());
    }
    Ok(writes)
}

/// Returns those of the `ids` that have a marker.
async fn marked(client: &Client, ids: Vec<String>) -> anyhow::Result<Vec<String>> {
    let keys = ids.into_iter().map(|id| [("id".to_owned(), S(id))].into());
    let mut unread = VecDeque::from_iter(keys);
    let mut found = Vec::new();
    let mut backoff = Duration::from_millis(25);
    while !unread.is_empty() {
        // One call takes at most 100 keys.
        let keys = unread.drain(..unread.len().min(100)).collect();
        let read = KeysAndAttributes::builder().set_keys(Some(keys)).consistent_read(true);
        let reply = client.batch_get_item().request_items(MARKERS, read.build()?).send().await?;
        let markers = reply.responses.unwrap_or_default().into_values().flatten();
        found.extend(markers.filter_map(|marker| marker.get("id")?.as_s().ok().cloned()));

        // A throttled table answers for only some of the keys.
        for rest in reply.unprocessed_keys.unwrap_or_default().into_values() {
            unread.extend(rest.keys);
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(Duration::from_secs(1));
        }
    }
    Ok(found)
}

#[tokio::main]
async fn main() -> Result<(), leasehold::Error> {
    lambda::serve(|env| async move {
        let client = Client::new(env.aws_for_handlers());
        env.broker(with(client, count))
    })
    .await
}
