//! The effect of every known Kinesis and DynamoDB error on every call that a run makes. The real
//! client parses each HTTP reply, and the resulting error is injected into a run with two streams
//! of two shards each (§faults-by-class).

mod failing;
mod replies;

use std::time::Duration;

use failing::{Fault, check};
use replies::{Reply, of_dynamo, of_kinesis};
use tokio::time::Instant;

const STREAMS: [&str; 2] = ["orders", "payments"];

/// The expected effect of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The run continues, and nothing is lost.
    Goes,
    /// The run continues, and counts a throttle.
    BacksOff,
    /// The run continues with a new iterator.
    Reopens,
    /// The run continues from the trim horizon, and counts a gap.
    Horizon,
    /// The shard fails; all others are read.
    Shard,
    /// The stream fails; the other one is read.
    Stream,
    /// The run fails long before its deadline.
    Run,
}
use End::{BacksOff, Goes, Horizon, Reopens, Run as Whole, Shard as OneShard, Stream as OneStream};

const GONE: &str = "Shard shardId-000000000000 in stream orders under account 1 does not exist";

/// Error codes, their message, and their effect in `GetRecords`, in `GetShardIterator`, and in
/// `ListShards` or `DescribeStreamSummary`.
const KINESIS: &[(&[&str], &str, [End; 3])] = &[
    (
        &[
            "ProvisionedThroughputExceededException",
            "LimitExceededException",
            "ThrottlingException",
            "KMSThrottlingException",
            "RequestLimitExceeded",
            "SlowDown",
        ],
        "slower",
        [BacksOff, BacksOff, BacksOff],
    ),
    (
        &[
            "InternalFailure",
            "InternalFailureException",
            "InternalServerError",
            "ServiceUnavailable",
            "ServiceUnavailableException",
            "RequestTimeoutException",
            "RequestAbortedException",
            "ResourceInUseException",
        ],
        "later",
        [Goes, Goes, Goes],
    ),
    (&["ExpiredIteratorException"], "old", [Reopens, Goes, OneStream]),
    (&["ExpiredNextTokenException"], "old", [OneShard, OneShard, Goes]),
    (&["InvalidArgumentException"], "older than the trim horizon", [OneShard, Horizon, OneStream]),
    (
        &["InvalidArgumentException", "ValidationException", "ValidationError"],
        "wrong",
        [OneShard, OneShard, OneStream],
    ),
    (&["ResourceNotFoundException"], GONE, [OneShard, OneShard, OneStream]),
    (&["NewException", "UnknownOperationException"], "odd", [OneShard, OneShard, OneStream]),
    (
        &[
            "ResourceNotFoundException",
            "AccessDeniedException",
            "NotAuthorized",
            "OptInRequired",
            "KMSAccessDeniedException",
            "KMSDisabledException",
            "KMSInvalidStateException",
            "KMSNotFoundException",
            "KMSOptInRequired",
        ],
        "no",
        [OneStream, OneStream, OneStream],
    ),
    (
        &[
            "ExpiredTokenException",
            "IncompleteSignature",
            "InvalidSignatureException",
            "MissingAuthenticationTokenException",
            "RequestExpired",
            "UnrecognizedClientException",
        ],
        "who",
        [Whole, Whole, Whole],
    ),
];

/// The same for `UpdateItem` and `BatchGetItem`. A failed condition is not an error: see
/// `tests/aws_clients/lease_faults`.
const DYNAMO: &[(&[&str], &str, [End; 2])] = &[
    (
        &[
            "ProvisionedThroughputExceededException",
            "RequestLimitExceeded",
            "ThrottlingException",
            "LimitExceededException",
        ],
        "slower",
        [BacksOff, BacksOff],
    ),
    (
        &[
            "InternalServerError",
            "InternalFailure",
            "ServiceUnavailable",
            "ReplicatedWriteConflictException",
            "TransactionConflictException",
            "RequestTimeoutException",
        ],
        "later",
        [Goes, Goes],
    ),
    (
        &["ValidationException", "ItemCollectionSizeLimitExceededException"],
        "wrong",
        [OneShard, Whole],
    ),
    (&["ValidationException"], "The provided key element does not match", [Whole, Whole]),
    (
        &[
            "ResourceNotFoundException",
            "AccessDeniedException",
            "KMSAccessDeniedException",
            "UnrecognizedClientException",
            "ExpiredTokenException",
            "NewException",
        ],
        "no",
        [Whole, Whole],
    ),
];

/// The effect of an unknown error code by HTTP status: in Kinesis (columns as in [`KINESIS`]), and
/// in any DynamoDB call.
const UNLISTED: &[(u16, [End; 3], End)] = &[
    (400, [OneShard, OneShard, OneStream], Whole),
    (403, [OneStream, OneStream, OneStream], Whole),
    (404, [OneShard, OneShard, OneStream], Whole),
    (408, [Goes, Goes, Goes], Goes),
    (409, [OneShard, OneShard, OneStream], Whole),
    (413, [OneShard, OneShard, OneStream], Whole),
    (429, [BacksOff, BacksOff, BacksOff], BacksOff),
    (500, [Goes, Goes, Goes], Goes),
    (502, [Goes, Goes, Goes], Goes),
    (503, [Goes, Goes, Goes], Goes),
    (504, [Goes, Goes, Goes], Goes),
];

/// The Kinesis calls, each with its column in the tables above.
const KINESIS_CALLS: [(&str, usize); 4] =
    [("GetRecords", 0), ("GetShardIterator", 1), ("ListShards", 2), ("DescribeStreamSummary", 2)];

/// The DynamoDB calls, each with its column in [`DYNAMO`].
const DYNAMO_CALLS: [(&str, usize); 2] = [("UpdateItem", 0), ("BatchGetItem", 1)];

/// Codes that reject a request's signature, credentials or time.
const REFUSALS: &[&str] = &[
    "AuthFailure",
    "ExpiredToken",
    "ExpiredTokenException",
    "IncompleteSignature",
    "IncompleteSignatureException",
    "InvalidAccessKeyId",
    "InvalidClientTokenId",
    "InvalidSecurity",
    "InvalidSignatureException",
    "InvalidToken",
    "MissingAuthenticationToken",
    "MissingAuthenticationTokenException",
    "RequestExpired",
    "RequestInTheFuture",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
    "UnrecognizedClientException",
];

/// A plausible HTTP status for the code. Known codes are classified without it.
fn status(code: &str) -> u16 {
    if code.starts_with("Internal") { 500 } else { 400 }
}

/// Checks that a run ends as `end` says when a Kinesis call gets this reply.
async fn check_kinesis_reply(call: &'static str, reply: Reply, what: &str, end: End) {
    let error = of_kinesis(call, &[reply]).await.unwrap_err();
    check(Fault::Source { call, error, end }, &format!("{call}: {what}: {end:?}")).await;
}

/// Checks that a run ends as `end` says when a DynamoDB call gets this reply.
async fn check_dynamo_reply(call: &'static str, reply: Reply, what: &str, end: End) {
    let error = of_dynamo(call, &[reply]).await.unwrap_err();
    check(Fault::Store { call, error, end }, &format!("{call}: {what}: {end:?}")).await;
}

#[seeded::test]
async fn each_kinesis_error_has_its_expected_effect() {
    for (codes, message, ends) in KINESIS {
        for code in *codes {
            for (call, place) in KINESIS_CALLS {
                let reply = Reply::Fails(status(code), code, message);
                check_kinesis_reply(call, reply, &format!("{code}: {message}"), ends[place]).await;
            }
        }
    }
}

#[seeded::test]
async fn each_dynamodb_error_has_its_expected_effect() {
    for (codes, message, ends) in DYNAMO {
        for code in *codes {
            for (call, place) in DYNAMO_CALLS {
                let reply = Reply::Fails(status(code), code, message);
                check_dynamo_reply(call, reply, &format!("{code}: {message}"), ends[place]).await;
            }
        }
    }
}

#[seeded::test]
async fn unknown_error_code_is_classified_by_http_status() {
    for (status, kinesis, dynamo) in UNLISTED {
        let reply = Reply::Fails(*status, "BrandNewException", "new");
        for (call, place) in KINESIS_CALLS {
            check_kinesis_reply(call, reply, &status.to_string(), kinesis[place]).await;
        }
        for (call, _) in DYNAMO_CALLS {
            check_dynamo_reply(call, reply, &status.to_string(), *dynamo).await;
        }
    }
}

/// The retry is signed again (§sign-again).
#[seeded::test]
async fn every_call_survives_one_rejected_signature() {
    for code in REFUSALS {
        for status in [400, 401, 403] {
            let replies = [Reply::Fails(status, code, "who"), Reply::Good];
            for (call, _) in KINESIS_CALLS {
                let answer = of_kinesis(call, &replies).await;
                answer.unwrap_or_else(|error| panic!("{call}: {status} {code}: {error}"));
            }
            for call in ["UpdateItem", "UpdateItem of a stream's row", "GetItem", "BatchGetItem"] {
                let answer = of_dynamo(call, &replies).await;
                answer.unwrap_or_else(|error| panic!("{call}: {status} {code}: {error}"));
            }
        }
    }
}

/// Invalid credentials are reported after two seconds of retries.
#[seeded::test]
async fn persistent_signature_rejection_is_reported_within_seconds() {
    for code in REFUSALS {
        let began = Instant::now();
        let replies = [Reply::Fails(403, code, "who")];
        let error = of_kinesis("GetRecords", &replies).await.unwrap_err().to_string();
        assert!(
            error.contains("found no valid AWS credentials") && error.contains(code),
            "{error}"
        );
        let error = of_dynamo("UpdateItem", &replies).await.unwrap_err().to_string();
        assert!(
            error.contains("found no valid AWS credentials") && error.contains(code),
            "{error}"
        );
        let took = began.elapsed();
        // Two seconds for the read, and one for the write, whose caller times out after 1.5 s.
        assert!((Duration::from_secs(2)..=Duration::from_secs(3)).contains(&took), "{took:?}");
    }
}
