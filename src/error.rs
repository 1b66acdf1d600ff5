//! What a broker or a function can fail with.

use crate::destination::DestinationError;
use crate::limit::ConfigError;
use crate::problem::{Failure, texts};
use crate::stream::StreamName;
use crate::summary::Summary;
use crate::words::{ONE_ERROR, cut};

/// An error of a broker or of the function around it.
///
/// Its text is for a reader, and tells all that there is to tell. What failed in a run, and why, is there
/// to be matched too:
///
/// ```
/// use leasehold::stream::SourceErrorKind;
/// use leasehold::{Cause, Error};
///
/// /// The streams that this program may not read, or that are not there.
/// fn unreadable(error: &Error) -> Vec<&str> {
///     let Error::Failed { failures, .. } = error else { return Vec::new() };
///     let is_unreadable = |cause: &Cause| {
///         matches!(cause, Cause::Source(error) if error.kind() == SourceErrorKind::Stream)
///     };
///     let unreadable = failures.iter().filter(|failure| is_unreadable(failure.problem.cause()));
///     unreadable.map(|failure| failure.stream.as_str()).collect()
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Settings are wrong, the environment's or a program's.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A broker reads a stream through one subscription.
    #[error(
        "the stream {0} has two subscriptions: a broker reads a stream through one; a second broker \
         with a lease store of its own reads all of it once more"
    )]
    DuplicateSubscription(StreamName),
    /// Two streams of one name, with the same rows in the lease table.
    #[error(
        "the streams {:?} and {:?} have one name, and with it the same rows in the lease table: give one of \
         the subscriptions a namespace of its own (Subscription::namespace)",
        .0[0],
        .0[1]
    )]
    SameRows([StreamName; 2]),
    /// The run is to read a stream that the broker has no subscription to.
    #[error("this broker does not read the stream {stream}; it reads {}", names(.reads))]
    UnknownStream {
        /// The stream that the run asks for.
        stream: StreamName,
        /// Those that the broker reads.
        reads: Vec<StreamName>,
    },
    /// The run is to read none of the streams that the broker reads, which are these.
    #[error("this run is to read none of the broker's streams ({})", names(.0))]
    NothingToRead(Vec<StreamName>),
    /// The AWS SDK has no region or no credentials.
    #[error("{message}")]
    Aws {
        /// What is missing, and what to set.
        message: String,
        /// The SDK's error, if it gave one.
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// The on-failure destination of the settings cannot be made.
    #[error(transparent)]
    Destination(DestinationError),
    /// The process cannot serve invocations: it is not in Lambda, or has lost the runtime API.
    #[error("{message}")]
    Runtime {
        /// What failed.
        message: String,
        /// The error of the runtime or of the system, if there was one.
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// What a program's own code has failed with: see [`Error::other`].
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
    /// The run is over, everything is released, and something failed.
    #[error("{}", texts(.failures).join("; "))]
    Failed {
        /// Each stream and each shard that failed. The error's text tells of those that failed alike
        /// once, of at most a dozen causes, and with 3 KiB of each at most.
        failures: Vec<Failure>,
        /// What the run did all the same.
        summary: Box<Summary>,
    },
}

fn names(streams: &[StreamName]) -> String {
    let names: Vec<_> = streams.iter().map(StreamName::name).collect();
    cut(names.join(", "), ONE_ERROR)
}

impl Error {
    /// An error of a program's own code, which makes a broker for [`lambda::serve`](crate::lambda::serve), say.
    pub fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Other(error.into())
    }
}
