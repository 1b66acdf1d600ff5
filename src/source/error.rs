//! The errors of a source.

use crate::util::truncate::{ONE_ERROR, cut};

/// The remedy if the KMS key of a stream or a table is denied.
#[cfg(any(feature = "kinesis", feature = "dynamodb-streams"))]
pub(super) const GRANT_KEY: &str = "give the role kms:Decrypt on it (KmsKeyArn grants that to a stack's role), and \
                                    check that the key is enabled";

/// An error from a stream's source. Its message names the stream, the action and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SourceError {
    kind: SourceErrorKind,
    message: String,
    /// The class of the AWS error, if it was one. It decides the tool's exit code.
    #[cfg(feature = "aws")]
    pub(crate) meaning: Option<crate::aws::Meaning>,
    /// The failure without its remedy, if that is to correct the stream's name.
    pub(crate) wrong_name: Option<Box<str>>,
    /// The key that groups identical failures across shards.
    #[cfg(feature = "aws")]
    pub(crate) call: Option<Box<crate::aws::CallErrorKey>>,
    is_cut_short: bool,
    /// Whether the table that was named is missing, or has no stream. An earlier stream of it may still be readable.
    pub(crate) lacks_stream: bool,
}

/// The category of a source error, which tells the reader how to react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceErrorKind {
    /// The shard's or the account's quota was exceeded. Wait and retry.
    Throttled,
    /// No reply, or a transient fault. Retry.
    Unavailable,
    /// The iterator is older than five minutes. Reopen the shard.
    ExpiredIterator,
    /// The service rejected the starting position as invalid: it is past retention, or was never in this shard.
    InvalidPosition,
    /// The service reported that the starting position is past retention.
    Trimmed,
    /// This shard cannot be read. Others may be readable.
    Shard,
    /// The stream cannot be read at all: it is missing, or access is denied.
    Stream,
}

impl SourceError {
    /// Creates an error. The message is truncated to 2 KiB.
    pub fn new(kind: SourceErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: cut(message, ONE_ERROR),
            #[cfg(feature = "aws")]
            meaning: None,
            wrong_name: None,
            #[cfg(feature = "aws")]
            call: None,
            is_cut_short: false,
            lacks_stream: false,
        }
    }

    /// Marks the error as a reply that timed out or was truncated, so a request for less data may succeed.
    #[must_use]
    pub fn cut_short(self) -> Self {
        Self { is_cut_short: true, ..self }
    }

    /// Whether the reply timed out or was truncated.
    pub fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    /// The error's category.
    pub fn kind(&self) -> SourceErrorKind {
        self.kind
    }

    /// Whether AWS has answered that the stream does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        #[cfg(feature = "aws")]
        return self.meaning == Some(crate::aws::Meaning::Missing);
        #[cfg(not(feature = "aws"))]
        false
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, SourceErrorKind::Throttled | SourceErrorKind::Unavailable)
    }
}
