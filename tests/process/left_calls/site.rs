//! One shard of either source, and a handler function that writes at the end of each call.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use leasehold_testkit::World;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::proxy::FaultProxy;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::streams::{Options, Streams, StreamsServer, Table};
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::processes::{STREAM, TABLE, binary, millis, secs, text, world};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Kinesis,
    Table,
}

/// A call that writes its `values` when it `ends`. The times count from the site's start.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) began: Duration,
    pub(crate) ends: Duration,
    pub(crate) values: Vec<u64>,
}

pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) lambda_proxy: FaultProxy,
    table: Option<(Table, StreamsServer)>,
    started: Instant,
    calls: Arc<Mutex<Vec<Call>>>,
    _target: Target,
}

impl Site {
    /// `duration` gives the time of each call that writes, by its number.
    pub(crate) async fn start(
        source: Source,
        duration: impl Fn(usize) -> Duration + Send + Sync + 'static,
    ) -> Self {
        Self::replying(source, Value::Null, duration).await
    }

    /// As [`Self::start`], with the `reply` of those calls.
    pub(crate) async fn replying(
        source: Source,
        reply: Value,
        duration: impl Fn(usize) -> Duration + Send + Sync + 'static,
    ) -> Self {
        let started = Instant::now();
        let calls = Arc::<Mutex<Vec<Call>>>::default();
        let noted = calls.clone();
        let handler = move |event: Value| {
            let records = event["Records"].as_array().expect("records");
            let mut values = Vec::from_iter(records.iter().map(value_of));
            // A window keeps its last value in its state, and only its final call writes.
            match event["isFinalInvokeForWindow"].as_bool() {
                Some(false) => return Reply::ok(json!({ "state": { "value": values.last() } })),
                Some(true) => values.extend(event["state"]["value"].as_u64()),
                None => {}
            }

            let mut calls = noted.lock().expect("no handler panics");
            let began = started.elapsed();
            let time = duration(calls.len());
            calls.push(Call { began, ends: began + time, values });
            Reply::ok(reply.clone()).after(time)
        };
        let target = Target::start(handler).await;
        let lambda_proxy = FaultProxy::start(&target.url()).await;

        let mut table = None;
        if source == Source::Table {
            let service = Streams::new(Options::default());
            table = Some((service.enable(STREAM, 1), service.serve().await));
        }
        Self { world: world(1).await, lambda_proxy, table, started, calls, _target: target }
    }

    /// This build's reader, for a handler function with this `timeout`.
    pub(crate) fn reader(&self, timeout: Duration) -> Builder {
        self.reader_of(&binary(), timeout)
    }

    pub(crate) fn reader_of(&self, binary: &str, timeout: Duration) -> Builder {
        let reader = match &self.table {
            None => self.world.function(binary, STREAM, TABLE),
            Some((table, server)) => self
                .world
                .function(binary, &table.stream_arn(), TABLE)
                .env("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url()),
        };
        reader
            .env("LEASEHOLD_HANDLER", "lambda:copy")
            .env("LEASEHOLD_TARGET_TIMEOUT_MS", timeout.as_millis().to_string())
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .env("AWS_ENDPOINT_URL_LAMBDA", self.lambda_proxy.url())
    }

    pub(crate) async fn put(&self, key: &str, value: u64) {
        let value = value.to_string();
        if let Some((table, _)) = &self.table {
            table.put(json!({ "id": { "S": key }, "value": { "N": value } }));
            return;
        }
        let call = self.world.kinesis.client().put_record().stream_name(STREAM).partition_key(key);
        call.data(value.into_bytes().into()).send().await.expect("the record is accepted");
    }

    /// The shard's row, which is empty before its first lease.
    pub(crate) async fn row(&self) -> Row {
        let rows = self.world.dynamo.rows(TABLE).await.into_iter();
        let mut of_shards = rows.filter(|(key, _)| key.contains(":shardId-"));
        of_shards.next().map(|(_, row)| row).unwrap_or_default()
    }

    /// Starts a run of this `length`, and waits until it holds the shard. Returns the run's deadline.
    pub(crate) async fn begin_run(&self, reader: &Function, id: &str, length: Duration) -> Instant {
        let holds = async || {
            text(&self.row().await, "lease_owner").is_some_and(|owner| owner.starts_with(id))
        };
        // On a stalled machine, a run can fail before it has a lease.
        for _ in 0..5 {
            let deadline = Instant::now() + length;
            // The run goes on if its outcome is not awaited.
            let run = reader.invoke(Invocation::default().within(length).request_id(id));
            tokio::select! {
                biased;
                outcome = run => println!("the run {id} ended early: {outcome:?}"),
                () = until(format!("the lease of the run {id}"), &holds) => return deadline,
            }
        }
        panic!("no run {id} got the lease: {}", reader.output());
    }

    /// Starts recovery runs of `reader`, each after its last run, until `work` is done.
    pub(crate) async fn with_successor<T>(
        &self,
        reader: &Function,
        work: impl Future<Output = T>,
    ) -> T {
        let runs = async {
            loop {
                let recovery = Invocation::new(json!({ "recover": true })).within(secs(900));
                if let Err(error) = reader.invoke(recovery).await {
                    println!("a successor failed: {error}");
                }
                sleep(millis(200)).await;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = runs => never,
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// The calls that write, in the order of their start.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.calls.lock().expect("no handler panics").clone()
    }

    pub(crate) fn has_sent(&self, value: u64) -> bool {
        self.calls().iter().any(|call| call.values.contains(&value))
    }
}

fn value_of(record: &Value) -> u64 {
    let text = match record["kinesis"]["data"].as_str() {
        Some(data) => BASE64_STANDARD.decode(data).expect("base64"),
        None => record["dynamodb"]["NewImage"]["value"]["N"].as_str().expect("a value").into(),
    };
    serde_json::from_slice(&text).expect("a number")
}
