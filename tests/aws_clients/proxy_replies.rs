//! Both sources against a proxy's pages of HTML (§faults-by-class).

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_kinesis::config::{Credentials, SharedCredentialsProvider};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_types::body::SdkBody;
use leasehold::stream::{
    DynamoStreamsSource, KinesisApi, KinesisSource, SourceError, SourceErrorKind, Start,
};

const TABLE_STREAM: &str =
    "arn:aws:dynamodb:eu-west-1:123456789012:table/orders/stream/2026-01-01T00:00:00.000";

/// Answers every request with this status and body.
#[derive(Clone, Copy, Debug)]
struct Proxy(u16, &'static str);

impl HttpConnector for Proxy {
    fn call(&self, _: HttpRequest) -> HttpConnectorFuture {
        let reply = HttpResponse::new(self.0.try_into().unwrap(), SdkBody::from(self.1));
        HttpConnectorFuture::ready(Ok(reply))
    }
}

/// The errors of all reads of both sources.
async fn errors(proxy: Proxy) -> Vec<SourceError> {
    let keys = Credentials::new("id", "secret", None, None, "test");
    let config = SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .endpoint_url("http://127.0.0.1:1")
        .credentials_provider(SharedCredentialsProvider::new(keys))
        .http_client(http_client_fn(move |_, _| SharedHttpConnector::new(proxy)))
        .build();
    let kinesis = KinesisSource::new(&aws_sdk_kinesis::Client::new(&config));
    let table = DynamoStreamsSource::new(&config);
    let sources: [(&dyn KinesisApi, _); 2] = [(&kinesis, "orders"), (&table, TABLE_STREAM)];

    let mut errors = Vec::new();
    for (source, stream) in sources {
        let stream = &stream.parse().unwrap();
        errors.push(source.records(stream, "shard iterator", 10).await.unwrap_err());
        errors.push(source.iterator(stream, "shard", &Start::TrimHorizon).await.unwrap_err());
        errors.push(source.describe(stream).await.unwrap_err());
        errors.push(source.list_shards(stream).await.unwrap_err());
    }
    errors
}

#[seeded::test]
async fn a_reply_without_an_error_code_is_retried() {
    for proxy in [Proxy(400, "<html>"), Proxy(404, "<html>"), Proxy(404, ""), Proxy(302, "<a>")] {
        for error in errors(proxy).await {
            assert_eq!(error.kind(), SourceErrorKind::Unavailable, "{error}");
            assert!(error.to_string().contains(&format!("HTTP status {}", proxy.0)), "{error}");
        }
    }
}

#[seeded::test]
async fn a_denial_without_an_error_code_mentions_a_proxy() {
    for error in errors(Proxy(403, "<html>")).await {
        assert_eq!(error.kind(), SourceErrorKind::Stream, "{error}");
        assert!(error.to_string().contains("a proxy may have sent it"), "{error}");
    }
}

#[seeded::test]
async fn an_unknown_error_code_is_not_retried() {
    for error in errors(Proxy(400, r#"{"__type":"NewException"}"#)).await {
        assert!(!error.is_transient() && !error.to_string().contains("proxy"), "{error}");
    }
}

#[seeded::test]
async fn an_error_page_is_reported_by_its_status_and_message() {
    for (proxy, message) in [
        (Proxy(502, "<html>Bad Gateway</html>"), ""),
        (Proxy(503, ""), ""),
        (Proxy(404, "<html>"), ""),
        (Proxy(502, r#"{"message":"no healthy upstream"}"#), ": no healthy upstream"),
    ] {
        let status = proxy.0;
        let expected =
            format!("HTTP status {status} without an AWS error code{message}; a proxy may");
        for error in errors(proxy).await {
            assert_eq!(error.kind(), SourceErrorKind::Unavailable, "{error}");
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
}

#[seeded::test]
async fn a_malformed_success_keeps_the_parsers_complaint() {
    for error in errors(Proxy(200, "<html>")).await {
        let complaints = ["expected object", "unexpected token '<'"];
        assert!(complaints.iter().any(|it| error.to_string().contains(it)), "{error}");
    }
}
