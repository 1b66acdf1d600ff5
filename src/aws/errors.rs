//! Tables that classify AWS errors, and say how a caller reacts to each class (§faults-by-class).
//!
//! An error has a code, a message and an HTTP status. [`CODES`] maps it to a [`Meaning`], and [`MESSAGE_RULES`] refines
//! ambiguous codes. [`REACTIONS`] maps the [`Meaning`] and the [`CallKind`] to a [`Reaction`]. The messages for users
//! are in each service's `fault.rs`.

use crate::util::arn::Arn;

/// The class of an error, independent of the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Meaning {
    /// The call was throttled, and not executed.
    Throttled,
    /// No response, or a transient fault. A write may have been applied.
    Unavailable,
    /// The credentials are valid, but do not allow this action.
    Denied,
    /// The KMS key that encrypts the data cannot be used.
    Key,
    /// The stream, table or other resource does not exist.
    Missing,
    /// The shard does not exist.
    MissingShard,
    /// The service rejected the request as invalid.
    Invalid,
    /// The starting position is past retention.
    PastRetention,
    /// The table's key schema does not match the request.
    OtherKey,
    /// There are no credentials, or they are expired or wrong.
    Credentials,
    /// A conditional write failed its condition.
    Condition,
    /// A shard iterator is older than five minutes.
    ExpiredIterator,
    /// A pagination token is older than five minutes.
    ExpiredToken,
    /// The call was not sent, because the client is misconfigured, for example without a region.
    Setup,
    /// None of these.
    Unknown,
}

/// How a caller reacts to a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// Retry with backoff.
    Retry,
    /// Retry with backoff, within the calls' rate limit, and count a throttle.
    BackOff,
    /// The iterator or pagination token has expired: get a new iterator, or restart the listing.
    Restart,
    /// Open the shard at the trim horizon, and log and count the gap.
    Horizon,
    /// The position was rejected without a reason. Treat it as [`Reaction::Horizon`] if the checkpoint's arrival time
    /// is past retention, and as [`Reaction::Shard`] otherwise.
    Position,
    /// This run skips the shard or its row, and continues with the others.
    Shard,
    /// This run skips the stream, and continues with the others.
    Stream,
    /// The run fails, because every stream will get the same error.
    Run,
}

/// The calls that react differently to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "dynamodb-lease"),
    allow(dead_code, reason = "there are no calls to DynamoDB")
)]
pub(crate) enum CallKind {
    /// Kinesis's GetRecords.
    Records,
    /// Kinesis's GetShardIterator.
    Iterator,
    /// Kinesis's ListShards and DescribeStreamSummary.
    Stream,
    /// DynamoDB's UpdateItem and GetItem, of one row.
    Row,
    /// DynamoDB's BatchGetItem, of many rows.
    Rows,
}

/// The error codes of Kinesis, DynamoDB, SQS, SNS, S3 and AWS's common front end. Sources: "Errors" of each action and
/// "Common Errors" in the API references, and the SDK's own codes for throttling and clock skew.
const CODES: &[(&str, Meaning)] = &[
    ("AWS.SimpleQueueService.NonExistentQueue", Meaning::Missing),
    ("AWS.SimpleQueueService.UnsupportedOperation", Meaning::Invalid),
    ("AccessDenied", Meaning::Denied),
    ("AccessDeniedException", Meaning::Denied),
    ("AllAccessDisabled", Meaning::Denied),
    ("AuthFailure", Meaning::Credentials),
    ("AuthorizationError", Meaning::Denied),
    // A bucket of another region.
    ("AuthorizationHeaderMalformed", Meaning::Missing),
    ("BandwidthLimitExceeded", Meaning::Throttled),
    ("ConditionalCheckFailedException", Meaning::Condition),
    ("EntityTooLarge", Meaning::Invalid),
    ("ExpiredIteratorException", Meaning::ExpiredIterator),
    ("ExpiredNextTokenException", Meaning::ExpiredToken),
    ("ExpiredToken", Meaning::Credentials),
    ("ExpiredTokenException", Meaning::Credentials),
    ("IdempotentParameterMismatchException", Meaning::Invalid),
    // A bucket of another region.
    ("IllegalLocationConstraintException", Meaning::Missing),
    ("IncompleteSignature", Meaning::Credentials),
    ("IncompleteSignatureException", Meaning::Credentials),
    ("InternalError", Meaning::Unavailable),
    ("InternalFailure", Meaning::Unavailable),
    ("InternalFailureException", Meaning::Unavailable),
    ("InternalServerError", Meaning::Unavailable),
    ("InternalServerErrorException", Meaning::Unavailable),
    ("InternalServiceError", Meaning::Unavailable),
    ("InternalServiceException", Meaning::Unavailable),
    ("InvalidAccessKeyId", Meaning::Credentials),
    ("InvalidArgumentException", Meaning::Invalid),
    ("InvalidClientTokenId", Meaning::Credentials),
    ("InvalidEndpointException", Meaning::Setup),
    ("InvalidMessageContents", Meaning::Invalid),
    ("InvalidParameter", Meaning::Invalid),
    ("InvalidParameterValue", Meaning::Invalid),
    ("InvalidSecurity", Meaning::Credentials),
    ("InvalidSignatureException", Meaning::Credentials),
    ("InvalidToken", Meaning::Credentials),
    ("ItemCollectionSizeLimitExceededException", Meaning::Invalid),
    ("KMS.AccessDeniedException", Meaning::Key),
    ("KMS.DisabledException", Meaning::Key),
    ("KMS.InvalidKeyUsageException", Meaning::Key),
    ("KMS.InvalidStateException", Meaning::Key),
    ("KMS.KMSInvalidStateException", Meaning::Key),
    ("KMS.NotFoundException", Meaning::Key),
    ("KMS.OptInRequired", Meaning::Key),
    ("KMS.ThrottlingException", Meaning::Throttled),
    ("KMSAccessDenied", Meaning::Key),
    ("KMSAccessDeniedException", Meaning::Key),
    ("KMSDisabled", Meaning::Key),
    ("KMSDisabledException", Meaning::Key),
    ("KMSInvalidState", Meaning::Key),
    ("KMSInvalidStateException", Meaning::Key),
    ("KMSNotFound", Meaning::Key),
    ("KMSNotFoundException", Meaning::Key),
    ("KMSOptInRequired", Meaning::Key),
    ("KMSThrottling", Meaning::Throttled),
    ("KMSThrottlingException", Meaning::Throttled),
    ("KeyTooLongError", Meaning::Invalid),
    ("KmsAccessDenied", Meaning::Key),
    ("KmsDisabled", Meaning::Key),
    ("KmsInvalidKeyUsage", Meaning::Key),
    ("KmsInvalidState", Meaning::Key),
    ("KmsNotFound", Meaning::Key),
    ("KmsOptInRequired", Meaning::Key),
    ("KmsThrottled", Meaning::Throttled),
    ("LimitExceededException", Meaning::Throttled),
    ("MalformedHttpRequestException", Meaning::Invalid),
    ("MissingAuthenticationToken", Meaning::Credentials),
    ("MissingAuthenticationTokenException", Meaning::Credentials),
    ("NoSuchBucket", Meaning::Missing),
    ("NotAuthorized", Meaning::Denied),
    ("NotFound", Meaning::Missing),
    ("OperationAborted", Meaning::Unavailable),
    ("OptInRequired", Meaning::Denied),
    ("ParameterValueInvalid", Meaning::Invalid),
    // A bucket of another region.
    ("PermanentRedirect", Meaning::Missing),
    ("PriorRequestNotComplete", Meaning::Throttled),
    ("ProvisionedThroughputExceededException", Meaning::Throttled),
    ("QueueDoesNotExist", Meaning::Missing),
    ("ReplicatedWriteConflictException", Meaning::Unavailable),
    ("RequestAbortedException", Meaning::Unavailable),
    ("RequestEntityTooLargeException", Meaning::Invalid),
    ("RequestExpired", Meaning::Credentials),
    ("RequestInTheFuture", Meaning::Credentials),
    ("RequestLimitExceeded", Meaning::Throttled),
    ("RequestThrottled", Meaning::Throttled),
    ("RequestThrottledException", Meaning::Throttled),
    ("RequestTimeTooSkewed", Meaning::Credentials),
    ("RequestTimeout", Meaning::Unavailable),
    ("RequestTimeoutException", Meaning::Unavailable),
    // A stream that is being created or deleted.
    ("ResourceInUseException", Meaning::Unavailable),
    ("ResourceNotFoundException", Meaning::Missing),
    ("SerializationException", Meaning::Invalid),
    ("ServiceUnavailable", Meaning::Unavailable),
    ("ServiceUnavailableException", Meaning::Unavailable),
    ("SignatureDoesNotMatch", Meaning::Credentials),
    ("SlowDown", Meaning::Throttled),
    ("Throttled", Meaning::Throttled),
    ("ThrottledException", Meaning::Throttled),
    ("Throttling", Meaning::Throttled),
    ("ThrottlingException", Meaning::Throttled),
    ("TokenRefreshRequired", Meaning::Credentials),
    ("TooManyRequestsException", Meaning::Throttled),
    ("TransactionConflictException", Meaning::Unavailable),
    ("TrimmedDataAccessException", Meaning::PastRetention),
    ("UnknownOperationException", Meaning::Invalid),
    ("UnrecognizedClientException", Meaning::Credentials),
    ("UnsupportedOperation", Meaning::Invalid),
    ("ValidationError", Meaning::Invalid),
    ("ValidationException", Meaning::Invalid),
];

/// A pattern in an error's message.
#[derive(Clone, Copy, Debug)]
enum Pattern {
    Prefix(&'static str),
    /// Ignores case. The text must contain a space, so that it cannot match a quoted stream, shard or table name.
    Contains(&'static str),
    /// KMS as a separate word, or as the service of an action (`kms:Decrypt`) or an ARN, but not as part of a name.
    Kms,
}

/// The meaning of an error with this code, if its message matches the pattern.
struct MessageRule {
    code: &'static str,
    pattern: Pattern,
    meaning: Meaning,
}

const fn rule(code: &'static str, pattern: Pattern, meaning: Meaning) -> MessageRule {
    MessageRule { code, pattern, meaning }
}

/// How DynamoDB begins a validation error about the KMS key of a table.
pub(crate) const KEY_ERROR_PREFIX: &str = "KMS ";

/// Ambiguous codes, which the message decides.
const MESSAGE_RULES: &[MessageRule] = &[
    // "KMS key access denied error: ...", "... is not authorized to perform: kms:Decrypt on resource ...":
    // access is denied to the KMS key of the table, stream, queue or bucket.
    rule("AccessDenied", Pattern::Kms, Meaning::Key),
    rule("AccessDeniedException", Pattern::Kms, Meaning::Key),
    rule("AuthorizationError", Pattern::Kms, Meaning::Key),
    rule("NotAuthorized", Pattern::Kms, Meaning::Key),
    // "KMS key disabled error: ...", "KMS validation error: ...": a table's key is disabled, or is being deleted. Other
    // messages with this code may quote a request, so only their start counts.
    rule("ValidationException", Pattern::Prefix(KEY_ERROR_PREFIX), Meaning::Key),
    // Clock skew, or a delayed request: "Signature expired: 20260101T000000Z is now earlier than ...", "Signature not
    // yet current: ..."
    rule("AccessDenied", Pattern::Prefix("Signature "), Meaning::Credentials),
    rule("AccessDeniedException", Pattern::Prefix("Signature "), Meaning::Credentials),
    rule("ValidationException", Pattern::Prefix("Signature "), Meaning::Credentials),
    rule("InvalidArgumentException", Pattern::Contains("trim horizon"), Meaning::PastRetention),
    rule("InvalidArgumentException", Pattern::Contains("been trimmed"), Meaning::PastRetention),
    // "Shard shardId-000000000007 in stream orders under account 1 does not exist"; a missing stream:
    // "Stream orders under account 1 not found."
    rule("ResourceNotFoundException", Pattern::Prefix("Shard "), Meaning::MissingShard),
    // "The provided key element does not match the schema", "The number of conditions on the keys is
    // invalid", "One or more parameter values were invalid: Type mismatch for key"
    rule("ValidationException", Pattern::Contains("key element"), Meaning::OtherKey),
    rule("ValidationException", Pattern::Contains("conditions on the keys"), Meaning::OtherKey),
    rule("ValidationException", Pattern::Contains("type mismatch for key"), Meaning::OtherKey),
];

/// Classifies a service's error response.
pub(super) fn meaning(code: Option<&str>, message: &str, status: u16) -> Meaning {
    let by_message =
        |code| MESSAGE_RULES.iter().find(|rule| rule.code == code && rule.pattern.matches(message));
    let by_code = |code| CODES.iter().find(|row| row.0 == code);
    let known = code.and_then(|code| match by_message(code) {
        Some(rule) => Some(rule.meaning),
        None => by_code(code).map(|row| row.1),
    });
    known.unwrap_or_else(|| by_status(status))
}

impl Pattern {
    fn matches(self, message: &str) -> bool {
        match self {
            Self::Prefix(text) => message.starts_with(text),
            Self::Contains(text) => message.to_ascii_lowercase().contains(text),
            Self::Kms => message.split(|c: char| !is_name_char(c)).any(is_kms),
        }
    }
}

/// Whether a character can be part of an action, an ARN or a name.
fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_./:*@".contains(c)
}

fn is_kms(word: &str) -> bool {
    let word = word.trim_end_matches(['.', ':']);
    // An action such as `kms:Decrypt` begins with its service.
    let service = Arn::parse(word).map(Arn::service).or_else(|| word.split(':').next());
    service.is_some_and(|service| service.eq_ignore_ascii_case("kms"))
}

/// Classifies a response with an unknown code, or none. A status of 200 gets here if the body is malformed, as a
/// proxy's may be.
fn by_status(status: u16) -> Meaning {
    match status {
        429 => Meaning::Throttled,
        200..=299 | 408 | 500.. => Meaning::Unavailable,
        401 | 403 => Meaning::Denied,
        _ => Meaning::Unknown,
    }
}

/// The reactions to each class, in the order of [`CallKind`].
#[rustfmt::skip]
const REACTIONS: &[(Meaning, [Reaction; 5])] = {
    use Reaction::{Restart, BackOff, Horizon, Position, Retry, Run, Shard, Stream};
    &[
        //                          GetRecords  GetShard-  ListShards,  UpdateItem,  BatchGet-
        //                                      Iterator   Describe...  GetItem      Item
        (Meaning::Throttled,       [BackOff,    BackOff,   BackOff,     BackOff,     BackOff]),
        (Meaning::Unavailable,     [Retry,      Retry,     Retry,       Retry,       Retry]),
        (Meaning::ExpiredIterator, [Restart,    Restart,   Stream,      Run,         Run]),
        (Meaning::ExpiredToken,    [Shard,      Shard,     Restart,     Run,         Run]),
        (Meaning::PastRetention,   [Shard,      Horizon,   Stream,      Shard,       Run]),
        (Meaning::Invalid,         [Shard,      Position,  Stream,      Shard,       Run]),
        (Meaning::MissingShard,    [Shard,      Shard,     Stream,      Run,         Run]),
        (Meaning::Condition,       [Shard,      Shard,     Stream,      Run,         Run]),
        (Meaning::Unknown,         [Shard,      Shard,     Stream,      Run,         Run]),
        (Meaning::Missing,         [Stream,     Stream,    Stream,      Run,         Run]),
        (Meaning::Denied,          [Stream,     Stream,    Stream,      Run,         Run]),
        (Meaning::Key,             [Stream,     Stream,    Stream,      Run,         Run]),
        (Meaning::OtherKey,        [Shard,      Shard,     Stream,      Run,         Run]),
        (Meaning::Credentials,     [Run,        Run,       Run,         Run,         Run]),
        (Meaning::Setup,           [Run,        Run,       Run,         Run,         Run]),
    ]
};

pub(super) fn reaction(meaning: Meaning, call: CallKind) -> Reaction {
    let row = REACTIONS.iter().find(|row| row.0 == meaning);
    // A test checks that every class has a row.
    row.map_or(Reaction::Run, |(_, reactions)| reactions[call as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_sorted() {
        let codes: Vec<&str> = CODES.iter().map(|(code, _)| *code).collect();
        assert!(codes.is_sorted_by(|a, b| a < b), "{codes:?}");
    }

    #[test]
    fn a_known_code_overrides_the_status() {
        for (code, expected) in CODES {
            for status in [400, 403, 500] {
                assert_eq!(meaning(Some(code), "message", status), *expected, "{code} {status}");
            }
        }
    }

    #[test]
    fn an_unknown_code_is_classified_by_status() {
        let rows = [
            (200, Meaning::Unavailable),
            (400, Meaning::Unknown),
            (403, Meaning::Denied),
            (404, Meaning::Unknown),
            (408, Meaning::Unavailable),
            (429, Meaning::Throttled),
            (500, Meaning::Unavailable),
            (503, Meaning::Unavailable),
        ];
        for (status, expected) in rows {
            for code in [None, Some("NewException")] {
                assert_eq!(meaning(code, "message", status), expected, "{code:?} {status}");
            }
        }
    }

    #[test]
    fn the_message_decides_an_ambiguous_code() {
        let rows = [
            (
                "InvalidArgumentException",
                "The sequence number is older than the TRIM HORIZON",
                Meaning::PastRetention,
            ),
            ("InvalidArgumentException", "the record has been trimmed", Meaning::PastRetention),
            // §gap-is-counted: no other invalid argument counts as a gap, whatever the stream is named.
            (
                "InvalidArgumentException",
                "StartingSequenceNumber 7 used in GetShardIterator on shard a in stream trimmed \
                 under account 1 is invalid because it did not come from this stream.",
                Meaning::Invalid,
            ),
            (
                "InvalidArgumentException",
                "must satisfy enum value set: [LATEST, TRIM_HORIZON]",
                Meaning::Invalid,
            ),
            (
                "ResourceNotFoundException",
                "Shard shardId-000000000009 in stream orders under account 1 does not exist",
                Meaning::MissingShard,
            ),
            (
                "ResourceNotFoundException",
                "Stream Shard under account 1 not found.",
                Meaning::Missing,
            ),
            (
                "ValidationException",
                "The provided key element does not match the schema",
                Meaning::OtherKey,
            ),
            (
                "ValidationException",
                "The number of conditions on the keys is invalid",
                Meaning::OtherKey,
            ),
            (
                "ValidationException",
                "One or more parameter values were invalid: Type mismatch for key lease_key",
                Meaning::OtherKey,
            ),
            ("ValidationException", "Invalid UpdateExpression", Meaning::Invalid),
            (
                "AccessDeniedException",
                "KMS key access denied error: no identity-based policy allows it",
                Meaning::Key,
            ),
            (
                "AccessDeniedException",
                "User: arn:aws:sts::1:assumed-role/f/f is not authorized to perform: kms:Decrypt on \
                 resource: arn:aws:kms:eu-west-1:1:key/2 because no policy allows it",
                Meaning::Key,
            ),
            (
                "AccessDenied",
                "The ciphertext refers to a key that may not be used (arn:aws:kms:eu-west-1:1:key/2).",
                Meaning::Key,
            ),
            (
                "ValidationException",
                "KMS key disabled error: com.amazonaws.services.kms.model.DisabledException: ...",
                Meaning::Key,
            ),
            (
                "ValidationException",
                "KMS validation error: com.amazonaws.services.kms.model.NotFoundException: ...",
                Meaning::Key,
            ),
            ("KMS.KMSInvalidStateException", "the key is pending deletion", Meaning::Key),
            // Names that contain "kms".
            ("ValidationException", "Invalid UpdateExpression: near KMS", Meaning::Invalid),
            (
                "AccessDeniedException",
                "User: arn:aws:sts::1:assumed-role/kms/KMS-reader is not authorized to perform: \
                 dynamodb:GetItem on resource: arn:aws:dynamodb:eu-west-1:1:table/kms",
                Meaning::Denied,
            ),
            (
                "AccessDeniedException",
                "not authorized to perform: lambda:InvokeFunction on resource: \
                 arn:aws:lambda:eu-west-1:1:function:kms:live",
                Meaning::Denied,
            ),
            (
                "AccessDeniedException",
                "Signature expired: 20260101T000000Z is now earlier than 20260101T000500Z",
                Meaning::Credentials,
            ),
            ("AccessDeniedException", "User: a is not authorized to perform: b", Meaning::Denied),
        ];
        for (code, message, expected) in rows {
            assert_eq!(meaning(Some(code), message, 400), expected, "{code}: {message}");
        }
    }

    #[test]
    fn every_meaning_has_one_row() {
        let rows = |meaning| REACTIONS.iter().filter(|row| row.0 == meaning).count();
        let meanings =
            CODES.iter().map(|row| row.1).chain(MESSAGE_RULES.iter().map(|rule| rule.meaning));
        for meaning in meanings.chain([Meaning::Setup, Meaning::Unknown]) {
            assert_eq!(rows(meaning), 1, "{meaning:?}");
        }
        for row in REACTIONS {
            assert_eq!(rows(row.0), 1, "{:?}", row.0);
        }
    }
}
