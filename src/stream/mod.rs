//! A stream as it is read.
//!
//! A [`Source`] tells of streams, and has a consumer for each that opens its shards. It stands on the calls of
//! [`KinesisApi`]: [`KinesisSource`] makes them through the SDK, tests put a stream of their own in its place.

mod account;
mod api;
pub(crate) mod bound;
mod error;
pub(crate) mod gap;
#[cfg(feature = "kinesis")]
mod kinesis;
#[cfg(any(test, feature = "test-util"))]
mod memory;
mod name;
mod pages;
mod polling;
mod source;
pub(crate) mod tip;

pub use api::{KinesisApi, Page, Shard, Start, StreamDescription};
pub use error::{SourceError, SourceErrorKind};
#[cfg(feature = "kinesis")]
pub use kinesis::KinesisSource;
#[cfg(any(test, feature = "test-util"))]
pub use memory::MemoryStream;
pub(crate) use name::is_name;
pub use name::{InvalidStreamName, StreamName};
pub(crate) use pages::{Consumer, Onward, Opening, Pages, Retrieved, StreamFacts};
pub(crate) use source::PageSettings;
pub use source::Source;
