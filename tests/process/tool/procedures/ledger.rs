//! A site's totals and copy in a table, for a reader with transactions.

use serde_json::{Value, json};

use super::site::{Data, Site};
use crate::processes::{number, text};

const LEDGER: &str = "ledger";

/// Turns transactions on, after which the site's handler returns its writes.
pub(super) async fn turn_on(site: &mut Site) {
    site.world.dynamo.create_table(LEDGER, "id", None).await;
    site.set("LEASEHOLD_TRANSACTION_TABLES", LEDGER);
}

/// One write for each key of these changes.
pub(super) fn writes_for(changes: &[Value]) -> Vec<Value> {
    let mut batch = Data::default();
    changes.iter().for_each(|change| batch.apply(change));
    let update = |(key, changes): (&String, &u32)| {
        let latest = match batch.copy.get(key) {
            Some(value) => json!({ "N": value.to_string() }),
            None => json!({ "NULL": true }),
        };
        json!({ "Update": {
            "TableName": LEDGER,
            "Key": { "id": { "S": key } },
            "UpdateExpression": "SET latest = :latest ADD changes :changes",
            "ExpressionAttributeValues": { ":latest": latest, ":changes": { "N": changes.to_string() } },
        }})
    };
    batch.totals.iter().map(update).collect()
}

/// What the reader and the redrives have committed.
pub(super) async fn committed(site: &Site) -> Data {
    let mut data = Data::default();
    for item in site.world.dynamo.items(LEDGER).await {
        let key = text(&item, "id").unwrap().to_owned();
        if let Some(value) = number(&item, "latest") {
            data.copy.insert(key.clone(), value.try_into().unwrap());
        }
        data.totals.insert(key, number(&item, "changes").unwrap().try_into().unwrap());
    }
    data
}
