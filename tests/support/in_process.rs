//! Connects the real SDK to the stand-in for DynamoDB Streams, without a network.

use std::time::Duration;

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_dynamodb::config::{Credentials, SharedCredentialsProvider};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use leasehold_testkit::streams::Streams;
use tokio::time::sleep;

/// Hands the SDK's requests to the stand-in.
#[derive(Clone, Debug)]
struct InProcess(Streams);

impl HttpConnector for InProcess {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let service = self.0.clone();
        HttpConnectorFuture::new(async move {
            sleep(Duration::from_millis(10)).await;
            let target = request.headers().get("x-amz-target").unwrap();
            let reply = service.answer(target, request.body().bytes().unwrap());
            let mut response =
                HttpResponse::new(reply.status.try_into().unwrap(), reply.body.into());
            let now = DateTime::from_secs(DateTime::from(service.now()).secs());
            response.headers_mut().insert("date", now.fmt(Format::HttpDate).unwrap());
            Ok(response)
        })
    }
}

/// The configuration of clients whose calls `service` answers after 10 ms.
pub fn config(service: &Streams) -> SdkConfig {
    let connector = SharedHttpConnector::new(InProcess(service.clone()));
    let credentials = Credentials::new("id", "secret", None, None, "test");
    SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("us-east-1"))
        .endpoint_url("http://127.0.0.1:1")
        .credentials_provider(SharedCredentialsProvider::new(credentials))
        .http_client(http_client_fn(move |_, _| connector.clone()))
        .build()
}
