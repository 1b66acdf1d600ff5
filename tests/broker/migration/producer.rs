//! A live producer, on either source, some of whose arrival times step back.

use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_dynamodb::config::{Credentials, SharedCredentialsProvider};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use leasehold::stream::{DynamoStreamsSource, MemoryStream};
use leasehold::time::{Clock, TestClock, Timestamp};
use leasehold::{Aggregate, Broker, Bytes, LeaseStore};
use leasehold_testkit::streams::{Options, Streams, Table};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::support::name;

pub const PRODUCTS: u32 = 40;

/// The key of the two orders whose times step back over [`Plan::swap_at`].
pub const SWAPPED_KEY: &str = "swapped";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Kinesis,
    Table,
}

#[derive(Clone, Debug)]
pub struct Order {
    pub number: u32,
    pub key: String,
    pub put_at: Timestamp,
    /// The arrival time that the service reports.
    pub arrived_at: Timestamp,
}

#[derive(Clone, Default)]
pub struct Plan {
    pub splits_at: Vec<Timestamp>,
    /// Two orders of [`SWAPPED_KEY`] are put just after this time, and the second is stamped before it.
    pub swap_at: Option<Timestamp>,
}

impl Plan {
    /// Each key has three orders, 40 s apart, and then no more, so that no later order hides an old value. Every third
    /// order steps back by up to 30 s, which keeps the times of each key in order.
    fn order(&self, number: u32, put_at: Timestamp) -> Order {
        let usual_key = format!("{}-{}", number / (3 * PRODUCTS), number % PRODUCTS);
        let (key, seconds_back) = match self.swap_at.map(|time| put_at.since(time).as_secs()) {
            Some(1) => (SWAPPED_KEY.to_owned(), 0),
            Some(2) => (SWAPPED_KEY.to_owned(), 3),
            _ if number % 3 == 1 && number > 30 => (usual_key, number * 7 % 30 + 1),
            _ => (usual_key, 0),
        };
        Order { number, key, put_at, arrived_at: put_at - Duration::from_secs(seconds_back.into()) }
    }
}

/// A stream that starts with two shards.
#[derive(Clone)]
pub enum Stream {
    Kinesis {
        stream: MemoryStream,
        clock: Arc<TestClock>,
        /// The open shard for each of eight groups of keys.
        routes: Arc<Mutex<[String; 8]>>,
    },
    Table {
        service: Streams,
        table: Table,
    },
}

impl Stream {
    pub fn new(source: Source, clock: &Arc<TestClock>) -> Self {
        match source {
            Source::Kinesis => {
                let stream = MemoryStream::new(name(), 2, clock.clone());
                let routes = std::array::from_fn(|group| stream.shards().remove(group % 2));
                Self::Kinesis { stream, clock: clock.clone(), routes: Arc::new(Mutex::new(routes)) }
            }
            Source::Table => {
                let epoch = UNIX_EPOCH + clock.wall().since(Timestamp::default());
                let service = Streams::new(Options { epoch: Some(epoch), ..Options::default() });
                Self::Table { table: service.enable("orders", 2), service }
            }
        }
    }

    /// Its name in `LEASEHOLD_STREAMS`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kinesis { .. } => "orders",
            Self::Table { .. } => "dynamodb:orders",
        }
    }

    pub fn broker(&self, leases: impl LeaseStore) -> Broker {
        match self {
            Self::Kinesis { stream, .. } => Broker::new(stream.clone(), leases),
            Self::Table { service, .. } => {
                Broker::new(DynamoStreamsSource::new(&SteppingBack::config(service)), leases)
            }
        }
    }

    /// Puts an order each second, for ever, and adds it to `written`.
    pub async fn produce(self, plan: Plan, clock: Arc<TestClock>, written: Arc<Mutex<Vec<Order>>>) {
        let start = clock.wall();
        for number in 0..u32::MAX {
            let now = start + Duration::from_secs(number.into());
            sleep(now.since(clock.wall())).await;
            if plan.splits_at.contains(&now) {
                self.split();
            }
            let order = plan.order(number, now);
            self.put(&order);
            written.lock().unwrap().push(order);
        }
    }

    fn put(&self, order: &Order) {
        let Order { number, key, .. } = order;
        let kind = if number % 4 < 2 { "buy" } else { "sell" };
        let back = order.put_at.since(order.arrived_at);
        match self {
            Self::Kinesis { stream, clock, routes } => {
                let json = format!(r#"{{"number":{number},"key":"{key}","kind":"{kind}"}}"#);
                let data = match number % 11 {
                    0 => Aggregate::default().user(key, json).seal(),
                    _ => Bytes::from(json),
                };
                let routes = routes.lock().unwrap();
                let group = key.bytes().map(usize::from).sum::<usize>() % routes.len();

                clock.skew(-i64::try_from(back.as_millis()).unwrap());
                stream.put(&routes[group], key, data).unwrap();
                clock.skew(0);
            }
            Self::Table { table, .. } => {
                table.put(json!({
                    "id": { "S": key },
                    "number": { "N": number.to_string() },
                    "kind": { "S": kind },
                    "back": { "N": back.as_secs().to_string() },
                }));
            }
        }
    }

    fn split(&self) {
        match self {
            Self::Kinesis { stream, routes, .. } => {
                let mut routes = routes.lock().unwrap();
                let parent = routes[0].clone();
                let children = stream.split(&parent);
                for (index, route) in routes.iter_mut().filter(|it| **it == parent).enumerate() {
                    route.clone_from(&children[index % 2]);
                }
            }
            Self::Table { table, .. } => drop(table.split(&table.open_shards()[0], 2)),
        }
    }
}

/// Hands the SDK's requests to the stand-in for DynamoDB Streams, whose times never step back, and moves each change's
/// time back by its item's attribute `back`.
#[derive(Clone, Debug)]
struct SteppingBack(Streams);

impl SteppingBack {
    fn config(service: &Streams) -> SdkConfig {
        let connector = SharedHttpConnector::new(Self(service.clone()));
        let credentials = Credentials::new("id", "secret", None, None, "test");
        SdkConfig::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("us-east-1"))
            .endpoint_url("http://127.0.0.1:1")
            .credentials_provider(SharedCredentialsProvider::new(credentials))
            .http_client(http_client_fn(move |_, _| connector.clone()))
            .build()
    }

    fn answer(&self, request: &HttpRequest) -> HttpResponse {
        let target = request.headers().get("x-amz-target").unwrap();
        let reply = self.0.answer(target, request.body().bytes().unwrap());
        let mut body: Value = serde_json::from_slice(&reply.body).unwrap();
        for record in body.get_mut("Records").and_then(Value::as_array_mut).into_iter().flatten() {
            let change = &mut record["dynamodb"];
            let back: f64 = change["NewImage"]["back"]["N"].as_str().unwrap().parse().unwrap();
            let time = &mut change["ApproximateCreationDateTime"];
            *time = json!(time.as_f64().unwrap() - back);
        }

        let status = reply.status.try_into().unwrap();
        let mut response = HttpResponse::new(status, body.to_string().into());
        let now = DateTime::from_secs(DateTime::from(self.0.now()).secs());
        response.headers_mut().insert("date", now.fmt(Format::HttpDate).unwrap());
        response
    }
}

impl HttpConnector for SteppingBack {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let service = self.clone();
        HttpConnectorFuture::new(async move {
            sleep(Duration::from_millis(10)).await;
            Ok(service.answer(&request))
        })
    }
}
