//! The DynamoDB calls that only the tool makes, which are not part of a lease store.

use std::collections::HashMap;

use async_trait::async_trait;
use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::AttributeValue;

use super::context::{Consistency, RowScan, ScannedRows};
use super::survey::Recreation;
use super::{Exit, ToolError, in_region};
use crate::lease::{Checkpoint, LeaseKey, row_of_item};
use crate::time::Timestamp;
use crate::util::arn::Arn;

/// An item of any table.
pub(crate) type TableItem = HashMap<String, AttributeValue>;

/// A table, through a client that retries by itself.
pub(crate) struct RawTable {
    pub(crate) client: Client,
    pub(crate) name: String,
}

impl RawTable {
    /// A table that is given by its name or its ARN. The SDK would use its own region even where the ARN names another.
    pub(crate) fn in_its_region(aws: &SdkConfig, name: &str) -> Self {
        let region = Arn::parse(name).map(Arn::region);
        let aws = in_region(aws, region.filter(|region| !region.is_empty()));
        Self { client: Client::new(&aws), name: name.to_owned() }
    }

    /// All items, read consistently.
    pub(crate) async fn scan(&self) -> Result<Vec<TableItem>, ToolError> {
        let request = self.client.scan().table_name(&self.name).consistent_read(true);
        let items = request.into_paginator().items().send().try_collect().await;
        items.map_err(|error| {
            ToolError::of_call("dynamodb:Scan", format!("table {}", self.name), &error)
        })
    }

    /// Deletes a row, unless its lease is live at `now`.
    pub(super) async fn delete_free(&self, key: &str, now: Timestamp) -> Result<(), ToolError> {
        let request = self
            .client
            .delete_item()
            .table_name(&self.name)
            .key("lease_key", AttributeValue::S(key.to_owned()))
            .condition_expression("attribute_not_exists(lease_owner) OR lease_expiry < :now")
            .expression_attribute_values(":now", millis(now));
        request.send().await.map(drop).map_err(|error| match error.as_service_error() {
            Some(error) if error.is_conditional_check_failed_exception() => {
                ToolError::new(Exit::Refused, format!("a run still holds the lease {key}"))
            }
            _ => ToolError::of_call("dynamodb:DeleteItem", format!("table {}", self.name), &error),
        })
    }

    /// Makes a stream's own row name the new stream instead of the deleted one. It counts as opened at its
    /// creation, so that `latest` skips none of its records.
    pub(super) async fn replace_stream(
        &self,
        key: &LeaseKey,
        recreation: &Recreation,
        arn: &str,
    ) -> Result<(), ToolError> {
        let (identity, old) = match &recreation.old_arn {
            Some(old) => ("stream_arn = :old OR stream_arn = :arn", AttributeValue::S(old.clone())),
            None => {
                ("stream_created_at = :old OR stream_created_at = :new", millis(recreation.old))
            }
        };
        let request = self
            .client
            .update_item()
            .table_name(&self.name)
            .key("lease_key", AttributeValue::S(key.to_string()))
            // The second half is for a retry after a lost reply.
            .condition_expression(identity)
            .update_expression("SET stream_created_at = :new, opened_at = :new, stream_arn = :arn REMOVE #retention")
            .expression_attribute_names("#retention", "retention")
            .expression_attribute_values(":arn", AttributeValue::S(arn.to_owned()))
            .expression_attribute_values(":old", old)
            .expression_attribute_values(":new", millis(recreation.new));
        request.send().await.map(drop).map_err(|error| {
            ToolError::of_call("dynamodb:UpdateItem", format!("table {}", self.name), &error)
        })
    }

    /// Deletes a row if it is still finished, and returns whether it is gone.
    pub(crate) async fn delete_finished(&self, key: &LeaseKey) -> Result<bool, ToolError> {
        let request = self
            .client
            .delete_item()
            .table_name(&self.name)
            .key("lease_key", AttributeValue::S(key.to_string()))
            // The first half is for a retry after a lost reply.
            .condition_expression("attribute_not_exists(lease_key) OR #checkpoint = :end")
            .expression_attribute_names("#checkpoint", "checkpoint")
            .expression_attribute_values(
                ":end",
                AttributeValue::S(Checkpoint::ShardEnd.to_string()),
            );
        let Err(error) = request.send().await else { return Ok(true) };
        if error
            .as_service_error()
            .is_some_and(|error| error.is_conditional_check_failed_exception())
        {
            return Ok(false);
        }
        Err(ToolError::of_call("dynamodb:DeleteItem", format!("table {}", self.name), &error))
    }
}

#[async_trait]
impl RowScan for RawTable {
    async fn rows_with(
        &self,
        prefix: &str,
        consistency: Consistency,
    ) -> Result<ScannedRows, ToolError> {
        let is_strong = consistency == Consistency::Strong;
        let mut request = self.client.scan().table_name(&self.name).consistent_read(is_strong);
        // DynamoDB allows no empty value for a key.
        if !prefix.is_empty() {
            request = request
                .filter_expression("begins_with(lease_key, :prefix)")
                .expression_attribute_values(":prefix", AttributeValue::S(prefix.to_owned()));
        }
        let failed =
            |error| ToolError::of_call("dynamodb:Scan", format!("table {}", self.name), &error);
        let mut pages = request.into_paginator().send();
        let mut found = ScannedRows::new();
        while let Some(page) = pages.try_next().await.map_err(failed)? {
            for item in page.items() {
                let key = item.get("lease_key").and_then(|key| key.as_s().ok());
                found.extend(key.map(|key| (key.clone(), row_of_item(item))));
            }
        }
        Ok(found)
    }
}

fn millis(time: Timestamp) -> AttributeValue {
    AttributeValue::N(time.as_millis().to_string())
}
