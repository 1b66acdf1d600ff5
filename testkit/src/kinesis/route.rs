//! Answers `SubscribeToShard` with [`FanOut`], and passes all other calls to ferrokinesis.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::fan_out::{Answer, Backend, FanOut};

const TARGET: &str = "x-amz-target";
const API: &str = "Kinesis_20131202";

pub(super) async fn route(State(fan_out): State<FanOut>, request: Request, next: Next) -> Response {
    if request.headers().get(TARGET).is_none_or(|it| *it != format!("{API}.SubscribeToShard")) {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    let backend: Backend =
        Arc::new(move |name, input| Box::pin(call(next.clone(), head.clone(), name, input)));
    match fan_out.subscribe(backend, &json(body).await).await {
        Ok(events) => ([(CONTENT_TYPE, "application/vnd.amazon.eventstream")], Body::new(events))
            .into_response(),
        Err(error) => {
            let content_type = [(CONTENT_TYPE, "application/x-amz-json-1.1")];
            (StatusCode::BAD_REQUEST, content_type, error.to_string()).into_response()
        }
    }
}

/// Calls ferrokinesis with the subscriber's credentials.
async fn call(next: Next, mut head: Parts, name: &str, input: Value) -> Answer {
    head.headers.insert(TARGET, format!("{API}.{name}").parse().expect("a header's value"));
    let reply = next.run(Request::from_parts(head, input.to_string().into())).await;
    let (is_success, output) = (reply.status().is_success(), json(reply.into_body()).await);
    if is_success { Ok(output) } else { Err(output) }
}

async fn json(body: Body) -> Value {
    serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap_or_default())
        .unwrap_or_default()
}
