//! Conversion between a store's values and DynamoDB's.

use std::collections::HashMap;

use aws_sdk_dynamodb::types::AttributeValue;

use crate::lease::{Attributes, Value};

/// The key attribute, a string.
pub(super) const KEY: &str = "lease_key";

/// An item: its attributes by name.
pub(super) type Item = HashMap<String, AttributeValue>;

/// An item as a row, without its key.
pub(crate) fn row(item: &Item) -> Attributes {
    let mut row = attributes(item);
    row.remove(KEY);
    row
}

fn attributes(item: &Item) -> Attributes {
    item.iter().map(|(name, found)| (name.clone(), read(found))).collect()
}

fn read(found: &AttributeValue) -> Value {
    match found {
        AttributeValue::S(text) => Value::Text(text.clone()),
        AttributeValue::N(text) => {
            text.parse().map_or_else(|_| Value::Other(text.clone()), Value::Number)
        }
        AttributeValue::Ss(texts) => Value::Set(texts.iter().cloned().collect()),
        AttributeValue::M(members) => Value::Map(attributes(members)),
        AttributeValue::Bool(word) => Value::Other(word.to_string()),
        other => Value::Other(format!("{other:?}")),
    }
}

pub(super) fn string(text: &str) -> AttributeValue {
    AttributeValue::S(text.to_owned())
}

/// Encodes a value for DynamoDB.
pub(super) fn write(value: &Value) -> AttributeValue {
    match value {
        // Values of other types are only ever read.
        Value::Text(text) | Value::Other(text) => string(text),
        Value::Number(number) => AttributeValue::N(number.to_string()),
        Value::Set(texts) => AttributeValue::Ss(texts.iter().cloned().collect()),
        Value::Map(members) => AttributeValue::M(
            members.iter().map(|(name, value)| (name.clone(), write(value))).collect(),
        ),
    }
}
