//! Collectors on loopback: one that decodes OTLP/HTTP, and several that fail.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::serve::ListenerExt;
use leasehold_testkit::wait::until;
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::{
    HistogramDataPoint, Metric, metric, number_data_point,
};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use prost::Message;
use serde_json::Value;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::task::AbortOnDropHandle;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    Accepts,
    /// Reads requests and never answers.
    Silent,
    /// Refuses connections.
    Down,
    Unauthorized,
    /// Answers 200, but rejects three spans or points of each export.
    RejectsSome,
}

#[derive(Clone)]
pub struct Export {
    pub path: String,
    pub headers: HeaderMap,
    /// Decompressed.
    pub body: Vec<u8>,
}

/// One data point of a metric.
#[derive(Debug)]
pub struct Point {
    pub value: i64,
    pub unit: String,
    pub is_gauge: bool,
    pub attributes: Value,
}

pub struct Collector {
    pub url: String,
    exports: Arc<Mutex<Vec<Export>>>,
    connections: Arc<AtomicUsize>,
    _server: AbortOnDropHandle<()>,
}

impl Collector {
    pub fn start(behaviour: Behaviour) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let exports = Arc::new(Mutex::new(Vec::new()));
        let connections = Arc::new(AtomicUsize::new(0));
        let server = match behaviour {
            // A bound socket that does not listen keeps the port from other tests.
            Behaviour::Down => tokio::spawn(async move {
                let _socket = socket;
                std::future::pending().await
            }),
            _ => tokio::spawn(serve(
                socket.listen(16).unwrap(),
                behaviour,
                exports.clone(),
                connections.clone(),
            )),
        };
        Self { url, exports, connections, _server: AbortOnDropHandle::new(server) }
    }

    pub fn exports(&self) -> Vec<Export> {
        self.exports.lock().unwrap().clone()
    }

    /// How many connections have been accepted.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    fn decoded<T: Message + Default>(&self, path: &str) -> Vec<T> {
        let exports = self.exports().into_iter().filter(|export| export.path == path);
        exports.map(|export| T::decode(&export.body[..]).expect("valid protobuf")).collect()
    }

    fn resource_spans(&self) -> impl Iterator<Item = ResourceSpans> {
        let requests = self.decoded::<ExportTraceServiceRequest>("/v1/traces");
        requests.into_iter().flat_map(|request| request.resource_spans)
    }

    /// The attributes of the process that sent the first span.
    pub fn resource(&self) -> Value {
        let first = self.resource_spans().next().expect("a span was exported");
        object(&first.resource.unwrap().attributes)
    }

    pub fn all_spans(&self) -> Vec<Span> {
        let scopes = self.resource_spans().flat_map(|resource| resource.scope_spans);
        scopes.flat_map(|scope| scope.spans).collect()
    }

    pub fn spans(&self, name: &str) -> Vec<Span> {
        self.all_spans().into_iter().filter(|span| span.name == name).collect()
    }

    fn metric_exports(&self) -> impl Iterator<Item = Vec<Metric>> {
        self.decoded("/v1/metrics").into_iter().map(|request: ExportMetricsServiceRequest| {
            let scopes = request.resource_metrics.into_iter().flat_map(|all| all.scope_metrics);
            scopes.flat_map(|scope| scope.metrics).collect()
        })
    }

    /// For each export of metrics, its counters and gauges by name. The tests read one stream, so each has one point.
    pub fn samples(&self) -> Vec<BTreeMap<String, Point>> {
        self.metric_exports().map(|all| all.into_iter().filter_map(point).collect()).collect()
    }

    /// The same without the first export, which has only zeros.
    pub fn metrics(&self) -> Vec<BTreeMap<String, Point>> {
        self.samples().into_iter().skip(1).collect()
    }

    /// The unit and the points of a histogram in the last export.
    pub fn histogram(&self, name: &str) -> (String, Vec<HistogramDataPoint>) {
        let mut last = self.metric_exports().last().expect("an export").into_iter();
        match last.find(|metric| metric.name == name) {
            Some(Metric { unit, data: Some(metric::Data::Histogram(histogram)), .. }) => {
                (unit, histogram.data_points)
            }
            other => panic!("{name}: {other:?}"),
        }
    }

    pub async fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        until(what, async || is_so(self)).await;
    }
}

async fn serve(
    listener: TcpListener,
    behaviour: Behaviour,
    exports: Arc<Mutex<Vec<Export>>>,
    connections: Arc<AtomicUsize>,
) {
    let listener = listener.tap_io(move |_| {
        connections.fetch_add(1, Ordering::SeqCst);
    });
    let receive = async move |uri: Uri, headers: HeaderMap, sent: Bytes| {
        let mut body = sent.to_vec();
        if headers.get("content-encoding").is_some_and(|encoding| encoding == "gzip") {
            body.clear();
            flate2::read::GzDecoder::new(&sent[..]).read_to_end(&mut body).unwrap();
        }
        exports.lock().unwrap().push(Export { path: uri.path().to_owned(), headers, body });
        let status = match behaviour {
            Behaviour::Silent => std::future::pending().await,
            Behaviour::Unauthorized => StatusCode::UNAUTHORIZED,
            _ => StatusCode::OK,
        };
        (status, [("content-type", "application/x-protobuf")], response(behaviour, uri.path()))
    };
    let router = Router::new().fallback(move |uri, headers, sent| {
        let receive = receive.clone();
        async move { receive(uri, headers, sent).await }
    });
    axum::serve(listener, router).await.unwrap();
}

fn response(behaviour: Behaviour, path: &str) -> Vec<u8> {
    if behaviour != Behaviour::RejectsSome {
        return Vec::new();
    }
    // A collector's message may echo a credential.
    let error_message = "invalid for hunter2".to_owned();
    if path == "/v1/traces" {
        let partial = ExportTracePartialSuccess { rejected_spans: 3, error_message };
        return ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec();
    }
    let partial = ExportMetricsPartialSuccess { rejected_data_points: 3, error_message };
    ExportMetricsServiceResponse { partial_success: Some(partial) }.encode_to_vec()
}

fn point(metric: Metric) -> Option<(String, Point)> {
    let (points, is_gauge) = match metric.data {
        Some(metric::Data::Sum(sum)) if sum.is_monotonic => (sum.data_points, false),
        Some(metric::Data::Gauge(gauge)) => (gauge.data_points, true),
        Some(metric::Data::Histogram(_)) => return None,
        other => panic!("{}: {other:?}", metric.name),
    };
    let [point] = &points[..] else { panic!("{}: {points:?}", metric.name) };
    let Some(number_data_point::Value::AsInt(value)) = point.value else { panic!("{point:?}") };
    let attributes = object(&point.attributes);
    Some((metric.name, Point { value, unit: metric.unit, is_gauge, attributes }))
}

/// Attributes as a JSON object.
pub fn object(attributes: &[KeyValue]) -> Value {
    let entry = |attribute: &KeyValue| {
        let value = match attribute.value.clone().and_then(|value| value.value) {
            Some(any_value::Value::StringValue(text)) => Value::from(text),
            Some(any_value::Value::IntValue(number)) => Value::from(number),
            other => panic!("{}: {other:?}", attribute.key),
        };
        (attribute.key.clone(), value)
    };
    Value::Object(attributes.iter().map(entry).collect())
}
