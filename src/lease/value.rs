//! Attribute values as a store sees them.
//!
//! A store keeps whatever it is given, without interpreting it. Only
//! [`attributes`](super::attributes) defines what the names mean.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::ids::{Checkpoint, OwnerId};
use crate::time::Timestamp;
use crate::util::truncate::cut;

/// A row's attributes by name, including those unknown to this release.
pub type Attributes = BTreeMap<String, Value>;

/// The value of an attribute.
///
/// Deliberately exhaustive: a store that does not handle a new variant must fail to compile.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Value {
    /// A string.
    Text(String),
    /// An integer.
    Number(i64),
    /// A set of strings. Never empty: an empty set is stored as an absent attribute.
    Set(BTreeSet<String>),
    /// A map of named values.
    Map(Attributes),
    /// A human-readable description of a value whose type leasehold does not use, such as one written by an operator or
    /// another service. It is read but never written.
    Other(String),
}

impl Value {
    /// Creates a string value.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Number(number) => number.fmt(f),
            Self::Set(texts) => write!(f, "{texts:?}"),
            Self::Map(members) => {
                let names: Vec<&str> = members.keys().map(String::as_str).collect();
                write!(f, "a map of {}", names.join(", "))
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// The most bytes of a malformed value that an error message quotes.
const SHOWN: usize = 100;

/// A malformed attribute.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{attribute} is {what}")]
pub struct MalformedAttribute {
    attribute: &'static str,
    what: String,
}

impl MalformedAttribute {
    pub(super) fn new(attribute: &'static str, what: impl Into<String>) -> Self {
        Self { attribute, what: what.into() }
    }

    pub(crate) fn expected(attribute: &'static str, expected: &str, found: &Value) -> Self {
        let found = cut(found.to_string(), SHOWN);
        Self::new(attribute, format!("{found}, where {expected} is expected"))
    }
}

/// A type that can be stored in an attribute.
pub(crate) trait Stored: Sized {
    /// Describes the expected form, for error messages.
    const EXPECTED: &'static str;

    /// Whether a stream's own row keeps the latest value instead of the first.
    const IS_NEWS: bool = false;

    /// Encodes the value.
    fn store(&self) -> Value;

    /// Decodes a value, or returns `None` if it is malformed.
    fn load(value: &Value) -> Option<Self>;
}

/// Decodes one member of a map.
pub(super) fn member<T: Stored>(members: &Attributes, name: &str) -> Option<Option<T>> {
    members.get(name).map_or(Some(None), |value| T::load(value).map(Some))
}

/// Builds a map from the members that are present.
pub(super) fn map<const N: usize>(members: [(&str, Option<Value>); N]) -> Value {
    let present = members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Value::Map(present.collect())
}

impl Stored for String {
    const EXPECTED: &'static str = "a text";

    fn store(&self) -> Value {
        Value::text(self)
    }

    fn load(value: &Value) -> Option<Self> {
        match value {
            Value::Text(text) => Some(text.clone()),
            _ => None,
        }
    }
}

impl Stored for u64 {
    const EXPECTED: &'static str = "a whole number";

    fn store(&self) -> Value {
        Value::Number(i64::try_from(*self).unwrap_or(i64::MAX))
    }

    fn load(value: &Value) -> Option<Self> {
        match value {
            Value::Number(number) => (*number).try_into().ok(),
            _ => None,
        }
    }
}

impl Stored for u32 {
    const EXPECTED: &'static str = u64::EXPECTED;

    fn store(&self) -> Value {
        u64::from(*self).store()
    }

    fn load(value: &Value) -> Option<Self> {
        u64::load(value)?.try_into().ok()
    }
}

/// Epoch milliseconds.
impl Stored for Timestamp {
    const EXPECTED: &'static str = "a whole number of milliseconds";

    fn store(&self) -> Value {
        Value::Number(self.as_millis())
    }

    fn load(value: &Value) -> Option<Self> {
        match value {
            Value::Number(millis) => Some(Self::from_millis(*millis)),
            _ => None,
        }
    }
}

impl Stored for BTreeSet<String> {
    const EXPECTED: &'static str = "a set of texts";

    fn store(&self) -> Value {
        Value::Set(self.clone())
    }

    fn load(value: &Value) -> Option<Self> {
        match value {
            Value::Set(texts) => Some(texts.clone()),
            _ => None,
        }
    }
}

impl Stored for OwnerId {
    const EXPECTED: &'static str = "the id of an owner";

    fn store(&self) -> Value {
        Value::text(self.as_str())
    }

    fn load(value: &Value) -> Option<Self> {
        match value {
            Value::Text(id) if !id.is_empty() => Some(Self::from(id.as_str())),
            _ => None,
        }
    }
}

impl Stored for Checkpoint {
    const EXPECTED: &'static str = "a sequence number without leading zeros, or SHARD_END";

    fn store(&self) -> Value {
        Value::text(self.as_str())
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Text(text) = value else { return None };
        // Only canonical text is accepted, because an owner's conditions compare it with the stored
        // text.
        text.parse().ok().filter(|checkpoint: &Self| checkpoint.as_str() == text)
    }
}
