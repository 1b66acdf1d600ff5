//! The page on networks lists every host that the SDK resolves for a reader. A new SDK can move a call to another host,
//! and a reader behind a firewall then stops.
//!
//! The HTTP client here answers in memory, so nothing opens a socket or looks up a name.
#![cfg(feature = "cli")]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use leasehold::destination::{Destination, OnFailure, from_settings};
use leasehold::handler::{LambdaTarget, LambdaTargetOptions};
use leasehold::lease::{DynamoLeaseStore, LeaseKey, LeaseStore};
use leasehold::stream::{DynamoStreamsSource, KinesisApi, KinesisSource, Start};
use leasehold::{Batch, Handler, StreamName};
use serde_json::json;

use crate::destinations::{failed, records};

const PAGE: &str = include_str!("../../docs/guides/networks.md");

const ACCOUNT: &str = "123456789012";
const SUFFIX: &str = ".eu-west-1.amazonaws.com";
const SHARD: &str = "shardId-000000000000";
const KINESIS: &str = "arn:aws:kinesis:eu-west-1:123456789012:stream/orders";
const TABLE: &str = "arn:aws:dynamodb:eu-west-1:123456789012:table/orders";
const TABLE_STREAM: &str =
    "arn:aws:dynamodb:eu-west-1:123456789012:table/orders/stream/2026-01-01T00:00:00.000";

/// Records each request's host. It refuses the request, unless a later call needs the reply.
#[derive(Clone, Debug, Default)]
struct Hosts(Arc<Mutex<Vec<String>>>);

impl HttpConnector for Hosts {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let uri: http::Uri = request.uri().parse().unwrap();
        self.0.lock().unwrap().push(uri.host().unwrap().to_owned());

        let target = request.headers().get("x-amz-target").unwrap_or_default();
        let body = String::from_utf8_lossy(request.body().bytes().unwrap_or_default());
        let (status, reply) = match target.rsplit('.').next() {
            Some("DescribeTable") => (200, json!({ "Table": { "LatestStreamArn": TABLE_STREAM } })),
            // An iterator of a table's stream begins with that stream's ARN, from which the SDK takes the host.
            Some("GetShardIterator") if target.starts_with("DynamoDBStreams") => {
                (200, json!({ "ShardIterator": format!("{TABLE_STREAM}|1|AAAA") }))
            }
            Some("GetShardIterator") => (200, json!({ "ShardIterator": "AAAA" })),
            Some("ListShards") if !body.contains("NextToken") => {
                (200, json!({ "Shards": [], "NextToken": "more" }))
            }
            _ => (400, json!({ "__type": "ValidationException" })),
        };
        let response = HttpResponse::new(status.try_into().unwrap(), reply.to_string().into());
        HttpConnectorFuture::ready(Ok(response))
    }
}

impl Hosts {
    /// Makes a `call`, which must send a request. Its result does not matter.
    async fn of<T>(&self, call: impl Future<Output = T>) -> T {
        let before = self.0.lock().unwrap().len();
        let result = call.await;
        assert!(self.0.lock().unwrap().len() > before, "no request after {:?}", self.0);
        result
    }

    async fn read(&self, source: impl KinesisApi, stream: &str) {
        let stream = StreamName::parse(stream).unwrap();
        let _ = self.of(source.describe(&stream)).await;
        let _ = self.of(source.list_shards(&stream)).await;
        let iterator = self.of(source.iterator(&stream, SHARD, &Start::TrimHorizon)).await;
        let _ = self.of(source.records(&stream, &iterator.unwrap(), 1)).await;
    }

    /// In the page's form, such as `ACCOUNT.ddb`.
    fn names(&self) -> BTreeSet<String> {
        let name = |host: &String| {
            let name = host.trim_suffix(SUFFIX);
            name.replace(ACCOUNT, "ACCOUNT").replace("my-bucket", "BUCKET")
        };
        self.0.lock().unwrap().iter().map(name).collect()
    }
}

/// The values of `AWS_ACCOUNT_ID_ENDPOINT_MODE` and `AWS_ENDPOINT_URL_KINESIS`.
#[derive(Clone, Copy, Default)]
struct Variables {
    mode: Option<&'static str>,
    kinesis_url: Option<&'static str>,
}

/// The hosts of all of a reader's calls, with and without an account id in its credentials.
async fn resolved(variables: Variables, kinesis_streams: &[&str]) -> BTreeSet<String> {
    let hosts = Hosts::default();
    let connector = SharedHttpConnector::new(hosts.clone());
    let http = http_client_fn(move |_, _| connector.clone());
    for account in [None, Some(ACCOUNT.into())] {
        let mut keys = Credentials::builder().access_key_id("id").secret_access_key("secret");
        keys.set_account_id(account);
        let mut aws = SdkConfig::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .credentials_provider(SharedCredentialsProvider::new(
                keys.provider_name("test").build(),
            ))
            .http_client(http.clone());
        aws.set_account_id_endpoint_mode(variables.mode.map(|mode| mode.parse().unwrap()));
        let aws = aws.build();

        let mut kinesis = aws_sdk_kinesis::config::Builder::from(&aws);
        kinesis.set_endpoint_url(variables.kinesis_url.map(str::to_owned));
        read_kinesis(&hosts, &aws_sdk_kinesis::Client::from_conf(kinesis.build()), kinesis_streams)
            .await;
        for stream in ["dynamodb:orders", TABLE, TABLE_STREAM] {
            hosts.read(DynamoStreamsSource::new(&aws), stream).await;
        }
        call_other_services(&hosts, &aws).await;
    }
    hosts.names()
}

async fn read_kinesis(hosts: &Hosts, client: &aws_sdk_kinesis::Client, streams: &[&str]) {
    for stream in streams {
        hosts.read(KinesisSource::new(client), stream).await;
    }
    // Enhanced fan-out always uses ARNs.
    if streams.contains(&KINESIS) {
        let consumer = format!("{KINESIS}/consumer/reader:1");
        let by_name = client.describe_stream_consumer().stream_arn(KINESIS).consumer_name("reader");
        let _ = hosts.of(by_name.send()).await;
        let _ = hosts.of(client.describe_stream_consumer().consumer_arn(&consumer).send()).await;
        let _ = hosts.of(client.subscribe_to_shard().consumer_arn(consumer).send()).await;
    }
}

async fn call_other_services(hosts: &Hosts, aws: &SdkConfig) {
    for table in ["leases", TABLE] {
        let store = DynamoLeaseStore::new(aws_sdk_dynamodb::Client::new(aws), table);
        let _ = hosts.of(store.read(&[LeaseKey::shard(None, "orders", SHARD)])).await;
    }

    let lambda = aws_sdk_lambda::Client::new(aws);
    let handler = LambdaTarget::new(&lambda, "worker", LambdaTargetOptions::default());
    let _ = hosts.of(handler.handle(Batch::of_records(records(1, 1)).build())).await;

    for arn in [
        "arn:aws:sqs:eu-west-1:123456789012:failed",
        "arn:aws:sns:eu-west-1:123456789012:failed",
        "arn:aws:s3:::my-bucket",
        "arn:aws:s3:::name.with.dots",
    ] {
        let setting = OnFailure::Destination(arn.parse().unwrap());
        let destination = from_settings(&setting, Some(ACCOUNT), aws).unwrap();
        let _ = hosts.of(destination.put(&failed(records(1, 1)))).await;
    }

    let sts = aws_sdk_sts::Client::new(aws);
    let _ =
        hosts.of(sts.assume_role().role_arn("arn:aws:iam::123456789012:role/read").send()).await;
}

/// The names in the first column of the page's table.
fn listed() -> BTreeSet<String> {
    let cells = PAGE.lines().filter(|line| line.starts_with("| `"));
    let cells = cells.filter_map(|row| row.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// The value that the page gives a variable.
fn advised(variable: &str) -> Option<&'static str> {
    let value = PAGE.lines().find_map(|line| line.strip_prefix(variable)?.strip_prefix('='));
    assert!(value.is_some(), "the page does not set {variable}");
    value
}

#[seeded::test]
async fn page_lists_exactly_the_hosts_that_the_sdk_resolves() {
    let mut hosts = resolved(Variables::default(), &["orders", KINESIS]).await;
    let disabled = Variables { mode: Some("disabled"), ..Variables::default() };
    hosts.extend(resolved(disabled, &["orders", KINESIS]).await);
    assert_eq!(hosts, listed());
}

#[seeded::test]
async fn pages_variables_leave_only_regional_hosts() {
    let mode = advised("AWS_ACCOUNT_ID_ENDPOINT_MODE");
    let kinesis_url = advised("AWS_ENDPOINT_URL_KINESIS");
    let mut regional = listed();
    regional.retain(|host| !host.starts_with("ACCOUNT."));

    assert_eq!(resolved(Variables { mode, kinesis_url: None }, &["orders"]).await, regional);
    assert_eq!(resolved(Variables { mode, kinesis_url }, &["orders", KINESIS]).await, regional);
}
