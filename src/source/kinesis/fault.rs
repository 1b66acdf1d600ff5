//! Classifies failed Kinesis calls, and words their errors.

use std::fmt;

use crate::aws::{CallErrorKey, CallKind, Meaning, RENEW_CREDENTIALS, Reaction, SdkFailure};
use crate::source::error::GRANT_KEY;
use crate::source::{SourceError, SourceErrorKind, StreamName};

/// A call, as error messages name it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    /// The operation's name, which is also that of its IAM action.
    pub(super) action: &'static str,
    /// The stream that it is about.
    pub(super) stream: &'a StreamName,
    /// The shard that it is about, where the call names it.
    pub(super) shard: Option<&'a str>,
    /// Where it is sent.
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
    /// The error for a call that failed.
    pub(super) fn failed(&self, failure: &SdkFailure) -> SourceError {
        let mut error = self.error(failure, self.text(failure));
        error.wrong_name = (failure.meaning == Meaning::Missing).then(|| self.missing().into());
        error
    }

    /// The same, with another message.
    pub(super) fn error(&self, failure: &SdkFailure, text: String) -> SourceError {
        let mut error = SourceError::new(self.kind(failure), text);
        error.meaning = Some(failure.meaning);
        error.call = CallErrorKey::of(self.action, failure);
        error
    }

    /// The transient error for a malformed reply.
    pub(super) fn odd(&self, what: &str) -> SourceError {
        SourceError::new(SourceErrorKind::Unavailable, format!("{self} went wrong: {what}"))
    }

    fn kind(&self, failure: &SdkFailure) -> SourceErrorKind {
        let call = match (self.action, self.shard) {
            ("GetRecords", _) => CallKind::Records,
            // A call that names a shard opens it.
            (_, Some(_)) => CallKind::Iterator,
            (_, None) => CallKind::Stream,
        };
        match failure.reaction(call) {
            Reaction::BackOff => SourceErrorKind::Throttled,
            Reaction::Retry => SourceErrorKind::Unavailable,
            // A listing whose token keeps expiring counts as unanswered.
            Reaction::Restart if call == CallKind::Stream => SourceErrorKind::Unavailable,
            Reaction::Restart => SourceErrorKind::ExpiredIterator,
            Reaction::Horizon => SourceErrorKind::Trimmed,
            Reaction::Position => SourceErrorKind::InvalidPosition,
            Reaction::Shard => SourceErrorKind::Shard,
            Reaction::Stream | Reaction::Run => SourceErrorKind::Stream,
        }
    }

    fn missing(&self) -> String {
        let Call { stream, region, .. } = self;
        let may_be_table = cfg!(feature = "dynamodb-streams") && stream.arn().is_none();
        let hint = may_be_table.then(|| format!(" (for a table, write dynamodb:{stream})"));
        format!("stream {stream} does not exist in {region}{}", hint.unwrap_or_default())
    }

    fn text(&self, failure: &SdkFailure) -> String {
        let action = &self.action;
        match failure.meaning {
            Meaning::Throttled => format!("{self} was throttled: {failure}"),
            Meaning::Unavailable => format!("{self} received no valid response: {failure}"),
            Meaning::Denied if matches!(*action, "SubscribeToShard" | "DescribeStreamConsumer") => {
                format!(
                    "{self} is not allowed: {} ({failure})",
                    failure.remedy(format!("give the role kinesis:{action} on the consumer's ARN"))
                )
            }
            Meaning::Denied => format!(
                "{self} is not allowed: {} ({failure})",
                failure.remedy(format!("give the role kinesis:{action} on this stream"))
            ),
            Meaning::Key => format!(
                "{self} cannot use the stream's key: {} ({failure})",
                failure.remedy(GRANT_KEY)
            ),
            Meaning::MissingShard => format!("{self} failed: {failure}"),
            Meaning::Missing => format!(
                "{}: create it, or set LEASEHOLD_STREAMS (or Subscription::new) to one that does",
                self.missing()
            ),
            Meaning::Credentials => {
                format!("{self} found no valid AWS credentials: {RENEW_CREDENTIALS} ({failure})")
            }
            Meaning::ExpiredIterator => format!("{self}: the iterator has expired ({failure})"),
            Meaning::Setup => format!(
                "{self} could not be sent: check AWS_REGION and AWS_ENDPOINT_URL_KINESIS \
                 ({failure})"
            ),
            Meaning::Invalid
            | Meaning::PastRetention
            | Meaning::OtherKey
            | Meaning::Condition
            | Meaning::ExpiredToken
            | Meaning::Unknown => format!("{self} was refused: {failure}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(meaning: Meaning, message: &str) -> SdkFailure {
        SdkFailure { meaning, code: Some("Code".into()), message: message.into() }
    }

    #[test]
    fn each_error_class_has_a_kind_and_a_remedy() {
        let rows = [
            (Meaning::Throttled, SourceErrorKind::Throttled, "throttled"),
            (Meaning::Unavailable, SourceErrorKind::Unavailable, "no valid response"),
            (Meaning::Denied, SourceErrorKind::Stream, "kinesis:GetRecords"),
            (Meaning::Key, SourceErrorKind::Stream, "kms:Decrypt on it (KmsKeyArn grants"),
            (Meaning::Missing, SourceErrorKind::Stream, "set LEASEHOLD_STREAMS"),
            (Meaning::Invalid, SourceErrorKind::Shard, "Code: told"),
            (Meaning::Credentials, SourceErrorKind::Stream, "AWS_PROFILE"),
            (Meaning::ExpiredIterator, SourceErrorKind::ExpiredIterator, "expired"),
            (Meaning::Setup, SourceErrorKind::Stream, "AWS_REGION"),
            (Meaning::Unknown, SourceErrorKind::Shard, "Code: told"),
        ];
        let stream = StreamName::parse("orders").unwrap();
        let call = Call { action: "GetRecords", stream: &stream, shard: None, region: "eu-west-1" };
        for (meaning, kind, part) in rows {
            let error = call.failed(&failure(meaning, "told"));
            assert_eq!(error.kind(), kind, "{meaning:?}");
            let text = error.to_string();
            assert!(text.contains(part), "{text}");
            assert!(text.contains("stream orders") && text.contains("eu-west-1"), "{text}");
        }
    }

    #[test]
    fn a_missing_shard_differs_from_a_missing_stream() {
        let stream = StreamName::parse("orders").unwrap();
        let shard = Some("shardId-000000000009");
        let call = Call { action: "GetShardIterator", stream: &stream, shard, region: "here" };
        let error = call.failed(&failure(Meaning::MissingShard, "told"));
        assert_eq!(
            error.to_string(),
            "GetShardIterator on shard shardId-000000000009 of stream orders in here failed: Code: told"
        );
        let error = call.failed(&failure(Meaning::Missing, "told"));
        let hint = if cfg!(feature = "dynamodb-streams") {
            " (for a table, write dynamodb:orders)"
        } else {
            ""
        };
        assert_eq!(
            error.to_string(),
            format!(
                "stream orders does not exist in here{hint}: create it, or set LEASEHOLD_STREAMS (or \
                 Subscription::new) to one that does"
            )
        );
    }
}
