//! Rejected credentials, and clock skew.

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_credential_types::Credentials;
use aws_credential_types::credential_fn::provide_credentials_fn;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, future};
use aws_sdk_kinesis::Client;
use aws_sdk_kinesis::config::{BehaviorVersion, Config, Region};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_runtime_api::http::StatusCode;
use aws_smithy_types::DateTime;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::date_time::Format;
use futures_util::future::join_all;

use super::*;
use crate::aws::no_retries;
use crate::time::{Clock, SystemClock, Timestamp};

/// A provider whose keys are `key-1`, `key-2` and so on. Its first `fails` loads fail.
#[derive(Clone, Debug, Default)]
struct Provider {
    loads: Arc<AtomicUsize>,
    fails: usize,
}

impl ProvideCredentials for Provider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        let number = self.loads.fetch_add(1, Ordering::SeqCst) + 1;
        let keys = match number <= self.fails {
            true => Err(CredentialsError::provider_error("the endpoint said 500")),
            false => {
                let name = format!("key-{number}");
                let end = std::time::SystemTime::now() + Duration::from_secs(3_600);
                Ok(Credentials::new(name, "secret", None, Some(end), "test"))
            }
        };
        future::ProvideCredentials::ready(keys)
    }
}

/// Which requests a service rejects.
#[derive(Clone, Copy, Debug)]
enum Rejects {
    /// All that are not signed with this key.
    KeysBut(&'static str),
    /// Those signed more than five minutes from its own time, which is this many milliseconds ahead of the host's.
    Skewed(i64),
    /// Everything, with this error.
    All(&'static str),
}

#[derive(Clone, Debug)]
struct Service {
    rejects: Rejects,
    called: Arc<AtomicUsize>,
}

impl Service {
    fn new(rejects: Rejects) -> Self {
        Self { rejects, called: Arc::default() }
    }

    fn called(&self) -> usize {
        self.called.load(Ordering::SeqCst)
    }

    fn error_code(&self, request: &HttpRequest, now: Timestamp) -> Option<&'static str> {
        let header = |name| request.headers().get(name).unwrap_or_default();
        let is_signed_with = |keys| header("authorization").contains(&format!("={keys}/"));
        match self.rejects {
            Rejects::KeysBut(keys) if is_signed_with(keys) => None,
            Rejects::KeysBut(_) => Some("UnrecognizedClientException"),
            Rejects::Skewed(_) => {
                let off = signed_at(header("x-amz-date")).as_millis() - now.as_millis();
                (off.abs() > 300_000).then_some("InvalidSignatureException")
            }
            Rejects::All(code) => Some(code),
        }
    }
}

/// `20260101T000000Z`
fn signed_at(date: &str) -> Timestamp {
    let (day, time) = date.split_once('T').unwrap();
    let date = format!(
        "{}-{}-{}T{}:{}:{}",
        &day[..4],
        &day[4..6],
        &day[6..],
        &time[..2],
        &time[2..4],
        &time[4..]
    );
    Timestamp::from_secs(DateTime::from_str(&date, Format::DateTime).unwrap().secs())
}

impl HttpConnector for Service {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        self.called.fetch_add(1, Ordering::SeqCst);
        let ahead = if let Rejects::Skewed(ahead) = self.rejects { ahead } else { 0 };
        let now = SystemClock.wall().shifted(ahead);
        let (status, body) = match self.error_code(&request, now) {
            None => (200, "{}".to_owned()),
            Some(code) => (400, format!(r#"{{"__type":"{code}","message":"no"}}"#)),
        };
        let status = StatusCode::try_from(status).unwrap();
        let mut reply = HttpResponse::new(status, SdkBody::from(body));
        let date = DateTime::from_millis(now.as_millis()).fmt(Format::HttpDate).unwrap();
        reply.headers_mut().insert("date", date);
        HttpConnectorFuture::ready(Ok(reply))
    }
}

struct Fixture {
    client: Client,
    keys: Keys,
}

impl Fixture {
    fn new(provider: &Provider, service: &Service) -> Self {
        let connector = SharedHttpConnector::new(service.clone());
        let keys = Keys::new(None);
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .credentials_provider(provider.clone())
            .identity_cache(keys.clone())
            .retry_config(no_retries())
            .http_client(http_client_fn(move |_, _| connector.clone()));
        Self { client: Client::from_conf(config.build()), keys }
    }

    async fn call(&self) -> Result<(), SdkFailure> {
        let request = self.client.list_shards().stream_name("orders");
        let sent = self.keys.signed(|| request.clone().send()).await;
        sent.map(drop).map_err(|error| SdkFailure::of(&error))
    }
}

fn loads(provider: &Provider) -> usize {
    provider.loads.load(Ordering::SeqCst)
}

#[seeded::test]
async fn rejected_credentials_are_reloaded_once() {
    let provider = Provider::default();
    let service = Service::new(Rejects::KeysBut("key-2"));
    let fixture = Fixture::new(&provider, &service);
    fixture.call().await.unwrap();
    assert_eq!((loads(&provider), service.called()), (2, 2));
    for _ in 0..10 {
        fixture.call().await.unwrap();
    }
    assert_eq!((loads(&provider), service.called()), (2, 12), "no further refusal");
}

#[seeded::test]
async fn concurrent_rejections_share_one_reload() {
    let provider = Provider::default();
    let service = Service::new(Rejects::KeysBut("key-2"));
    let fixture = Fixture::new(&provider, &service);
    let all = join_all((0..100).map(|_| fixture.call())).await;
    assert!(all.iter().all(Result::is_ok), "{all:?}");
    assert_eq!(loads(&provider), 2);
}

#[seeded::test]
async fn clock_skew_is_corrected_after_one_rejection() {
    for minutes in [-60, -10, 10, 60] {
        let service = Service::new(Rejects::Skewed(minutes * 60_000));
        let fixture = Fixture::new(&Provider::default(), &service);
        for _ in 0..5 {
            fixture.call().await.unwrap();
        }
        assert_eq!(service.called(), 6, "{minutes}: only the first call is refused");
    }
}

#[seeded::test]
async fn a_failed_load_is_retried() {
    let provider = Provider { fails: 1, ..Provider::default() };
    let service = Service::new(Rejects::KeysBut("key-2"));
    Fixture::new(&provider, &service).call().await.unwrap();
    assert_eq!((loads(&provider), service.called()), (2, 1));
}

#[seeded::test]
async fn rejections_are_retried_for_two_seconds() {
    let service = Service::new(Rejects::All("InvalidClientTokenId"));
    let fixture = Fixture::new(&Provider::default(), &service);
    let began = Instant::now();
    let failure = fixture.call().await.unwrap_err();
    assert_eq!(failure.code.as_deref(), Some("InvalidClientTokenId"));
    let took = began.elapsed();
    let called = service.called();
    assert!((Duration::from_millis(1_500)..=RETRY_TIME).contains(&took), "{took:?}");
    assert!((5..=15).contains(&called), "{called}");
}

#[seeded::test]
async fn other_errors_are_not_retried() {
    for code in ["AccessDeniedException", "ThrottlingException", "InternalFailure", "NewException"]
    {
        let provider = Provider::default();
        let service = Service::new(Rejects::All(code));
        let failure = Fixture::new(&provider, &service).call().await.unwrap_err();
        assert_eq!(failure.code.as_deref(), Some(code));
        assert_eq!((service.called(), loads(&provider)), (1, 1), "{code}");
    }
}

#[seeded::test]
async fn a_timeout_of_the_identity_cache_is_transient() {
    let provider = provide_credentials_fn(std::future::pending);
    let service = Service::new(Rejects::KeysBut("key-1"));
    let mut fixture = Fixture::new(&Provider::default(), &service);
    let config = fixture.client.config().to_builder().credentials_provider(provider);
    fixture.client = Client::from_conf(config.build());
    let failure = fixture.call().await.unwrap_err();
    assert_eq!(failure.meaning, Meaning::Unavailable, "{failure}");
}

/// A program's own client has the cache of the SDK's latest behaviour version.
#[seeded::test]
async fn a_timeout_of_the_sdks_default_cache_is_transient() {
    let connector = SharedHttpConnector::new(Service::new(Rejects::KeysBut("key-1")));
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .credentials_provider(provide_credentials_fn(std::future::pending))
        .retry_config(no_retries())
        .http_client(http_client_fn(move |_, _| connector.clone()));
    let request = Client::from_conf(config.build()).list_shards().stream_name("orders");
    let failure = SdkFailure::of(&request.send().await.unwrap_err());
    assert_eq!(failure.meaning, Meaning::Unavailable, "{failure}");
}
