//! Writes actions and items in DynamoDB's JSON. The SDK's types have no serializer.

use std::collections::HashMap;

use aws_sdk_dynamodb::types::{AttributeValue, TransactWriteItem};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// An operation with these members and those that all four have. The SDK's types share no trait.
macro_rules! operation {
    ($it:ident, $($name:literal: $value:expr),+) => {
        without_nulls(json!({
            "TableName": $it.table_name,
            $($name: $value,)+
            "ConditionExpression": $it.condition_expression,
            "ExpressionAttributeNames": $it.expression_attribute_names,
            "ExpressionAttributeValues": $it.expression_attribute_values.as_ref().map(item),
        }))
    };
}

/// An action in DynamoDB's JSON.
pub(crate) fn action(action: &TransactWriteItem) -> Value {
    without_nulls(json!({
        "Put": action.put().map(|it| operation!(it, "Item": item(&it.item))),
        "Update": action.update().map(|it| operation!(it, "Key": item(&it.key), "UpdateExpression": it.update_expression)),
        "Delete": action.delete().map(|it| operation!(it, "Key": item(&it.key))),
        "ConditionCheck": action.condition_check().map(|it| operation!(it, "Key": item(&it.key))),
    }))
}

fn without_nulls(mut object: Value) -> Value {
    object
        .as_object_mut()
        .into_iter()
        .for_each(|members| members.retain(|_, value| !value.is_null()));
    object
}

pub(crate) fn item(item: &HashMap<String, AttributeValue>) -> Map<String, Value> {
    item.iter().map(|(name, member)| (name.clone(), value(member))).collect()
}

fn value(typed: &AttributeValue) -> Value {
    match typed {
        AttributeValue::S(text) => json!({ "S": text }),
        AttributeValue::N(number) => json!({ "N": number }),
        AttributeValue::B(bytes) => json!({ "B": STANDARD.encode(bytes) }),
        AttributeValue::Ss(texts) => json!({ "SS": texts }),
        AttributeValue::Ns(numbers) => json!({ "NS": numbers }),
        AttributeValue::Bs(blobs) => {
            json!({ "BS": Vec::from_iter(blobs.iter().map(|bytes| STANDARD.encode(bytes))) })
        }
        AttributeValue::M(members) => json!({ "M": item(members) }),
        AttributeValue::L(values) => json!({ "L": Vec::from_iter(values.iter().map(value)) }),
        AttributeValue::Bool(is_true) => json!({ "BOOL": is_true }),
        AttributeValue::Null(is_null) => json!({ "NULL": is_null }),
        _ => Value::Null,
    }
}
