//! Destination errors.

use crate::util::truncate::{ONE_ERROR, cut};

/// An error from a destination. Its message names the destination, the action and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DestinationError {
    kind: DestinationErrorKind,
    message: String,
    done: usize,
}

/// The category of a destination error, which tells the caller how to react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DestinationErrorKind {
    /// The service throttled the call. Wait and retry.
    Throttled,
    /// No reply, or a transient fault. Retry; the batch may already have been written.
    Unavailable,
    /// This batch was rejected. Others may be accepted.
    Batch,
    /// Nothing can be written until an operator intervenes: the destination is missing, or access to it or to its key
    /// is denied.
    Destination,
}

impl DestinationError {
    /// Creates an error. The message is truncated to 2 KiB. It is logged, so it must not contain payloads.
    pub fn new(kind: DestinationErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: cut(message, ONE_ERROR), done: 0 }
    }

    /// Marks the first `count` records of the batch as definitely written; none by default. The checkpoint may pass
    /// them, and only the rest is retried.
    #[must_use]
    pub fn done_to(mut self, count: usize) -> Self {
        self.done = count;
        self
    }

    /// The number of records that [`DestinationError::done_to`] marked as written.
    pub fn done(&self) -> usize {
        self.done
    }

    /// The error's category.
    pub fn kind(&self) -> DestinationErrorKind {
        self.kind
    }

    /// Whether a retry may succeed without an operator's intervention.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, DestinationErrorKind::Throttled | DestinationErrorKind::Unavailable)
    }
}
