//! Destination errors.

use crate::util::truncate::{ONE_ERROR, cut};

/// An error from a destination. Its message names the destination, the action and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.whole_message())]
pub struct DestinationError {
    kind: DestinationErrorKind,
    message: String,
    service_error: Option<ServiceError>,
    done: usize,
}

/// The rest of the message of a call to AWS. It is kept apart, because a run describes the records itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceError {
    /// Describes the records that the call was to write.
    pub(super) records: String,
    /// The words of the service or the SDK.
    pub(super) text: String,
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
        Self { kind, message: cut(message, ONE_ERROR), service_error: None, done: 0 }
    }

    #[cfg(any(feature = "sqs", feature = "sns", feature = "s3"))]
    pub(super) fn caused_by(self, error: ServiceError) -> Self {
        Self { service_error: Some(error), ..self }
    }

    fn whole_message(&self) -> String {
        match &self.service_error {
            Some(error) => self.with_context(&format!("the call had {}", error.records)),
            None => self.message.clone(),
        }
    }

    /// The destination and the remedy, then the `context`, and last the service's own words. A lease row keeps only
    /// about the first 360 and the last 120 bytes of an error, and the operator needs the context least.
    pub(crate) fn with_context(&self, context: &str) -> String {
        let cause = self.service_error.as_ref().map(|error| format!(": {}", error.text));
        cut(format!("{}; {context}{}", self.message, cause.unwrap_or_default()), ONE_ERROR)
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
