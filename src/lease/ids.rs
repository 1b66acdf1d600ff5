//! Owner ids, row keys and checkpoints.

use std::fmt;
use std::sync::Arc;

use crate::record::{NotASequenceNumber, SequenceNumber};
use crate::util::random;

/// Identifies a lease's owner. Each run of a broker has its own id; it never stands for a host, a function or a process.
// §owner-per-run
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OwnerId(Arc<str>);

impl OwnerId {
    /// Creates a unique id from a human-readable prefix, such as an invocation's request id, and a random suffix.
    pub fn unique(prefix: &str) -> Self {
        let joint = if prefix.is_empty() { "" } else { "/" };
        Self(format!("{prefix}{joint}{}", random::uuid().simple()).into())
    }

    /// The id as stored in the table.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for OwnerId {
    /// Wraps an id that was read from a table. For a new run, use [`OwnerId::unique`].
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The key of a row: `stream:shard` or `namespace/stream:shard`. The key of a stream's own row omits the shard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseKey(Arc<str>);

impl LeaseKey {
    /// The key of a shard's row.
    pub fn shard(namespace: Option<&str>, stream: &str, shard: &str) -> Self {
        Self(format!("{}:{shard}", Self::stream(namespace, stream)).into())
    }

    /// The key of a stream's own row.
    pub fn stream(namespace: Option<&str>, stream: &str) -> Self {
        match namespace {
            Some(namespace) => Self(format!("{namespace}/{stream}").into()),
            None => Self(stream.into()),
        }
    }

    /// Whether this is the key of a stream's own row.
    pub fn is_stream_row(&self) -> bool {
        // Neither a namespace nor a stream's name has a colon.
        !self.0.contains(':')
    }

    /// The key as stored in the table.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LeaseKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for LeaseKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The position up to which a shard's records are done. [`Checkpoint::ShardEnd`] sorts after all other values.
///
/// Deliberately exhaustive: these are the values that other readers of the table understand.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Checkpoint {
    /// All records up to and including this one are done.
    At(SequenceNumber),
    /// The shard is closed and all of its records are done.
    ShardEnd,
}

/// The stored form of a finished shard's checkpoint.
const SHARD_END: &str = "SHARD_END";

impl Checkpoint {
    /// The value as stored in the table.
    pub fn as_str(&self) -> &str {
        match self {
            Self::At(sequence) => sequence.as_str(),
            Self::ShardEnd => SHARD_END,
        }
    }
}

impl std::str::FromStr for Checkpoint {
    type Err = NotASequenceNumber;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == SHARD_END { Ok(Self::ShardEnd) } else { text.parse().map(Self::At) }
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §row-per-shard
    #[test]
    fn key_combines_stream_and_shard() {
        let shard = "shardId-000000000000";
        let plain = LeaseKey::shard(None, "orders", shard);
        assert_eq!(plain.as_str(), "orders:shardId-000000000000");
        let named = LeaseKey::shard(Some("replay"), "orders", shard);
        assert_eq!(named.as_str(), "replay/orders:shardId-000000000000");
        assert_eq!(LeaseKey::stream(Some("replay"), "orders").as_str(), "replay/orders");
    }

    #[test]
    fn shard_end_sorts_last() {
        let end: Checkpoint = "SHARD_END".parse().unwrap();
        let far: Checkpoint = "9".repeat(129).parse().unwrap();
        assert!(far < end);
        for odd in ["LATEST", "TRIM_HORIZON", "", "shard_end"] {
            assert!(odd.parse::<Checkpoint>().is_err(), "{odd:?}");
        }
    }

    /// §owner-per-run
    #[test]
    fn owner_ids_are_unique_and_keep_their_prefix() {
        let one = OwnerId::unique("request-1");
        let other = OwnerId::unique("request-1");
        assert_ne!(one, other);
        assert!(one.as_str().starts_with("request-1/"));
    }
}
