//! Stream sources and the Kinesis calls that they use.
//!
//! A [`Source`] describes streams and opens their shards. It is built on [`KinesisApi`],
//! which [`KinesisSource`] implements with the SDK. Tests can substitute their own implementation.

#[cfg(feature = "dynamodb-streams")]
pub use crate::source::DynamoStreamsSource;
#[cfg(feature = "kinesis")]
pub use crate::source::KinesisSource;
#[cfg(any(test, feature = "test-util"))]
pub use crate::source::MemoryStream;
pub use crate::source::{
    InvalidStreamName, KinesisApi, Page, Shard, Source, SourceError, SourceErrorKind, Start,
    StreamDescription, StreamName,
};
