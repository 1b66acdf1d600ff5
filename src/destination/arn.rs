//! The ARN of a destination.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::util::account::is_account_id;
use crate::util::arn::Arn;

/// An AWS service that can receive given-up batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Service {
    /// An Amazon SQS queue.
    Sqs,
    /// An Amazon SNS topic.
    Sns,
    /// An Amazon S3 bucket.
    S3,
}

impl Service {
    /// Whether the Cargo feature for this service is enabled.
    pub fn is_built_in(self) -> bool {
        match self {
            Self::Sqs => cfg!(feature = "sqs"),
            Self::Sns => cfg!(feature = "sns"),
            Self::S3 => cfg!(feature = "s3"),
        }
    }

    /// The error message for a service whose feature is not compiled in.
    pub(crate) fn not_built_in(self) -> String {
        let feature = match self {
            Self::Sqs => "sqs",
            Self::Sns => "sns",
            Self::S3 => "s3",
        };
        format!(
            "this program was built without {self}: build it with the cargo feature `{feature}`, or \
             give a destination of another service"
        )
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sqs => "SQS",
            Self::Sns => "SNS",
            Self::S3 => "S3",
        })
    }
}

/// The ARN of a queue, a topic or a bucket.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct DestinationArn {
    service: Service,
    text: Arc<str>,
}

/// The error for a string that is not a destination's ARN, or not the id of a bucket's owner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidDestination(pub(super) String);

impl InvalidDestination {
    fn of_arn(text: &str) -> Self {
        Self(format!(
            "{text:?} is not a destination: give the ARN of an SQS queue (arn:aws:sqs:REGION:ACCOUNT:NAME), an SNS \
             topic (arn:aws:sns:REGION:ACCOUNT:NAME) or an S3 bucket (arn:aws:s3:::NAME)"
        ))
    }
}

impl DestinationArn {
    /// Parses an ARN, a queue's URL or `s3://BUCKET`. Surrounding white space is ignored.
    ///
    /// # Errors
    /// If `text` does not name a queue, a topic or a bucket.
    pub fn parse(text: &str) -> Result<Self, InvalidDestination> {
        let arn = arn_of_url(text.trim()).unwrap_or_else(|| text.trim().to_owned());
        let service =
            Arn::parse(&arn).filter(|arn| is_partition(arn.partition())).and_then(service_of);
        match service {
            Some(service) => Ok(Self { service, text: arn.into() }),
            None => Err(InvalidDestination::of_arn(text)),
        }
    }

    /// Parses an ARN that must belong to `service`.
    #[cfg(any(feature = "sqs", feature = "sns", feature = "s3"))]
    pub(super) fn parse_as(service: Service, text: &str) -> Result<Self, InvalidDestination> {
        Self::parse(text).and_then(|arn| match arn.service == service {
            true => Ok(arn),
            false => Err(InvalidDestination::of_arn(text)),
        })
    }

    /// The service that the ARN belongs to.
    pub fn service(&self) -> Service {
        self.service
    }

    /// The ARN.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The queue's, topic's or bucket's name.
    pub fn name(&self) -> &str {
        self.parts().resource()
    }

    /// The region of the queue or topic. A bucket's ARN has no region.
    pub fn region(&self) -> Option<&str> {
        Some(self.parts().region()).filter(|region| !region.is_empty())
    }

    /// Whether it is a FIFO queue or topic.
    pub fn is_fifo(&self) -> bool {
        self.service != Service::S3 && self.name().ends_with(FIFO)
    }

    #[cfg(feature = "sqs")]
    pub(super) fn domain(&self) -> &'static str {
        let known = DOMAINS.iter().find(|(partition, _)| *partition == self.parts().partition());
        known.map_or("amazonaws.com", |(_, domain)| domain)
    }

    #[cfg(feature = "sqs")]
    pub(super) fn account(&self) -> &str {
        self.parts().account()
    }

    /// `parse` has checked that the text is an ARN.
    fn parts(&self) -> Arn<'_> {
        Arn::parse(&self.text).unwrap_or_default()
    }
}

impl std::str::FromStr for DestinationArn {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

impl fmt::Display for DestinationArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for DestinationArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

const FIFO: &str = ".fifo";

/// The partitions and the domains of their endpoints. GovCloud shares the domain of `aws`.
const DOMAINS: [(&str, &str); 7] = [
    ("aws", "amazonaws.com"),
    ("aws-cn", "amazonaws.com.cn"),
    ("aws-iso", "c2s.ic.gov"),
    ("aws-iso-b", "sc2s.sgov.gov"),
    ("aws-iso-e", "cloud.adc-e.uk"),
    ("aws-iso-f", "csp.hci.ic.gov"),
    ("aws-eusc", "amazonaws.eu"),
];

/// The ARN that `s3://BUCKET` or a queue's URL stands for. Its parts are not validated.
fn arn_of_url(url: &str) -> Option<String> {
    let url = url.trim_suffix('/');
    if let Some(bucket) = url.strip_prefix("s3://") {
        return Some(format!("arn:aws:s3:::{bucket}"));
    }
    let (host, path) = url.strip_prefix("https://")?.split_once('/')?;
    let (account, name) = path.split_once('/')?;
    let (partition, endpoint) = DOMAINS.iter().find_map(|(partition, domain)| {
        Some((*partition, host.strip_suffix(domain)?.strip_suffix('.')?))
    })?;
    let region = match endpoint.split_once('.') {
        // Older SDKs and CLIs print the forms with `queue`.
        Some(("sqs", region) | (region, "queue")) => region,
        None if endpoint == "queue" => "us-east-1",
        _ => return None,
    };
    let partition = if region.starts_with("us-gov-") { "aws-us-gov" } else { partition };
    Some(format!("arn:{partition}:sqs:{region}:{account}:{name}"))
}

/// The service whose names these are. Lengths and characters are those of CreateQueue, CreateTopic
/// and "Bucket naming rules".
fn service_of(arn: Arn<'_>) -> Option<Service> {
    let region = arn.region();
    let account = arn.account();
    let name = arn.resource();
    let is_account = is_account_id(account);
    let is_region = is_of(region, 1..=32, b"-");
    let bare = name.trim_suffix(FIFO);
    let is_queue_or_topic = |longest| name.len() <= longest && is_of(bare, 1..=longest, b"_-");
    let is_bucket =
        || !name.contains(|c: char| c.is_ascii_uppercase()) && is_of(name, 3..=63, b".-");
    match arn.service() {
        "sqs" if is_account && is_region && is_queue_or_topic(80) => Some(Service::Sqs),
        "sns" if is_account && is_region && is_queue_or_topic(256) => Some(Service::Sns),
        "s3" if region.is_empty() && account.is_empty() && is_bucket() => Some(Service::S3),
        _ => None,
    }
}

fn is_partition(text: &str) -> bool {
    text.starts_with("aws") && is_of(text, 3..=32, b"-")
}

fn is_of(text: &str, length: RangeInclusive<usize>, others: &[u8]) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || others.contains(&byte);
    length.contains(&text.len()) && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_topics_and_buckets_are_read() {
        for (text, service, name, region, fifo) in [
            (
                "arn:aws:sqs:eu-west-1:123456789012:failed",
                Service::Sqs,
                "failed",
                Some("eu-west-1"),
                false,
            ),
            (
                "arn:aws-cn:sqs:cn-north-1:123456789012:a_B-1.fifo",
                Service::Sqs,
                "a_B-1.fifo",
                Some("cn-north-1"),
                true,
            ),
            (
                "arn:aws-us-gov:sns:us-gov-west-1:123456789012:failed.fifo",
                Service::Sns,
                "failed.fifo",
                Some("us-gov-west-1"),
                true,
            ),
            ("arn:aws:s3:::failed.orders.fifo", Service::S3, "failed.orders.fifo", None, false),
        ] {
            let arn = DestinationArn::parse(text).unwrap();
            assert_eq!(
                (arn.service(), arn.name(), arn.region()),
                (service, name, region),
                "{text}"
            );
            assert_eq!((arn.is_fifo(), arn.as_str()), (fifo, text));
        }
    }

    #[test]
    fn invalid_arn_error_lists_the_accepted_forms() {
        let long = format!("arn:aws:sqs:eu-west-1:123456789012:{}", "q".repeat(81));
        for text in [
            "",
            "failed",
            "arn:aws:sqs:eu-west-1:123456789012:",
            "arn:aws:sqs:eu-west-1:123456789012:.fifo",
            "arn:aws:sqs:eu-west-1:123456789012:a:b",
            "arn:aws:sqs:eu-west-1::failed",
            "arn:aws:sqs::123456789012:failed",
            "arn:aws:sqs:eu-west-1:1234:failed",
            "arn:gcp:sqs:eu-west-1:123456789012:failed",
            "arn:aws:s3:eu-west-1:123456789012:failed",
            "arn:aws:s3:::failed/prefix",
            "arn:aws:s3:::Failed",
            "arn:aws:s3:::ab",
            "arn:aws:lambda:eu-west-1:123456789012:function:failed",
            "https://sqs.eu-west-1.example.com/123456789012/failed",
            "https://sqs.eu-west-1.amazonaws.com/failed",
            "s3://failed/prefix",
            &long,
        ] {
            let error = DestinationArn::parse(text).unwrap_err().to_string();
            assert!(
                error.contains("arn:aws:sqs:REGION") && error.contains("arn:aws:s3:::NAME"),
                "{error}"
            );
        }
    }

    #[test]
    fn urls_become_arns() {
        for (text, arn) in [
            ("s3://failed", "arn:aws:s3:::failed"),
            (" s3://failed/ ", "arn:aws:s3:::failed"),
            (" arn:aws:s3:::failed ", "arn:aws:s3:::failed"),
            (
                "https://sqs.eu-west-1.amazonaws.com/123456789012/a.fifo",
                "arn:aws:sqs:eu-west-1:123456789012:a.fifo",
            ),
            (
                "https://sqs.cn-north-1.amazonaws.com.cn/123456789012/a",
                "arn:aws-cn:sqs:cn-north-1:123456789012:a",
            ),
            (
                "https://sqs.us-gov-west-1.amazonaws.com/123456789012/a",
                "arn:aws-us-gov:sqs:us-gov-west-1:123456789012:a",
            ),
            (
                "https://eu-west-1.queue.amazonaws.com/123456789012/a",
                "arn:aws:sqs:eu-west-1:123456789012:a",
            ),
            ("https://queue.amazonaws.com/123456789012/a", "arn:aws:sqs:us-east-1:123456789012:a"),
        ] {
            assert_eq!(text.parse::<DestinationArn>().unwrap().as_str(), arn);
        }
    }
}
