//! What went wrong with a stream or a shard: a cause that a program can match, and words for a reader.

mod alike;

pub(crate) use alike::texts;

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::destination::DestinationError;
use crate::handler::HandlerError;
use crate::lease::StoreError;
use crate::panics::Panicked;
use crate::stream::SourceError;
use crate::words::{ONE_ERROR, cut};

/// What kept a run from reading a stream, or one of its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The stream's name.
    pub stream: String,
    /// The shard's id; `None`: it is the whole stream.
    pub shard: Option<String>,
    /// What went wrong.
    pub problem: Problem,
}

/// What went wrong with a stream or a shard. Its text names what it is about and what to do; its
/// [cause](Problem::cause) is there to be matched, and is its source where it is an error too.
#[derive(Clone, PartialEq, Eq)]
pub struct Problem(Arc<Described>);

#[derive(PartialEq, Eq)]
struct Described {
    cause: Cause,
    text: String,
}

/// What a stream or a shard was not read for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The lease store: the table is missing, say, does not answer, or has a row that makes no sense.
    Store(StoreError),
    /// The stream's source: Kinesis refuses a call, say, or its replies lead nowhere.
    Source(SourceError),
    /// The handler failed, or panicked.
    Handler(HandlerError),
    /// What was given up could not be written to its on-failure destination, and nothing passes it.
    Destination(DestinationError),
    /// The rows in the lease table are of another stream, which has or had the same name.
    OtherStream,
    /// Nothing can be read between the subscription's beginning and its end, or not yet.
    Window,
    /// The lease passed to somebody else, its row was edited or deleted, or it could not be renewed in time:
    /// then this is what the last try came to.
    LeaseLost(Option<StoreError>),
    /// The run had too little time for the handler.
    NoTime,
    /// What was read of other shards, and is not handled yet, takes all the memory that pages may take: see
    /// [`Broker::read_ahead`](crate::Broker::read_ahead).
    NoMemory,
    /// A handler blocks its thread: its own shard's, or the last one that others could have had.
    StuckThread,
    /// Children wait for a parent that Kinesis does not list, and that nobody has finished.
    ParentMissing,
    /// Another run has failed on the shard a moment ago, and nobody has tried it again since.
    FailedBefore,
    /// Code panicked that is neither the store's, the handler's nor the destination's: this crate's own, which is
    /// a fault of it, or that of a source or a clock.
    Panic(Panicked),
    /// It was read from a summary's JSON, which has the text alone.
    Deserialized,
}

impl Failure {
    pub(crate) fn new(stream: &str, shard: Option<&str>, problem: Problem) -> Self {
        Self { stream: stream.to_owned(), shard: shard.map(str::to_owned), problem }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&texts(std::slice::from_ref(self)).concat())
    }
}

impl Error for Failure {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.problem)
    }
}

impl Problem {
    /// A problem with a text for the reader, of which 2 KiB are kept.
    pub(crate) fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self(Arc::new(Described { cause, text: cut(text, ONE_ERROR) }))
    }

    /// The same, told with more or other words.
    pub(crate) fn with_text(&self, text: impl Into<String>) -> Self {
        Self::new(self.cause().clone(), text)
    }

    /// What it comes from.
    pub fn cause(&self) -> &Cause {
        &self.0.cause
    }

    pub(crate) fn text(&self) -> &str {
        &self.0.text
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl fmt::Debug for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Problem").field("text", &self.0.text).field("cause", &self.0.cause).finish()
    }
}

impl Error for Problem {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self.cause() {
            Cause::Store(error) | Cause::LeaseLost(Some(error)) => Some(error),
            Cause::Source(error) => Some(error),
            Cause::Handler(error) => Some(error.as_error()),
            Cause::Destination(error) => Some(error),
            Cause::Panic(panicked) => Some(panicked),
            Cause::OtherStream
            | Cause::Window
            | Cause::LeaseLost(None)
            | Cause::NoTime
            | Cause::NoMemory
            | Cause::StuckThread
            | Cause::ParentMissing
            | Cause::FailedBefore
            | Cause::Deserialized => None,
        }
    }
}

/// A summary has the text.
impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.text())
    }
}

impl<'de> Deserialize<'de> for Problem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::new(Cause::Deserialized, String::deserialize(deserializer)?))
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        let text = error.to_string();
        Self::new(Cause::Store(error), text)
    }
}

impl From<SourceError> for Problem {
    fn from(error: SourceError) -> Self {
        let text = error.to_string();
        Self::new(Cause::Source(error), text)
    }
}

impl From<Panicked> for Problem {
    fn from(panicked: Panicked) -> Self {
        let text = panicked.to_string();
        Self::new(Cause::Panic(panicked), text)
    }
}
