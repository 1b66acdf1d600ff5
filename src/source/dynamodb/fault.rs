//! Turns a failed call to DynamoDB Streams into a reader's error.

use std::fmt;

use crate::aws::{CallErrorKey, Meaning, RENEW_CREDENTIALS, SdkFailure};
use crate::source::error::GRANT_KEY;
use crate::source::{SourceError, SourceErrorKind, StreamName};

/// A call, as messages name it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    /// The operation, which is also the IAM action.
    pub(super) action: &'static str,
    pub(super) stream: &'a StreamName,
    pub(super) shard: Option<&'a str>,
    pub(super) region: &'a str,
}

impl fmt::Display for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on ", self.action)?;
        if let Some(shard) = self.shard {
            write!(f, "shard {shard} of ")?;
        }
        write!(f, "stream {} in {}", self.stream, self.region)
    }
}

impl Call<'_> {
    pub(super) fn failed(&self, failure: &SdkFailure) -> SourceError {
        let mut error = SourceError::new(self.kind(failure.meaning), self.text(failure));
        error.meaning = Some(failure.meaning);
        error.lacks_stream = failure.meaning == Meaning::Missing && self.action == "DescribeTable";
        error.wrong_name = self.wrong_name(failure.meaning).map(Into::into);
        error.call = CallErrorKey::of(self.action, failure);
        error
    }

    /// The error for an invalid reply. A retry may succeed.
    pub(super) fn malformed(&self, what: &str) -> SourceError {
        SourceError::new(SourceErrorKind::Unavailable, format!("{self} went wrong: {what}"))
    }

    fn kind(&self, meaning: Meaning) -> SourceErrorKind {
        match meaning {
            Meaning::Throttled => SourceErrorKind::Throttled,
            Meaning::Unavailable => SourceErrorKind::Unavailable,
            Meaning::ExpiredIterator => SourceErrorKind::ExpiredIterator,
            Meaning::PastRetention => SourceErrorKind::Trimmed,
            // Reopening the shard finds out whether it is gone, or the whole stream.
            Meaning::Missing | Meaning::MissingShard if self.action == "GetRecords" => {
                SourceErrorKind::ExpiredIterator
            }
            Meaning::Invalid if self.action == "GetShardIterator" => {
                SourceErrorKind::InvalidPosition
            }
            Meaning::Invalid | Meaning::Unknown if self.shard.is_some() => SourceErrorKind::Shard,
            _ => SourceErrorKind::Stream,
        }
    }

    fn wrong_name(&self, meaning: Meaning) -> Option<String> {
        let Self { action, stream, region, .. } = self;
        match meaning {
            Meaning::Missing if *action == "DescribeTable" => {
                let table = stream.table().unwrap_or_default();
                Some(format!("table {table} does not exist in {region}"))
            }
            Meaning::Missing if self.shard.is_none() => Some(format!(
                "stream {stream:?} does not exist in {region}; a stream is deleted 24 hours after it was disabled"
            )),
            _ => None,
        }
    }

    fn text(&self, failure: &SdkFailure) -> String {
        let Self { action, stream, .. } = self;
        let wrong_name = self.wrong_name(failure.meaning).unwrap_or_default();
        let table = stream.table().unwrap_or_default();
        let is_table_call = *action == "DescribeTable";
        let streams = if is_table_call { "" } else { "/stream/*" };
        match failure.meaning {
            Meaning::Throttled if *action == "GetRecords" => format!(
                "{self} was throttled; a shard serves two readers, or one of a global table ({failure})"
            ),
            Meaning::Throttled => format!("{self} was throttled: {failure}"),
            Meaning::Unavailable => format!("{self} received no valid response: {failure}"),
            Meaning::Denied => format!(
                "{self} is not allowed: {} ({failure})",
                failure
                    .remedy(format!("give the role dynamodb:{action} on table/{table}{streams}"))
            ),
            Meaning::Key => format!(
                "{self} cannot use the table's key: {} ({failure})",
                failure.remedy(GRANT_KEY)
            ),
            Meaning::Missing if is_table_call => format!(
                "{wrong_name}: create it, or set LEASEHOLD_STREAMS (or Subscription::new) to one that does"
            ),
            Meaning::Missing if self.shard.is_none() => format!(
                "{wrong_name}: enable one, and set LEASEHOLD_STREAMS (or Subscription::new) to dynamodb:{table}"
            ),
            Meaning::Credentials => {
                format!("{self} found no valid AWS credentials: {RENEW_CREDENTIALS} ({failure})")
            }
            Meaning::Setup => format!(
                "{self} could not be sent: check AWS_REGION and AWS_ENDPOINT_URL_DYNAMODB{} ({failure})",
                if is_table_call { "" } else { "_STREAMS" }
            ),
            _ => format!("{self} failed: {failure}"),
        }
    }
}
