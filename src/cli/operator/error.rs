//! What a command of the tool fails with: one line, and an exit code.

use std::error::Error;
use std::fmt::Display;
use std::io;

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

use crate::aws::{Meaning, SdkFailure, region_of};
use crate::destination::DestinationError;
use crate::lease::{StoreError, StoreErrorKind};
use crate::source::SourceError;

/// The exit code of a command that failed: see docs/reference/tool.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// A service or a handler failed. The same command may succeed later.
    Failed = 1,
    /// An argument, a setting or an input is malformed.
    Usage = 2,
    /// Something that the command names does not exist.
    NotFound = 3,
    /// There are no credentials, or they lack a permission.
    Denied = 4,
    /// The present state does not allow it.
    Refused = 5,
}

impl Exit {
    fn of(meaning: Option<Meaning>) -> Self {
        match meaning {
            Some(Meaning::Denied | Meaning::Key | Meaning::Credentials) => Self::Denied,
            Some(Meaning::Missing | Meaning::MissingShard | Meaning::OtherKey) => Self::NotFound,
            Some(Meaning::Setup) => Self::Usage,
            _ => Self::Failed,
        }
    }
}

/// What failed and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ToolError {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    /// Whether the same call may succeed in a moment.
    pub(crate) is_transient: bool,
    /// Whether the command must not be repeated as it is. The message says what to do instead.
    pub(crate) is_final: bool,
}

impl ToolError {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), is_transient: false, is_final: false }
    }

    /// The same error, with what it has left behind or what to do next.
    pub(crate) fn and(self, more: impl Display) -> Self {
        Self { message: format!("{}; {more}", self.message), ..self }
    }

    /// The `result` of some work, which has also failed if its `cleanup` has.
    pub(crate) fn after_cleanup<T>(
        result: Result<T, Self>,
        cleanup: Result<(), Self>,
    ) -> Result<T, Self> {
        match (result, cleanup) {
            (Err(error), Err(more)) if !error.message.is_empty() => Err(error.and(more)),
            (result, cleanup) => cleanup.and(result),
        }
    }

    /// The error of a call that only the tool makes. `action` is its name in an IAM policy.
    pub(crate) fn of_call<E>(
        action: &str,
        resource: impl Display,
        error: &SdkError<E, HttpResponse>,
    ) -> Self
    where
        E: Error + ProvideErrorMetadata + 'static,
    {
        let failure = SdkFailure::of(error);
        let message = match failure.meaning {
            Meaning::Denied => {
                let remedy = failure.remedy("add it to the policy");
                format!("{action} on {resource} is not allowed: {remedy} ({failure})")
            }
            Meaning::Missing => {
                let region = error.raw_response().and_then(region_of).unwrap_or("this region");
                format!(
                    "{resource} was not found in {region}: check its name and the region ({failure})"
                )
            }
            _ => format!("{action} on {resource} failed: {failure}"),
        };
        Self::new(Exit::of(Some(failure.meaning)), message)
    }
}

/// An error of the engine. Its remedy for a wrong name is a setting of the function, and the tool's is an `option`.
fn engine_text(error: &impl Display, wrong_name: Option<&str>, option: &str) -> String {
    match wrong_name {
        Some(failure) => format!("{failure}: check {option}, --region and --profile"),
        None => error.to_string(),
    }
}

impl From<StoreError> for ToolError {
    fn from(error: StoreError) -> Self {
        if error.kind() == StoreErrorKind::Row {
            return Self::new(Exit::Refused, error.to_string());
        }
        let mut text = engine_text(&error, error.wrong_name.as_deref(), "--table");
        if error.meaning == Some(Meaning::Missing) && error.wrong_name.is_some() {
            text += "; if it was deleted, do not just create it again: see \"A lost lease table\" in docs/operations.md";
        }
        Self { is_transient: error.is_transient(), ..Self::new(Exit::of(error.meaning), text) }
    }
}

impl From<SourceError> for ToolError {
    fn from(error: SourceError) -> Self {
        let text = engine_text(&error, error.wrong_name.as_deref(), "--stream");
        Self { is_transient: error.is_transient(), ..Self::new(Exit::of(error.meaning), text) }
    }
}

impl From<DestinationError> for ToolError {
    fn from(error: DestinationError) -> Self {
        Self { is_transient: error.is_transient(), ..Self::new(Exit::Failed, error.to_string()) }
    }
}

impl From<io::Error> for ToolError {
    fn from(error: io::Error) -> Self {
        // A reader that closes the pipe, as `head` does, needs no error message.
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(Exit::Failed, "");
        }
        Self::new(Exit::Failed, format!("cannot write the output: {error}"))
    }
}
