//! A handler with transactions, and its bad releases.

use leasehold_testkit::target::Reply;
use serde_json::{Value, json};

/// The handler's table before and after a restore.
pub(super) const OLD: &str = "counts";
pub(super) const RESTORED: &str = "restored-counts";

#[derive(Clone, Copy)]
pub(super) enum Code {
    Correct,
    Miscounts,
    Throws,
}

/// Counts each record in an item of its own.
pub(super) struct Handler {
    pub(super) code: Code,
    pub(super) table: &'static str,
}

impl Handler {
    pub(super) fn call(&self, event: &Value) -> Reply {
        let amount = match self.code {
            Code::Correct => "1",
            Code::Miscounts => "100",
            Code::Throws => return Reply::function_error("KeyError", "a bug"),
        };
        let update = |record: &Value| {
            json!({ "Update": {
                "TableName": self.table,
                "Key": { "id": { "S": record["eventID"] } },
                "UpdateExpression": "ADD n :n",
                "ExpressionAttributeValues": { ":n": { "N": amount } },
            }})
        };
        let updates = Vec::from_iter(event["Records"].as_array().unwrap().iter().map(update));
        Reply::ok(json!({ "TransactItems": updates }))
    }
}
