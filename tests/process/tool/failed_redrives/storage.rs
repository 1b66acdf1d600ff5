//! A queue and a bucket with the same documents, whose requests can be made to fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use leasehold::time::{Clock, SystemClock};

use super::*;

const RETENTION: Duration = Duration::from_secs(4 * 86_400);

#[derive(Default)]
pub(super) struct Storage {
    pub(super) documents: BTreeMap<usize, String>,
    pub(super) hidden: BTreeSet<usize>,
    /// The messages whose delivery delay has not ended.
    pub(super) delayed: BTreeSet<usize>,
    /// How many messages were received, with repeats.
    pub(super) received: usize,
    /// The messages that reach the queue's retention right after they are received. They still count as hidden.
    pub(super) expiring: BTreeSet<usize>,
    /// How long the other messages have left. By default that is half of the retention.
    pub(super) time_left: Option<Duration>,
    /// How many messages have expired earlier, and still count as visible.
    pub(super) expired: usize,
    /// How many messages the queue hides at most.
    pub(super) quota: Option<usize>,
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
                    "ApproximateNumberOfMessages": (self.visible().count() + self.expired).to_string(),
                    "ApproximateNumberOfMessagesNotVisible": self.hidden.len().to_string(),
                    "ApproximateNumberOfMessagesDelayed": self.delayed.len().to_string(),
                    "MessageRetentionPeriod": RETENTION.as_secs().to_string(),
                });
            }
            "ReceiveMessage" => {
                let room = self.quota.unwrap_or(usize::MAX) - self.hidden.len();
                let ids = Vec::from_iter(self.visible().take(room));
                reply["Messages"] = ids.into_iter().map(|id| self.receive(id)).collect();
            }
            "SendMessage" => {
                let used = self.documents.keys().chain(&self.expiring).max();
                let id = used.unwrap_or(&0) + 1;
                self.documents.insert(id, request["MessageBody"].as_str().unwrap().to_owned());
            }
            "DeleteMessage" => {
                self.documents.remove(&id(request));
                self.hidden.remove(&id(request));
            }
            "ChangeMessageVisibilityBatch" => {
                let entries = request["Entries"].as_array().unwrap();
                for entry in entries.iter().filter(|entry| entry["VisibilityTimeout"] == 0) {
                    self.hidden.remove(&id(entry));
                }
                let gone = entries.iter().filter(|entry| !self.documents.contains_key(&id(entry)));
                let failure = |entry: &Value| json!({ "Id": entry["Id"], "Code": "InvalidParameterValue", "SenderFault": true });
                reply["Failed"] = gone.map(failure).collect();
            }
            _ => panic!("an unexpected {action}"),
        }
        reply.to_string().into_response()
    }

    fn visible(&self) -> impl Iterator<Item = usize> {
        self.documents
            .keys()
            .copied()
            .filter(|id| !self.hidden.contains(id) && !self.delayed.contains(id))
    }

    fn receive(&mut self, id: usize) -> Value {
        let body = self.documents[&id].clone();
        self.hidden.insert(id);
        self.received += 1;
        let mut age = RETENTION - self.time_left.unwrap_or(RETENTION / 2);
        if self.expiring.contains(&id) {
            self.documents.remove(&id);
            age = RETENTION;
        }
        json!({
            "MessageId": id.to_string(), "ReceiptHandle": id.to_string(), "Body": body,
            "Attributes": { "SentTimestamp": (SystemClock.wall() - age).as_millis().to_string() },
        })
    }
}
