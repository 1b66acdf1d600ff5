//! Parses a function's name in the forms that Lambda accepts.

use crate::util::account::is_account_id;
use crate::util::arn::Arn;

/// A function's name, partial ARN or ARN, optionally with an alias or a version.
///
/// Source of the forms: `FunctionName` and `Qualifier` of "Invoke" in the API reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FunctionName<'a> {
    partition: Option<&'a str>,
    region: Option<&'a str>,
    account: Option<&'a str>,
    name: &'a str,
    qualifier: Option<&'a str>,
}

impl<'a> FunctionName<'a> {
    /// Parses `NAME`, `ACCOUNT:function:NAME` or `arn:PARTITION:lambda:REGION:ACCOUNT:function:NAME`, each optionally
    /// followed by `:QUALIFIER`.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (partition, region, account, rest) = match parts[..] {
            ["arn", partition, "lambda", region, account, "function", ref rest @ ..] => {
                let is_arn =
                    is_partition(partition) && is_word(region, b"-") && is_account_id(account);
                (Some(partition), Some(region), Some(account), is_arn.then_some(rest)?)
            }
            [account, "function", ref rest @ ..] if is_account_id(account) => {
                (None, None, Some(account), rest)
            }
            _ => (None, None, None, &parts[..]),
        };
        let (name, qualifier) = match *rest {
            [name] => (name, None),
            [name, qualifier] => (name, Some(qualifier)),
            _ => return None,
        };
        let is_function = is_word(name, b"-_.") && qualifier.is_none_or(is_qualifier);
        is_function.then_some(Self { partition, region, account, name, qualifier })
    }

    pub(crate) fn region(&self) -> Option<&'a str> {
        self.region
    }

    /// Its alias or version.
    pub(crate) fn qualifier(&self) -> Option<&'a str> {
        self.qualifier
    }

    /// Its name and qualifier alone, which Lambda looks up in the caller's account and region.
    pub(crate) fn local(&self) -> String {
        let name = self.name;
        self.qualifier.map_or_else(|| name.to_owned(), |qualifier| format!("{name}:{qualifier}"))
    }

    /// Whether `arn` has the account and region that this name specifies, if it specifies any.
    pub(crate) fn is_located_as(&self, arn: &str) -> bool {
        let found = FunctionName::parse(arn);
        let (account, region) = found.map_or((None, None), |found| (found.account, found.region));
        self.account.or(account) == account && self.region.or(region) == region
    }

    /// Whether `arn` may be this function's, whatever their aliases or versions.
    pub(crate) fn may_be(&self, arn: &str) -> bool {
        FunctionName::parse(arn).is_some_and(|found| found.name == self.name)
            && self.is_located_as(arn)
    }

    /// The full ARN. Missing parts come from the client's `region` and from the stream's ARN, because a stream that is
    /// given by name is in the caller's account.
    pub(crate) fn arn(&self, region: Option<&str>, stream_arn: &str) -> Option<String> {
        let stream = Arn::parse(stream_arn).filter(|arn| arn.is_regional());
        let partition = self.partition.or(stream.map(Arn::partition))?;
        let region = self.region.or(region).or(stream.map(Arn::region))?;
        let account = self.account.or(stream.map(Arn::account))?;
        Some(format!("arn:{partition}:lambda:{region}:{account}:function:{}", self.local()))
    }
}

fn is_partition(text: &str) -> bool {
    text.starts_with("aws") && is_word(text, b"-")
}

/// An alias, a version, or a reserved qualifier (`$LATEST`, `$LATEST.PUBLISHED`).
fn is_qualifier(text: &str) -> bool {
    match text.strip_prefix('$') {
        Some(word) => is_word(word, b"."),
        None => is_word(text, b"-_"),
    }
}

fn is_word(text: &str, others: &[u8]) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || others.contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::testing::STREAM_ARN;

    #[test]
    fn names_expand_to_full_arns() {
        let in_stream_account = "arn:aws:lambda:us-east-1:123456789012:function:orders";
        for (text, arn) in [
            ("orders", in_stream_account),
            ("orders:live", "arn:aws:lambda:us-east-1:123456789012:function:orders:live"),
            ("210987654321:function:o_r", "arn:aws:lambda:us-east-1:210987654321:function:o_r"),
            (
                "210987654321:function:orders:$LATEST",
                "arn:aws:lambda:us-east-1:210987654321:function:orders:$LATEST",
            ),
            (
                "arn:aws-cn:lambda:cn-north-1:210987654321:function:orders:7",
                "arn:aws-cn:lambda:cn-north-1:210987654321:function:orders:7",
            ),
            (in_stream_account, in_stream_account),
        ] {
            let name = FunctionName::parse(text).unwrap();
            assert_eq!(name.arn(Some("us-east-1"), STREAM_ARN).as_deref(), Some(arn), "{text}");
        }
        let name = FunctionName::parse("orders").unwrap();
        assert_eq!(name.arn(None, STREAM_ARN).unwrap().split(':').nth(3), Some("eu-west-1"));
        assert_eq!(name.arn(Some("us-east-1"), ""), None);
    }

    #[test]
    fn malformed_names_are_rejected() {
        for text in [
            "",
            ":live",
            "orders:",
            "a b",
            "a/b",
            "orders:live:7",
            "orders:$",
            "1234:function:orders",
            "123456789012:function:",
            "arn:aws:lambda:eu-west-1:123456789012:function",
            "arn:aws:lambda:eu-west-1:123456789012:function:",
            "arn:aws:lambda:eu-west-1:123456789012:function:a:b:c",
            "arn:aws:lambda:eu-west-1:123456789012:layer:orders",
            "arn:aws:lambda:eu-west-1:123456789012:event-source-mapping:1-2",
            "arn:aws:lambda:eu-west-1:1234:function:orders",
            "arn:aws:lambda::123456789012:function:orders",
            "arn:gcp:lambda:eu-west-1:123456789012:function:orders",
            "arn:aws:states:eu-west-1:123456789012:stateMachine:orders",
            "arn:aws:sqs:eu-west-1:123456789012:orders",
            "arn:aws:kinesis:eu-west-1:123456789012:stream/orders",
        ] {
            assert_eq!(FunctionName::parse(text), None, "{text}");
        }
    }
}
