//! Chooses the partition key of a record.

use std::collections::HashMap;

use serde_json::value::RawValue;

/// The most characters that Kinesis accepts in a key.
const LONGEST: usize = 256;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeySource {
    /// Spreads the records over all shards.
    Random,
    Fixed(String),
    /// A JSON field. Dots separate the names of nested objects.
    Field(String),
}

impl KeySource {
    pub(super) fn new(key: Option<String>, field: Option<String>) -> Self {
        key.map(Self::Fixed).or(field.map(Self::Field)).unwrap_or(Self::Random)
    }

    /// The error completes a sentence about the record.
    pub(super) fn key_of(&self, data: &[u8]) -> Result<String, String> {
        match self {
            Self::Random => Ok(format!("{:016x}", fastrand::u64(..))),
            Self::Fixed(key) => Ok(key.clone()),
            Self::Field(path) => field_key(data, path),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<String, String> {
    match text.chars().count() {
        1..=LONGEST => Ok(text.to_owned()),
        _ => Err(format!("a partition key has 1 to {LONGEST} characters")),
    }
}

fn field_key(data: &[u8], path: &str) -> Result<String, String> {
    let json: &RawValue = serde_json::from_slice(data)
        .map_err(|error| format!("is not JSON, which --key-field needs ({error})"))?;
    if json.get().starts_with('[') {
        return Err("is an array, which has no field: --format json puts each element".to_owned());
    }
    let value = field(json, path).ok_or_else(|| format!("has no field {path:?} (--key-field)"))?;
    // A number keeps its spelling, since a float would round a long id.
    let key = match value.get().as_bytes() {
        [b'{' | b'[' | b'n', ..] => Err("a partition key is a string or a number".to_owned()),
        [b'"', ..] => serde_json::from_str(value.get()).map_err(|error| error.to_string()),
        _ => Ok(value.get().to_owned()),
    };
    key.and_then(|key| parse(&key)).map_err(|why| format!("has an invalid field {path:?}: {why}"))
}

/// A member whose own name has dots comes before a nested one.
fn field<'a>(json: &'a RawValue, path: &str) -> Option<&'a RawValue> {
    let members: HashMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
    members.get(path).copied().or_else(|| {
        let (name, rest) = path.split_once('.')?;
        field(members.get(name)?, rest)
    })
}
