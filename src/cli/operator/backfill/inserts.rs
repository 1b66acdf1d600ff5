//! Presents an item as the change that inserted it. Pure.

use std::time::Duration;

use serde_json::Value;

use super::spool::Item;
use crate::cli::operator::{Exit, ToolError};
use crate::record::{Record, change};
use crate::time::Timestamp;
use crate::util::arn::Arn;

/// What the inserts of one backfill have in common.
pub(super) struct Inserts {
    /// The backfill's id, of 16 digits.
    id: String,
    /// As JSON.
    region: String,
    view_type: String,
    second: i64,
}

impl Inserts {
    pub(super) fn new(id: &str, stream_arn: &str, view_type: &str, position: Timestamp) -> Self {
        Self {
            id: id.to_owned(),
            region: Value::from(Arn::parse(stream_arn).map_or("", Arn::region)).to_string(),
            view_type: Value::from(view_type).to_string(),
            // Before the position, so that every change that follows is newer than its item's insert.
            second: (position - Duration::from_secs(1)).as_millis().div_euclid(1_000),
        }
    }

    /// The insert of the item with this `ordinal`, which counts from 1 and is its sequence number.
    pub(super) fn record(&self, ordinal: u64, item: &Item) -> Result<Record, ToolError> {
        let Self { id, region, view_type, second } = self;
        let Item { keys, image } = item;
        let size = keys.len() + image.len();
        let details = format!(
            r#""ApproximateCreationDateTime":{second},"Keys":{keys},"NewImage":{image},"SequenceNumber":"{ordinal:021}","SizeBytes":{size},"StreamViewType":{view_type}"#
        );
        let json = format!(
            r#"{{"awsRegion":{region},"dynamodb":{{{details}}},"eventID":"{id}{ordinal:016x}","eventName":"INSERT","eventSource":"aws:dynamodb","eventVersion":"1.1"}}"#
        );
        change::parse(json.into_bytes()).map_err(|error| {
            ToolError::new(Exit::Failed, format!("the item {keys} cannot be delivered: {error}"))
        })
    }
}
