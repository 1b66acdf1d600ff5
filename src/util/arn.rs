//! The parts of an Amazon Resource Name.

/// `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`. Any part may be empty, as a bucket's region and account are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arn<'a> {
    partition: &'a str,
    service: &'a str,
    region: &'a str,
    account: &'a str,
    resource: &'a str,
}

impl<'a> Arn<'a> {
    /// Splits `text` into its parts, without validating them. Returns `None` if it does not have the form of an ARN.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.strip_prefix("arn:")?.splitn(5, ':');
        Some(Self {
            partition: parts.next()?,
            service: parts.next()?,
            region: parts.next()?,
            account: parts.next()?,
            resource: parts.next()?,
        })
    }

    pub(crate) fn partition(self) -> &'a str {
        self.partition
    }

    pub(crate) fn service(self) -> &'a str {
        self.service
    }

    pub(crate) fn region(self) -> &'a str {
        self.region
    }

    pub(crate) fn account(self) -> &'a str {
        self.account
    }

    /// Everything after the account, which may contain further colons.
    pub(crate) fn resource(self) -> &'a str {
        self.resource
    }

    /// Whether it names a partition, a region and an account.
    pub(crate) fn is_regional(self) -> bool {
        ![self.partition, self.region, self.account].contains(&"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_keeps_its_colons() {
        let text =
            "arn:aws-cn:dynamodb:cn-north-1:111122223333:table/a/stream/2026-12-01T12:00:00.000";
        let arn = Arn::parse(text).unwrap();
        assert_eq!((arn.partition(), arn.service()), ("aws-cn", "dynamodb"));
        assert_eq!((arn.region(), arn.account()), ("cn-north-1", "111122223333"));
        assert_eq!(arn.resource(), "table/a/stream/2026-12-01T12:00:00.000");
        assert!(arn.is_regional());
    }

    #[test]
    fn bucket_has_no_region_or_account() {
        let arn = Arn::parse("arn:aws:s3:::failed").unwrap();
        assert_eq!((arn.region(), arn.account(), arn.resource()), ("", "", "failed"));
        assert!(!arn.is_regional());
    }

    #[test]
    fn names_and_short_texts_are_no_arns() {
        for text in [
            "",
            "orders",
            "111122223333:function:a",
            "arn:aws:sqs:eu-west-1:111122223333",
            "a:b:c:d:e:f",
        ] {
            assert_eq!(Arn::parse(text), None, "{text}");
        }
    }
}
