//! A queue and a bucket with the same documents, whose requests can be made to fail.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};

use super::*;

#[derive(Default)]
pub(super) struct Storage {
    pub(super) documents: BTreeMap<usize, String>,
    pub(super) hidden: BTreeSet<usize>,
    /// How many messages were received, with repeats.
    pub(super) received: usize,
    /// The requests whose action begins with this text fail with this error code.
    pub(super) fault: Option<(&'static str, &'static str)>,
    /// How many of the next downloads break off.
    pub(super) broken_downloads: usize,
}

pub(super) async fn serve_storage(storage: Arc<Mutex<Storage>>) -> String {
    let answer = move |method: Method, uri: Uri, headers: HeaderMap, body: String| async move {
        let mut storage = storage.lock().unwrap();
        match headers.get("x-amz-target") {
            Some(target) => {
                let action = target.to_str().unwrap().trim_start_matches("AmazonSQS.");
                storage.answer_as_queue(action, &serde_json::from_str(&body).unwrap())
            }
            None => storage
                .answer_as_bucket(&method, uri.path().trim_start_matches("/failed/").parse().ok()),
        }
    };
    serve(axum::Router::new().fallback(answer)).await
}

impl Storage {
    fn error_of(&self, action: &str) -> Option<&'static str> {
        self.fault.filter(|(prefix, _)| action.starts_with(prefix)).map(|(_, code)| code)
    }

    fn answer_as_bucket(&mut self, method: &Method, key: Option<usize>) -> Response {
        let action = match key {
            None => "ListObjects",
            Some(_) if method == Method::DELETE => "DeleteObject",
            Some(_) => "GetObject",
        };
        if let Some(code) = self.error_of(action) {
            return (StatusCode::FORBIDDEN, format!("<Error><Code>{code}</Code></Error>"))
                .into_response();
        }
        let Some(key) = key else {
            let keys =
                self.documents.keys().map(|key| format!("<Contents><Key>{key}</Key></Contents>"));
            return format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(keys))
                .into_response();
        };
        if method == Method::DELETE {
            self.documents.remove(&key);
            return ().into_response();
        }
        let document = self.documents[&key].clone();
        if self.broken_downloads == 0 {
            return document.into_response();
        }
        self.broken_downloads -= 1;
        let start = stream::iter([Ok(document[..10].to_owned())]);
        let end = stream::once(async {
            // This lets the server send the headers and the start.
            tokio::task::yield_now().await;
            Err("reset")
        });
        Body::from_stream(start.chain(end)).into_response()
    }

    fn answer_as_queue(&mut self, action: &str, request: &Value) -> Response {
        if let Some(code) = self.error_of(action) {
            return (StatusCode::FORBIDDEN, json!({ "__type": code }).to_string()).into_response();
        }
        let id = |entry: &Value| entry["ReceiptHandle"].as_str().unwrap().parse::<usize>().unwrap();
        let mut reply = json!({});
        match action {
            "GetQueueAttributes" => {
                reply["Attributes"] = json!({
                    "ApproximateNumberOfMessages": (self.documents.len() - self.hidden.len()).to_string(),
                    "ApproximateNumberOfMessagesNotVisible": self.hidden.len().to_string(),
                });
            }
            "ReceiveMessage" => {
                let visible = self.documents.iter().filter(|(id, _)| self.hidden.insert(**id));
                let message = |(id, body): (&usize, _)| json!({ "MessageId": id.to_string(), "ReceiptHandle": id.to_string(), "Body": body });
                reply["Messages"] = visible.map(message).collect();
                self.received += reply["Messages"].as_array().unwrap().len();
            }
            "DeleteMessage" => {
                self.documents.remove(&id(request));
                self.hidden.remove(&id(request));
            }
            "ChangeMessageVisibilityBatch" => {
                for entry in request["Entries"].as_array().unwrap() {
                    if entry["VisibilityTimeout"] == 0 {
                        self.hidden.remove(&id(entry));
                    }
                }
            }
            _ => panic!("an unexpected {action}"),
        }
        reply.to_string().into_response()
    }
}
