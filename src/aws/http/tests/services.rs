//! What HTTP/2 failures mean to the callers, with this crate's client and with the SDK's default one.

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use h2::Reason;

use super::*;
use crate::aws::{Meaning, SdkFailure, no_retries};
use crate::handler::testing::{batch, plain};
use crate::handler::{FailureKind, Handler, LambdaTarget, LambdaTargetOptions};
use crate::lease::{DynamoLeaseStore, LeaseKey, LeaseStore, StoreErrorKind};
use crate::source::{KinesisApi, KinesisSource, SourceErrorKind, StreamName};

/// Failures after which the request may have run.
const INTERRUPTIONS: [Action; 7] = [
    Action::Reset(Reason::INTERNAL_ERROR),
    Action::Reset(Reason::CANCEL),
    Action::Reset(Reason::NO_ERROR),
    Action::Reset(Reason::ENHANCE_YOUR_CALM),
    Action::ResetInBody(200, Reason::INTERNAL_ERROR),
    Action::GoAwayAfter,
    Action::Disconnect,
];

impl Scene {
    /// A scene with this crate's client, and one with the SDK's.
    async fn with_each_client() -> [Self; 2] {
        let mut scene = Self::new(HTTP2).await;
        let trusted = TrustStore::empty().with_pem_certificate(scene.server.certificate.pem());
        scene.client = aws_smithy_http_client::Builder::new()
            .tls_provider(Provider::Rustls(CryptoMode::AwsLc))
            .tls_context(TlsContext::builder().with_trust_store(trusted).build().unwrap())
            .build_https();
        [Self::new(HTTP2).await, scene]
    }

    pub(super) fn aws(&self) -> SdkConfig {
        let credentials = Credentials::new("id", "secret", None, None, "test");
        SdkConfig::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .credentials_provider(SharedCredentialsProvider::new(credentials))
            .endpoint_url(self.server.url())
            .retry_config(no_retries())
            .http_client(self.client.clone())
            .build()
    }

    /// Invokes a function, and returns how that failed.
    async fn invoke(&self, timeout: Option<Duration>) -> Option<FailureKind> {
        let options = LambdaTargetOptions { timeout, ..LambdaTargetOptions::default() };
        let target =
            LambdaTarget::new(&aws_sdk_lambda::Client::new(&self.aws()), "orders", options);
        let handled = tokio::time::timeout(TIMEOUT, target.handle(batch([plain(1)]))).await;
        handled.expect("the handler does not wait").err().map(|error| error.kind())
    }
}

/// So long that a test fails if the handler waits for the function to end.
const FUNCTION_TIMEOUT: Option<Duration> = Some(Duration::from_secs(900));

#[seeded::test]
async fn a_refused_invocation_is_resent() {
    let scene = Scene::new(HTTP2).await;
    scene.server.script(REFUSALS);
    assert_eq!(scene.invoke(FUNCTION_TIMEOUT).await, None);
    assert_eq!(scene.server.seen().requests, [0, 1, 2]);
}

#[seeded::test]
async fn an_invocation_that_stays_refused_is_not_an_attempt() {
    for refusal in REFUSALS {
        for scene in Scene::with_each_client().await {
            scene.server.script([refusal; 100]);
            let failure = scene.invoke(FUNCTION_TIMEOUT).await;
            assert_eq!(failure, Some(FailureKind::NotTried), "{refusal:?} {:?}", scene.client);
        }
    }
}

#[seeded::test]
async fn a_refused_invocation_that_cannot_reconnect_is_not_an_attempt() {
    let scene = Scene::new(HTTP2).await;
    scene.call().await.unwrap();
    scene.server.accept_tls(false);
    scene.server.script([Action::GoAwayBefore]);
    let reconnecting = async {
        scene.server.until(|seen| seen.connections == 2).await;
        scene.time.release();
    };
    let (failure, ()) = tokio::join!(scene.invoke(FUNCTION_TIMEOUT), reconnecting);
    assert_eq!(failure, Some(FailureKind::NotTried));
}

#[seeded::test]
async fn an_invocation_that_may_have_run_is_an_attempt() {
    for action in INTERRUPTIONS {
        for scene in Scene::with_each_client().await {
            scene.server.script([action]);
            assert_eq!(scene.invoke(None).await, Some(FailureKind::Failed), "{action:?}");
        }
        let scene = Scene::new(HTTP2).await;
        scene.server.script([Action::GoAwayBefore, action]);
        assert_eq!(scene.invoke(None).await, Some(FailureKind::Failed), "resent, {action:?}");
    }
}

#[seeded::test]
async fn a_throttled_invocation_is_not_an_attempt_even_if_the_body_is_lost() {
    for scene in Scene::with_each_client().await {
        scene.server.script([Action::ResetInBody(429, Reason::INTERNAL_ERROR)]);
        assert_eq!(scene.invoke(FUNCTION_TIMEOUT).await, Some(FailureKind::Throttled));
    }
}

#[seeded::test]
async fn an_interrupted_call_is_transient_for_every_service() {
    let stream = StreamName::parse("orders").unwrap();
    let keys = [LeaseKey::shard(None, "orders", "shardId-000000000000")];
    let cut_error = Action::ResetInBody(400, Reason::INTERNAL_ERROR);
    for action in INTERRUPTIONS.into_iter().chain(REFUSALS).chain([cut_error]) {
        for scene in Scene::with_each_client().await {
            scene.server.script([action; 100]);
            let aws = scene.aws();

            let source = KinesisSource::new(&aws_sdk_kinesis::Client::new(&aws));
            let error = source.records(&stream, "iterator", 1).await.unwrap_err();
            assert_eq!(error.kind(), SourceErrorKind::Unavailable, "{action:?}: {error}");

            let store = DynamoLeaseStore::new(aws_sdk_dynamodb::Client::new(&aws), "leases");
            let error = store.read(&keys).await.unwrap_err();
            assert_eq!(error.kind(), StoreErrorKind::Unavailable, "{action:?}: {error}");

            let message = aws_sdk_sqs::Client::new(&aws).send_message().queue_url("queue");
            let publish = aws_sdk_sns::Client::new(&aws).publish();
            let object = aws_sdk_s3::Client::new(&aws).put_object().bucket("bucket").key("key");
            for failure in [
                SdkFailure::of(&message.message_body("text").send().await.unwrap_err()),
                SdkFailure::of(&publish.message("text").send().await.unwrap_err()),
                SdkFailure::of(&object.body(vec![1].into()).send().await.unwrap_err()),
            ] {
                assert_eq!(failure.meaning, Meaning::Unavailable, "{action:?}: {failure}");
            }
        }
    }
}
