//! Writes actions and items in DynamoDB's JSON. Members are sorted by name, so equal actions have equal texts.
#![allow(
    clippy::expect_used,
    reason = "serde fails only on a key that is no string, or if the writer does"
)]

use std::collections::{BTreeMap, HashMap};

use aws_sdk_dynamodb::primitives::Blob;
use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::lease::dynamo::codec::Item;

const INFALLIBLE: &str = "an action is valid JSON";

/// Appends an action to `text`.
pub(in crate::lease) fn write_action(text: &mut Vec<u8>, action: &TransactWriteItem) {
    serde_json::to_writer(text, &Json(action)).expect(INFALLIBLE);
}

pub(crate) fn action(action: &TransactWriteItem) -> serde_json::Value {
    serde_json::to_value(Json(action)).expect(INFALLIBLE)
}

pub(crate) fn item(item: &Item) -> serde_json::Map<String, serde_json::Value> {
    let value = |member| serde_json::to_value(Json(member)).expect(INFALLIBLE);
    item.iter().map(|(name, member): (_, &AttributeValue)| (name.clone(), value(member))).collect()
}

/// Makes one of the SDK's types serializable.
struct Json<'a, T: ?Sized>(&'a T);

/// The members of all four operations.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Operation<'a> {
    table_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Json<'a, Item>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Json<'a, Item>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    update_expression: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    condition_expression: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expression_attribute_names: Option<BTreeMap<&'a String, &'a String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expression_attribute_values: Option<Json<'a, Item>>,
}

/// An operation with these members and those that all four have. The SDK's types share no trait.
macro_rules! operation {
    ($it:ident, $($name:ident: $value:expr),+) => {
        Operation {
            table_name: &$it.table_name,
            $($name: Some($value),)+
            // A `ConditionCheck` always has one.
            condition_expression: Option::<&str>::from($it.condition_expression()),
            expression_attribute_names: $it.expression_attribute_names().map(sorted),
            expression_attribute_values: $it.expression_attribute_values().map(Json),
            ..Operation::default()
        }
    };
}

fn sorted(names: &HashMap<String, String>) -> BTreeMap<&String, &String> {
    names.iter().collect()
}

impl Serialize for Json<'_, TransactWriteItem> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let action = self.0;
        let operations = [
            ("Put", action.put().map(|it| operation!(it, item: Json(&it.item)))),
            ("Update", action.update().map(|it| operation!(it, key: Json(&it.key), update_expression: it.update_expression()))),
            ("Delete", action.delete().map(|it| operation!(it, key: Json(&it.key)))),
            ("ConditionCheck", action.condition_check().map(|it| operation!(it, key: Json(&it.key)))),
        ];
        serializer.collect_map(operations.into_iter().filter_map(|(name, it)| Some((name, it?))))
    }
}

impl Serialize for Json<'_, Item> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = Vec::from_iter(self.0.iter().map(|(name, value)| (name, Json(value))));
        members.sort_unstable_by_key(|(name, _)| *name);
        serializer.collect_map(members)
    }
}

impl Serialize for Json<'_, AttributeValue> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut typed = serializer.serialize_map(None)?;
        match self.0 {
            AttributeValue::S(text) => typed.serialize_entry("S", text),
            AttributeValue::N(number) => typed.serialize_entry("N", number),
            AttributeValue::B(bytes) => typed.serialize_entry("B", &Json(bytes)),
            AttributeValue::Ss(texts) => typed.serialize_entry("SS", texts),
            AttributeValue::Ns(numbers) => typed.serialize_entry("NS", numbers),
            AttributeValue::Bs(blobs) => typed.serialize_entry("BS", &Json(&blobs[..])),
            AttributeValue::M(members) => typed.serialize_entry("M", &Json(members)),
            AttributeValue::L(values) => typed.serialize_entry("L", &Json(&values[..])),
            AttributeValue::Bool(is_true) => typed.serialize_entry("BOOL", is_true),
            AttributeValue::Null(is_null) => typed.serialize_entry("NULL", is_null),
            // A type that this SDK does not know. DynamoDB rejects a value without one.
            _ => Ok(()),
        }?;
        typed.end()
    }
}

impl Serialize for Json<'_, Blob> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0))
    }
}

impl Serialize for Json<'_, [Blob]> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(Json))
    }
}

impl Serialize for Json<'_, [AttributeValue]> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(Json))
    }
}
