//! The trace context that a target function receives, and the messaging conventions.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::http::HeaderMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::collector::{Behaviour, Collector, object};
use super::{ENDPOINT, function, run, wait_if_the_flush_timed_out, world_with};
use crate::processes::STREAM;

/// The decoded client context of an Invoke request.
pub fn client_context(headers: &HeaderMap) -> Option<String> {
    let encoded = headers.get("x-amz-client-context")?;
    Some(String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap())
}

pub async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

/// Delivers one batch of ten records. Returns the client context and the X-Ray header of its call.
async fn deliver(
    collector: &Collector,
    variables: &[(&str, &str)],
) -> (Option<Value>, Option<String>) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let received = calls.clone();
    let lambda = serve(Router::new().fallback(async move |headers: HeaderMap, _: Bytes| {
        received.lock().unwrap().push(headers);
        "null"
    }));
    let world = world_with(1, 10).await;
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("LEASEHOLD_HANDLER", "lambda:target"),
        ("AWS_ENDPOINT_URL_LAMBDA", &lambda.await),
    ]);
    let function = function.envs(variables.iter().copied()).spawn().await;
    run(&function, "run").await;
    if variables.iter().all(|(name, _)| !name.starts_with("OTEL_TRACES")) {
        wait_if_the_flush_timed_out(&function, collector, 1).await;
    } else {
        collector.until("metrics", |all| !all.metrics().is_empty()).await;
    }
    let [headers] = &calls.lock().unwrap().clone()[..] else { panic!("one call was expected") };
    let context = client_context(headers).map(|text| serde_json::from_str(&text).unwrap());
    (context, headers.get("x-amzn-trace-id").map(|value| value.to_str().unwrap().to_owned()))
}

#[tokio::test]
async fn the_target_gets_the_batchs_traceparent_and_the_xray_header_only_on_request() {
    for (propagators, has_traceparent, has_xray) in
        [("", true, false), ("tracecontext,xray", true, true), ("none", false, false)]
    {
        let collector = Collector::start(Behaviour::Accepts);
        let (context, xray) = deliver(&collector, &[("OTEL_PROPAGATORS", propagators)]).await;
        let batch = collector.spans("batch").pop().unwrap();
        let (trace, span) = (hex::encode(&batch.trace_id), hex::encode(&batch.span_id));
        let expected = json!({"custom": {"traceparent": format!("00-{trace}-{span}-01")}});
        assert_eq!(context, has_traceparent.then_some(expected), "{propagators}");
        let expected = format!("Root=1-{}-{};Parent={span};Sampled=1", &trace[..8], &trace[8..]);
        assert_eq!(xray, has_xray.then_some(expected), "{propagators}");
    }
}

#[tokio::test]
async fn an_unsampled_batch_is_passed_on_as_unsampled() {
    let collector = Collector::start(Behaviour::Accepts);
    let (context, _) = deliver(&collector, &[("OTEL_TRACES_SAMPLER", "always_off")]).await;
    let context = context.unwrap();
    assert!(context["custom"]["traceparent"].as_str().unwrap().ends_with("-00"), "{context}");
}

#[tokio::test]
async fn without_traces_nothing_is_passed_on_but_durations_are_exported() {
    let collector = Collector::start(Behaviour::Accepts);
    let variables = [("OTEL_TRACES_EXPORTER", "none"), ("OTEL_PROPAGATORS", "tracecontext,xray")];
    assert_eq!(deliver(&collector, &variables).await, (None, None));
    let (_, points) = collector.histogram("messaging.process.duration");
    assert_eq!(object(&points[0].attributes)["messaging.consumer.group.name"], "default");
}

#[tokio::test]
async fn a_call_follows_the_messaging_conventions() {
    let collector = Collector::start(Behaviour::Accepts);
    deliver(&collector, &[("LEASEHOLD_NAMESPACE", "billing")]).await;
    let shared = json!({
        "messaging.system": "aws_kinesis",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": STREAM,
        "messaging.consumer.group.name": "billing",
    });
    let span = object(&collector.spans("batch")[0].attributes);
    for (name, value) in shared.as_object().unwrap() {
        assert_eq!(&span[name], value, "{name}");
    }
    assert_eq!(span["messaging.destination.partition.id"], "shardId-000000000000");
    assert_eq!(span["messaging.batch.message_count"], 10);

    let (unit, points) = collector.histogram("messaging.process.duration");
    let [point] = &points[..] else { panic!("{points:?}") };
    assert_eq!((unit.as_str(), point.count, object(&point.attributes)), ("s", 1, shared));
    assert!(point.sum > Some(0.0) && point.explicit_bounds[0] == 0.005, "{point:?}");
}
