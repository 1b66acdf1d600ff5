//! One shard whose handler is a real `LambdaTarget`, with a scripted Lambda behind its HTTP connector.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials, Region};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use http_body::Body;
use leasehold::handler::{LambdaTarget, LambdaTargetOptions};
use leasehold::{CancellationToken, Handler, Run, Subscription, Summary};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::secs;
use crate::support::Scene;

#[derive(Clone, Copy, Debug)]
pub enum Answer {
    Reply(&'static str),
    /// The headers of a large reply, whose body never comes.
    LargeReply,
    /// Status 500, with this code.
    ServerError(&'static str),
    Reset,
}

pub const OK: Answer = Answer::Reply("null");
pub const SERVER_ERROR: Answer = Answer::ServerError("ServiceException");

/// How one request goes.
#[derive(Clone, Copy, Debug)]
pub struct Script {
    upload: Duration,
    /// From the end of the upload to the answer.
    takes: Duration,
    answer: Answer,
}

impl Answer {
    pub fn after(self, takes: Duration) -> Script {
        Script { upload: Duration::ZERO, takes, answer: self }
    }

    pub fn at_once(self) -> Script {
        self.after(Duration::ZERO)
    }
}

impl Script {
    pub fn with_upload(self, upload: Duration) -> Self {
        Self { upload, ..self }
    }
}

/// A request as Lambda has seen it. The times count from the site's start.
#[derive(Clone, Debug)]
pub struct Request {
    pub began: Duration,
    pub records: usize,
    pub is_final: bool,
    pub state: Value,
    pub is_uploaded: bool,
    /// When it was answered, or the client cut it.
    pub closed: Option<Duration>,
}

#[derive(Clone)]
pub struct Site {
    pub scene: Arc<Scene>,
    started: Instant,
    timeout: Duration,
    /// Takes a request's number, and the request.
    script: fn(usize, &Request) -> Script,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl std::fmt::Debug for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.requests().fmt(f)
    }
}

/// Notes when a request is closed.
struct OpenRequest(Site, usize);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.requests.lock().unwrap()[self.1].closed = Some(self.0.now());
    }
}

impl HttpConnector for Site {
    fn call(&self, mut request: HttpRequest) -> HttpConnectorFuture {
        let site = self.clone();
        HttpConnectorFuture::new(async move {
            let frame = poll_fn(|cx| Pin::new(request.body_mut()).poll_frame(cx)).await;
            let body = frame.unwrap().map_err(ConnectorError::user)?.into_data().unwrap();
            let event: Value = serde_json::from_slice(&body).unwrap();
            let seen = Request {
                began: site.now(),
                records: event["Records"].as_array().unwrap().len(),
                is_final: event["isFinalInvokeForWindow"] == true,
                state: event["state"].clone(),
                is_uploaded: false,
                closed: None,
            };
            let number = site.requests.lock().unwrap().len();
            let Script { upload, takes, answer } = (site.script)(number, &seen);
            site.requests.lock().unwrap().push(seen);
            let _open = OpenRequest(site.clone(), number);

            // A real client, too, holds the body until it has written it.
            sleep(upload).await;
            drop(body);
            site.requests.lock().unwrap()[number].is_uploaded = true;
            sleep(takes).await;

            let (status, body, header) = match answer {
                Answer::Reply(text) => (200, text, ("content-type", "application/json")),
                Answer::LargeReply => (200, "", ("content-length", "5000000")),
                Answer::ServerError(code) => (500, "{}", ("x-amzn-errortype", code)),
                Answer::Reset => return Err(ConnectorError::io("connection reset".into())),
            };
            let mut response = HttpResponse::new(status.try_into().unwrap(), body.into());
            response.headers_mut().insert(header.0, header.1);
            Ok(response)
        })
    }
}

impl Site {
    /// A shard with one record, and a function with a timeout of so many seconds.
    pub fn new(timeout: u64, script: fn(usize, &Request) -> Script) -> Self {
        let scene = Scene::new(1);
        let scene = Arc::new(Scene { table: scene.table.with_windows(), ..scene });
        scene.put(&scene.shard(0), ["a"]);
        let timeout = secs(timeout);
        Self { scene, started: Instant::now(), timeout, script, requests: Arc::default() }
    }

    pub fn shard(&self) -> String {
        self.scene.shard(0)
    }

    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    pub fn target(&self) -> LambdaTarget {
        let connector = SharedHttpConnector::new(self.clone());
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .endpoint_url("http://127.0.0.1:9")
            .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
            .http_client(http_client_fn(move |_, _| connector.clone()));
        let client = aws_sdk_lambda::Client::from_conf(config.build());
        let options = LambdaTargetOptions { timeout: Some(self.timeout), ..Default::default() };
        LambdaTarget::new(&client, "arn:aws:lambda:eu-west-1:111122223333:function:orders", options)
    }

    /// Runs as a service while `meanwhile` lasts, and then stops.
    pub async fn serve(
        &self,
        subscription: Subscription,
        meanwhile: impl Future<Output = ()>,
    ) -> Summary {
        self.serve_with(subscription, self.target(), meanwhile).await
    }

    pub async fn serve_with(
        &self,
        subscription: Subscription,
        handler: impl Handler,
        meanwhile: impl Future<Output = ()>,
    ) -> Summary {
        let stop = CancellationToken::new();
        let broker = self.scene.broker().subscribe(subscription, handler);
        let run = broker.run(Run::until_stopped().stopped_by(stop.clone()));
        let stopping = async {
            meanwhile.await;
            stop.cancel();
        };
        tokio::join!(biased; run, stopping).0.unwrap()
    }

    /// Lets the table refuse all calls for 8 s.
    pub async fn outage(&self) {
        self.scene.table.is_down(true);
        sleep(secs(8)).await;
        self.scene.table.is_down(false);
    }

    /// Asserts that the request with this `number` began at so many seconds, or within the next two.
    #[track_caller]
    pub fn assert_began_at(&self, number: usize, seconds: u64) {
        let began = self.requests().get(number).map(|request| request.began);
        let is_in_time = began.is_some_and(|at| (secs(seconds)..secs(seconds + 2)).contains(&at));
        assert!(is_in_time, "request {number} was due at {seconds} s: {self:#?}");
    }
}
