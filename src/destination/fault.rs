//! Converts failed calls to a destination into errors with a remedy.

use std::fmt;
use std::time::Duration;

use super::error::ServiceError;
use super::{DestinationArn, DestinationError, DestinationErrorKind, FailedBatch, Service};
use crate::aws::{Meaning, RENEW_CREDENTIALS, SdkFailure, region_text};

/// The timeout for sending a message.
#[cfg(any(feature = "sqs", feature = "sns"))]
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for writing an object.
#[cfg(feature = "s3")]
pub(super) const OBJECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Describes a call that writes a batch, for error messages.
pub(super) struct Call<'a> {
    pub(super) to: &'a DestinationArn,
    pub(super) batch: &'a FailedBatch,
    pub(super) region: Option<&'a str>,
}

impl fmt::Display for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to the {} {}", self.action(), self.noun(), self.to)
    }
}

impl Call<'_> {
    /// The IAM action.
    fn action(&self) -> &'static str {
        match self.to.service() {
            Service::Sqs => "sqs:SendMessage",
            Service::Sns => "sns:Publish",
            Service::S3 => "s3:PutObject",
        }
    }

    fn noun(&self) -> &'static str {
        match self.to.service() {
            Service::Sqs => "queue",
            Service::Sns => "topic",
            Service::S3 => "bucket",
        }
    }

    /// The error for a call that failed.
    pub(super) fn failed(&self, failure: &SdkFailure) -> DestinationError {
        let kind = match failure.meaning {
            Meaning::Throttled => DestinationErrorKind::Throttled,
            Meaning::Unavailable => DestinationErrorKind::Unavailable,
            Meaning::Invalid => DestinationErrorKind::Batch,
            _ => DestinationErrorKind::Destination,
        };
        let cause = ServiceError { records: self.records(), text: failure.to_string() };
        DestinationError::new(kind, self.failure_and_remedy(failure)).caused_by(cause)
    }

    fn records(&self) -> String {
        let FailedBatch { stream, shard, records, .. } = self.batch;
        let from = records.first().map(|first| format!(" (from {})", first.sequence));
        format!("failed records of shard {shard} of stream {stream}{}", from.unwrap_or_default())
    }

    fn failure_and_remedy(&self, failure: &SdkFailure) -> String {
        let action = self.action();
        let noun = self.noun();
        let region = region_text(self.region);
        match failure.meaning {
            Meaning::Throttled => format!("{self} was throttled"),
            Meaning::Unavailable => format!("{self} received no valid response"),
            Meaning::Denied => {
                let owner = match self.to.service() {
                    Service::S3 => " and that LEASEHOLD_ON_FAILURE_BUCKET_OWNER names its owner",
                    Service::Sqs | Service::Sns => "",
                };
                let remedy = failure.remedy(format!(
                    "give the role {action} on it, and check that the {noun}'s policy does not deny it{owner}"
                ));
                format!("{self} is not allowed: {remedy}")
            }
            Meaning::Key => format!(
                "{self} cannot use the {noun}'s key: {}",
                failure.remedy(
                    "give the role kms:GenerateDataKey and kms:Decrypt on it (OnFailureKmsKeyArn grants both to a \
                     stack's role), and check that the key is enabled"
                )
            ),
            Meaning::Missing => format!(
                "{self} failed: there is no such {noun} in {region}. Create it, or set LEASEHOLD_ON_FAILURE to one \
                 that exists"
            ),
            Meaning::Credentials => {
                format!("{self} found no valid AWS credentials: {RENEW_CREDENTIALS}")
            }
            Meaning::Setup => format!(
                "{self} could not be sent: check AWS_REGION and AWS_ENDPOINT_URL_{}",
                self.to.service()
            ),
            _ => format!("{self} was refused"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::testing::{failed, record};

    #[test]
    fn each_error_class_has_a_kind_and_a_remedy() {
        use DestinationErrorKind::{Batch, Destination, Throttled, Unavailable};
        let rows = [
            (Meaning::Throttled, Throttled, "throttled"),
            (Meaning::Unavailable, Unavailable, "no valid response"),
            (Meaning::Denied, Destination, "give the role sns:Publish"),
            (Meaning::Key, Destination, "kms:GenerateDataKey and kms:Decrypt"),
            (Meaning::Missing, Destination, "set LEASEHOLD_ON_FAILURE"),
            (Meaning::Invalid, Batch, "was refused"),
            (Meaning::Credentials, Destination, "AWS_PROFILE"),
            (Meaning::Setup, Destination, "AWS_ENDPOINT_URL_SNS"),
            (Meaning::Unknown, Destination, "was refused"),
        ];
        let to = DestinationArn::parse("arn:aws:sns:eu-west-1:123456789012:failed").unwrap();
        let batch = failed([record(17, "secret")]);
        let call = Call { to: &to, batch: &batch, region: Some("eu-west-1") };
        for (meaning, kind, part) in rows {
            let code = Some("Code".to_owned());
            let error = call.failed(&SdkFailure { meaning, code, message: "told".to_owned() });
            assert_eq!(error.kind(), kind, "{meaning:?}");
            assert_eq!(error.is_transient(), matches!(kind, Throttled | Unavailable));
            let text = error.to_string();
            for part in
                [part, to.as_str(), "shardId-000000000001 of stream orders (from 17)", "told"]
            {
                assert!(text.contains(part), "{part}: {text}");
            }
            assert!(!text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn destination_and_remedy_fit_the_start_that_a_row_keeps() {
        let queue = format!("{:q<90}", "arn:aws:sqs:eu-west-1:123456789012:");
        let bucket = format!("arn:aws-us-gov:s3:::{}", "b".repeat(63));
        let explicit =
            |policy| format!("perform: s3:PutObject with an explicit deny in a {policy}");
        let failures = [
            (Meaning::Denied, explicit("resource control policy")),
            (Meaning::Denied, explicit("service control policy")),
            (Meaning::Key, explicit("service control policy")),
            (Meaning::Denied, "no".to_owned()),
            (Meaning::Key, "no".to_owned()),
            (Meaning::Missing, "no".to_owned()),
            (Meaning::Credentials, "no".to_owned()),
            (Meaning::Setup, "no".to_owned()),
        ];
        let batch = failed([record(17, "")]);
        for arn in [queue, bucket] {
            let to = DestinationArn::parse(&arn).unwrap();
            let call = Call { to: &to, batch: &batch, region: Some("ap-southeast-2") };
            for (meaning, message) in failures.clone() {
                let failure = SdkFailure { meaning, code: None, message };
                let text = call.failed(&failure).with_context("CONTEXT");
                let (start, end) = text.split_once("; CONTEXT: ").unwrap();
                assert!(start.len() <= 360 && start.contains(&arn), "{text}");
                assert_eq!(end, failure.message);
            }
        }
    }

    #[test]
    fn each_service_has_its_action() {
        for (arn, part) in [
            ("arn:aws:sqs:eu-west-1:123456789012:failed", "sqs:SendMessage"),
            ("arn:aws:s3:::failed", "s3:PutObject"),
        ] {
            let to = DestinationArn::parse(arn).unwrap();
            let batch = failed([record(17, "")]);
            let call = Call { to: &to, batch: &batch, region: None };
            assert!(call.to_string().starts_with(part), "{call}");
        }
    }

    #[test]
    fn service_control_policy_gets_no_advice_to_grant() {
        let to = DestinationArn::parse("arn:aws:s3:::failed").unwrap();
        let call = Call { to: &to, batch: &failed([record(17, "data")]), region: None };
        for meaning in [Meaning::Denied, Meaning::Key] {
            let message = "with an explicit deny in a service control policy".to_owned();
            let text = call.failed(&SdkFailure { meaning, code: None, message }).to_string();
            assert!(text.contains("administrator") && !text.contains("role"), "{text}");
        }
    }
}
