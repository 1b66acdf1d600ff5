//! Shows a DynamoDB change as plain JSON, without the types of its attributes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use crate::record::{Record, change};

#[derive(Serialize)]
struct PlainChange<'a> {
    event: &'a Value,
    /// Whether the table's time to live removed the item.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
    keys: Option<PlainValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<PlainValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<PlainValue<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PlainValue<'a> {
    /// With all of its up to 38 digits.
    Number(&'a RawValue),
    List(Vec<Self>),
    Map(BTreeMap<&'a str, Self>),
    Other(&'a Value),
}

/// The change that `record` holds, or `None` for any other record.
pub(in crate::cli) fn plain(record: &Record) -> Option<Box<RawValue>> {
    if !change::is_change(record) {
        return None;
    }
    let json: Value = serde_json::from_slice(&record.data).ok()?;
    let image = |name: &str| json["dynamodb"][name].as_object().map(item);
    let change = PlainChange {
        event: &json["eventName"],
        expired: json["userIdentity"]["principalId"] == "dynamodb.amazonaws.com",
        keys: image("Keys"),
        old: image("OldImage"),
        new: image("NewImage"),
    };
    to_raw_value(&change).ok()
}

/// The record with its payload as it is printed.
pub(in crate::cli) fn shown(record: &Record) -> Cow<'_, Record> {
    match plain(record) {
        Some(plain) => Cow::Owned(Record { data: plain.get().to_owned().into(), ..record.clone() }),
        None => Cow::Borrowed(record),
    }
}

fn item(attributes: &Map<String, Value>) -> PlainValue<'_> {
    PlainValue::Map(
        attributes.iter().map(|(name, value)| (name.as_str(), attribute(value))).collect(),
    )
}

/// Sets become lists, and binary values stay in base64.
fn attribute(typed: &Value) -> PlainValue<'_> {
    let Some((kind, value)) = typed.as_object().and_then(|typed| typed.iter().next()) else {
        return PlainValue::Other(typed);
    };
    match (kind.as_str(), value) {
        ("N", _) => number(value),
        ("NS", Value::Array(numbers)) => PlainValue::List(numbers.iter().map(number).collect()),
        ("L", Value::Array(values)) => PlainValue::List(values.iter().map(attribute).collect()),
        ("M", Value::Object(attributes)) => item(attributes),
        ("NULL", _) => PlainValue::Other(&Value::Null),
        _ => PlainValue::Other(value),
    }
}

fn number(text: &Value) -> PlainValue<'_> {
    let digits = text.as_str().filter(|text| text.parse::<f64>().is_ok());
    digits
        .and_then(|digits| serde_json::from_str(digits).ok())
        .map_or(PlainValue::Other(text), PlainValue::Number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_lose_their_types_and_numbers_keep_their_digits() {
        let json = r#"{"eventName":"INSERT","dynamodb":{"Keys":{"id":{"S":"a"}},"SequenceNumber":"007","NewImage":{
            "big":{"N":"12345678901234567890123456789012345678"},"odd":{"N":".5"},"set":{"NS":["1","2.50"]},
            "doc":{"M":{"list":{"L":[{"NULL":true},{"BOOL":false},{"B":"AQI="},{"SS":["x"]}]}}}}}}"#;
        let record = change::parse(json.into()).unwrap();
        let expected = r#"{"event":"INSERT","keys":{"id":"a"},"new":{"big":12345678901234567890123456789012345678,"doc":{"list":[null,false,"AQI=",["x"]]},"odd":".5","set":[1,2.50]}}"#;
        assert_eq!(plain(&record).unwrap().get(), expected);
        // A Kinesis record may carry a copy of a change.
        assert!(plain(&Record { sequence: 8.into(), ..record }).is_none());
    }
}
