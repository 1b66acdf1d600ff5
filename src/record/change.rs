//! A change record of DynamoDB Streams
//! (<https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_streams_Record.html>) as a [`Record`]. Pure.
//!
//! The payload is the change's JSON as the service sent it, so numbers keep all their digits. Only `userIdentity` is
//! respelled, to match Lambda's event.

use std::borrow::Cow;
use std::collections::BTreeMap;

use md5::{Digest, Md5};
use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A longer partition key is replaced by its digest. This is also Kinesis's limit, on which parked keys rely.
const LONGEST_KEY: usize = 256;

/// The members that a [`Record`] is made from. The images are skipped.
#[derive(Deserialize)]
struct Outline<'a> {
    #[serde(borrow)]
    dynamodb: Details<'a>,
    #[serde(rename = "userIdentity")]
    identity: Option<Identity>,
    #[serde(rename = "eventSourceARN")]
    source_arn: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Details<'a> {
    #[serde(borrow)]
    sequence_number: Cow<'a, str>,
    approximate_creation_date_time: Option<f64>,
    #[serde(borrow)]
    keys: BTreeMap<Cow<'a, str>, KeyValue<'a>>,
}

/// A key attribute's type is the same for all items of a table, so its text identifies it.
#[derive(Deserialize)]
enum KeyValue<'a> {
    S(#[serde(borrow)] Cow<'a, str>),
    N(#[serde(borrow)] Cow<'a, str>),
    B(#[serde(borrow)] Cow<'a, str>),
}

#[derive(Deserialize, Serialize)]
struct Identity {
    #[serde(rename = "principalId", alias = "PrincipalId")]
    principal: Option<String>,
    #[serde(rename = "type", alias = "Type")]
    kind: Option<String>,
}

/// Converts a record of `GetRecords`, or an entry of an event.
pub(crate) fn parse(json: Vec<u8>) -> Result<Record, serde_json::Error> {
    let text = std::str::from_utf8(&json).map_err(Error::custom)?;
    let Outline { dynamodb, identity, source_arn } = serde_json::from_str(text)?;
    let sequence = SequenceNumber::parse(&dynamodb.sequence_number).map_err(Error::custom)?;
    let partition_key = Some(item_key(&dynamodb.keys)?);
    let seconds = dynamodb.approximate_creation_date_time.filter(|secs| (1.0..1e11).contains(secs));
    let arrived_at = seconds.map(|secs| Timestamp::from_secs(secs as i64));
    let json = match identity.is_some() || source_arn.is_some() {
        true => respell(text, identity)?,
        false => json,
    };
    let data = json.into_boxed_slice().into();
    Ok(Record { sequence, sub_sequence: None, partition_key, data, arrived_at })
}

/// The sequence number of a change as the service wrote it, with any leading zeros.
pub(crate) fn sequence_text(record: &Record) -> Option<Cow<'_, str>> {
    let outline: Outline<'_> = serde_json::from_slice(&record.data).ok()?;
    Some(outline.dynamodb.sequence_number)
}

/// Whether `record` came from a DynamoDB stream, for code that does not know its stream.
pub(crate) fn is_change(record: &Record) -> bool {
    let is_item_key = |key: &str| key.starts_with('{') || key.starts_with("md5:");
    record.partition_key.as_deref().is_some_and(is_item_key)
        && sequence_text(record).is_some_and(|text| text.parse().as_ref() == Ok(&record.sequence))
}

/// Whether the key attribute `name` of a change has one of these values. Without a name, any key attribute may.
pub(crate) fn has_key_value(record: &Record, name: Option<&str>, values: &[String]) -> bool {
    let Ok(outline) = serde_json::from_slice::<Outline<'_>>(&record.data) else { return false };
    outline.dynamodb.keys.iter().any(
        |(key, KeyValue::S(text) | KeyValue::N(text) | KeyValue::B(text))| {
            name.is_none_or(|name| name == key) && values.iter().any(|value| value == text)
        },
    )
}

/// The whole primary key as `{"NAME":"VALUE",…}`, ordered by name. Parked keys and the lanes' stored positions depend on
/// its exact text.
fn item_key(keys: &BTreeMap<Cow<'_, str>, KeyValue<'_>>) -> Result<String, serde_json::Error> {
    let texts = keys
        .iter()
        .map(|(name, KeyValue::S(text) | KeyValue::N(text) | KeyValue::B(text))| (name, text));
    let mut key = Vec::with_capacity(64);
    serde::Serializer::collect_map(&mut serde_json::Serializer::new(&mut key), texts)?;
    if key.len() > LONGEST_KEY {
        return Ok(format!("md5:{:032x}", u128::from_be_bytes(Md5::digest(&key).into())));
    }
    String::from_utf8(key).map_err(Error::custom)
}

/// Writes `userIdentity` as Lambda does, and drops `eventSourceARN`, which events add.
fn respell(change: &str, identity: Option<Identity>) -> Result<Vec<u8>, serde_json::Error> {
    let identity = identity.as_ref().map(to_raw_value).transpose()?;
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(change)?;
    members.remove("eventSourceARN");
    members.extend(identity.as_deref().map(|identity| ("userIdentity".to_owned(), identity)));
    serde_json::to_vec(&members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(keys: &str, more: &str) -> Record {
        let json = format!(
            r#"{{"dynamodb":{{"ApproximateCreationDateTime":1.700000000999E9,"Keys":{keys},"SequenceNumber":"0042"}}{more}}}"#
        );
        parse(json.into_bytes()).unwrap()
    }

    #[test]
    fn a_change_keeps_its_text_and_its_second() {
        let record = change(r#"{"n":{"N":"12345678901234567890123456789012345678"}}"#, "");
        assert_eq!(record.sequence.as_str(), "42");
        assert_eq!(sequence_text(&record).unwrap(), "0042");
        assert_eq!(record.arrived_at, Some(Timestamp::from_secs(1_700_000_000)));
        assert!(std::str::from_utf8(&record.data).unwrap().contains("1.700000000999E9"));
        assert_eq!(
            record.partition_key.unwrap(),
            r#"{"n":"12345678901234567890123456789012345678"}"#
        );
    }

    #[test]
    fn the_partition_key_identifies_the_item() {
        let key = |keys: &str| change(keys, "").partition_key.unwrap();
        let item = key(r#"{"sk":{"N":"7"},"pk":{"S":"\u0061/"}}"#);
        assert_eq!(item, r#"{"pk":"a/","sk":"7"}"#);
        assert_eq!(key(r#"{"pk":{"S":"a\/"},"sk":{"N":"7"}}"#), item);
        let long = |end: &str| key(&format!(r#"{{"pk":{{"B":"{}{end}"}}}}"#, "A".repeat(2_000)));
        assert_eq!(long("a").len(), 36);
        assert_ne!(long("a"), long("b"));
        let digest = key(&format!(r#"{{"id":{{"S":"{}"}}}}"#, "x".repeat(300)));
        assert_eq!(digest, "md5:9aa2f259fd099f8a6fe8744bce6cb135");
    }

    #[test]
    fn the_identity_is_spelled_as_in_an_event() {
        let more = r#","eventSourceARN":"arn","userIdentity":{"PrincipalId":"dynamodb.amazonaws.com","Type":"Service"}"#;
        let record = change(r#"{"id":{"S":"a"}}"#, more);
        let end =
            r#""0042"},"userIdentity":{"principalId":"dynamodb.amazonaws.com","type":"Service"}}"#;
        assert!(record.data.ends_with(end.as_bytes()), "{record:?}");
        assert_eq!(parse(record.data.to_vec()).unwrap(), record);
    }

    #[test]
    fn a_change_needs_keys_and_a_sequence_number() {
        for json in [
            r#"{"dynamodb":{"Keys":{}}}"#,
            r#"{"dynamodb":{"SequenceNumber":"1"}}"#,
            r#"{"dynamodb":{"Keys":{},"SequenceNumber":"x"}}"#,
        ] {
            assert!(parse(json.into()).is_err(), "{json}");
        }
    }
}
