//! Lease store errors.

use crate::util::truncate::{ONE_ERROR, cut};

/// An error from a lease store. Its message names the table, the action and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    kind: StoreErrorKind,
    message: String,
    /// Whether a transaction was cancelled because another write held one of its items.
    pub(crate) is_conflict: bool,
    /// The class of the AWS error, if any, which decides the tool's exit code.
    #[cfg(feature = "aws")]
    pub(crate) meaning: Option<crate::aws::Meaning>,
    /// The failure without its remedy, if that is to correct the table's name.
    pub(crate) wrong_name: Option<Box<str>>,
    /// The key that groups identical failures across shards.
    #[cfg(feature = "aws")]
    pub(crate) call: Option<Box<crate::aws::CallErrorKey>>,
}

/// The category of a lease store error, which tells the caller how to react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreErrorKind {
    /// The service throttled the call. Retry later; a write was definitely not applied.
    Throttled,
    /// No reply, or a transient fault. Retry; a write may have been applied.
    Unavailable,
    /// The write was not sent, because it was based on a time that proved wrong. Rebuild it and retry.
    Untimely,
    /// One row is malformed and must not be overwritten. Other rows are unaffected.
    Row,
    /// The table is unusable: it is missing, has the wrong key schema, or access is denied.
    Table,
    /// The store's own code panicked. A write may have been applied.
    Panicked,
}

impl StoreError {
    /// Creates an error. The message is truncated to 2 KiB.
    pub fn new(kind: StoreErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: cut(message, ONE_ERROR),
            is_conflict: false,
            #[cfg(feature = "aws")]
            meaning: None,
            wrong_name: None,
            #[cfg(feature = "aws")]
            call: None,
        }
    }

    /// The error's category.
    pub fn kind(&self) -> StoreErrorKind {
        self.kind
    }

    /// Whether a retry may succeed. An error is not a rejection: the lease may still be held.
    pub fn is_transient(&self) -> bool {
        use StoreErrorKind::{Throttled, Unavailable, Untimely};
        matches!(self.kind, Throttled | Unavailable | Untimely)
    }
}
