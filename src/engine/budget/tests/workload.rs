//! A run with transactions on a paused clock. A function's replies go through the real `LambdaTarget`, and its table
//! is slow, throttled and may have an item that all shards share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials, Region};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::aws::MayStayUnread;
use crate::broker::Broker;
use crate::engine::budget::Budget;
use crate::engine::capacity::Capacity;
use crate::engine::testing::SharedTable;
use crate::handler::{LambdaTarget, LambdaTargetOptions};
use crate::lease::{CancelReason, Cancellation, MemoryLeaseStore, Transaction};
use crate::record::position::Position;
use crate::source::MemoryStream;
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::time::{TestClock, Timestamp};
use crate::util::sync::lock;

/// When the run stops starting calls. It ends 5 s later.
pub(super) const STOP: Duration = Duration::from_secs(40);

#[derive(Clone, Debug)]
pub(super) struct Workload {
    pub(super) budget: usize,
    /// What each shard's batches put.
    pub(super) puts: Vec<Puts>,
    /// Each shard's backlog. A batch has one record.
    pub(super) records: usize,
    pub(super) shared: Option<SharedItem>,
    pub(super) call: Duration,
    pub(super) commit: Duration,
    pub(super) outage: Range<Duration>,
    /// How many of the first shards are throttled during the outage.
    pub(super) throttled: usize,
    /// How many of the first retries never return.
    pub(super) hanging_retries: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Puts {
    /// One item of so many bytes, which is quick to parse.
    Text(usize),
    /// 98 items of 1 KB with 20 attributes.
    Ordinary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SharedItem {
    Total,
    /// It is written on the condition that its version is the one that the call has read.
    Version,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The times of each shard's commits.
    pub(super) commits: Vec<Vec<Duration>>,
    /// The most failed conditions in a row of any shard, apart from the outage's.
    pub(super) most_lost_races: u32,
    pub(super) has_reply_waited: bool,
    /// How long the run took.
    pub(super) length: Duration,
    /// The failed conditions of each shard since its last commit or throttle.
    lost_races: BTreeMap<usize, u32>,
    retries: usize,
    version: u64,
}

/// The function and its table.
#[derive(Clone, Debug)]
struct Services {
    workload: Arc<Workload>,
    history: Arc<Mutex<History>>,
    budget: Arc<Budget>,
    began: Instant,
}

impl Workload {
    /// Makes one run, which must succeed, keep its leases and release all memory.
    pub(super) async fn run(&self) -> History {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = MemoryStream::new("orders".parse().unwrap(), self.puts.len(), clock.clone());
        stream.set_largest_record(100);
        for (number, shard) in stream.shards().iter().enumerate() {
            for _ in 0..self.records {
                stream.put(shard, &number.to_string(), "").unwrap();
            }
        }

        let commits = vec![Vec::new(); self.puts.len()];
        let services = Services {
            workload: Arc::new(self.clone()),
            history: Arc::new(Mutex::new(History { commits, ..History::default() })),
            budget: Budget::new(self.budget),
            began: Instant::now(),
        };
        let rows = Arc::new(MemoryLeaseStore::with_clock(clock.clone()));
        let table = services.clone();
        let store = SharedTable::new(rows, || async {})
            .with_transactions(move |transaction| table.clone().commit(transaction));
        let subscription = Subscription::new("orders")
            .start_at(Position::TrimHorizon)
            .batch_size(1)
            .transaction_tables(["totals"]);
        let broker = Broker::new(stream, store)
            .clock(clock)
            .within(services.budget.clone())
            .with_capacity(Capacity::measured_by(128, Box::new(|| Duration::ZERO)))
            .subscribe(subscription, services.function());

        let summary = match broker.run(Run::lasting(STOP + Duration::from_secs(5))).await {
            Err(crate::Error::Failed { summary, .. }) if self.hanging_retries > 0 => *summary,
            result => result.unwrap(),
        };
        assert_eq!((summary.lost, services.budget.used()), (0, 0), "{self:?}");
        History { length: services.began.elapsed(), ..lock(&services.history).clone() }
    }
}

impl Puts {
    fn actions(self, shard: usize) -> Vec<String> {
        let (items, attributes, bytes) = match self {
            Self::Text(bytes) => (1, 1, bytes),
            Self::Ordinary => (98, 20, 48),
        };
        let text = "x".repeat(bytes);
        let rest =
            String::from_iter((0..attributes).map(|n| format!(r#","a{n:02}":{{"S":"{text}"}}"#)));
        let put = |item| {
            format!(
                r#"{{"Put":{{"TableName":"totals","Item":{{"id":{{"S":"{shard}-{item}"}}{rest}}}}}}}"#
            )
        };
        (0..items).map(put).collect()
    }
}

impl SharedItem {
    fn action(self, version: u64) -> String {
        let mut update = json!({
            "TableName": "totals",
            "Key": { "id": { "S": "shared" } },
            "UpdateExpression": "ADD version :one",
            "ExpressionAttributeValues": { ":one": { "N": "1" } },
        });
        if self == Self::Version {
            update["ConditionExpression"] = "version = :read".into();
            update["ExpressionAttributeValues"][":read"] = json!({ "N": version.to_string() });
        }
        json!({ "Update": update }).to_string()
    }
}

impl Services {
    fn function(&self) -> LambdaTarget {
        let connector = SharedHttpConnector::new(self.clone());
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .endpoint_url("http://127.0.0.1:1")
            .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
            .http_client(http_client_fn(move |_, _| connector.clone()));
        let client = aws_sdk_lambda::Client::from_conf(config.build());
        let arn = "arn:aws:lambda:eu-west-1:111122223333:function:totals";
        let timeout = Some(Duration::from_secs(3));
        LambdaTarget::new(&client, arn, LambdaTargetOptions { timeout, ..Default::default() })
    }

    async fn reply(&self, shard: usize) -> String {
        let (version, hangs) = {
            let mut history = lock(&self.history);
            let is_retry = history.lost_races.contains_key(&shard);
            history.retries += usize::from(is_retry);
            (history.version, is_retry && history.retries <= self.workload.hanging_retries)
        };
        sleep(if hangs { 2 * STOP } else { self.workload.call }).await;

        let mut actions = self.workload.puts[shard].actions(shard);
        actions.extend(self.workload.shared.map(|item| item.action(version)));
        format!(r#"{{"TransactItems":[{}]}}"#, actions.join(","))
    }

    async fn commit(self, transaction: Transaction) -> Result<(), Cancellation> {
        sleep(self.workload.commit).await;
        let shard: usize = transaction.key.as_str().rsplit('-').next().unwrap().parse().unwrap();
        let now = self.began.elapsed();
        let mut history = lock(&self.history);
        history.has_reply_waited |= self.budget.reply_shortfall().is_some();

        let lost_before = history.lost_races.remove(&shard).unwrap_or(0);
        if shard < self.workload.throttled && self.workload.outage.contains(&now) {
            return Err(Cancellation::new(CancelReason::Throttled, "totals is throttled"));
        }
        if self.workload.shared == Some(SharedItem::Version)
            && version_read_by(&transaction) != history.version
        {
            history.lost_races.insert(shard, lost_before + 1);
            history.most_lost_races = history.most_lost_races.max(lost_before + 1);
            return Err(Cancellation::new(
                CancelReason::ConditionFailed,
                "the version has changed",
            ));
        }
        history.version += 1;
        history.commits[shard].push(now);
        Ok(())
    }
}

fn version_read_by(transaction: &Transaction) -> u64 {
    let outline = transaction.writes.outline();
    let update = outline.actions().last().unwrap().update().unwrap();
    update.expression_attribute_values().unwrap()[":read"].as_n().unwrap().parse().unwrap()
}

impl HttpConnector for Services {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let services = self.clone();
        HttpConnectorFuture::new(async move {
            let body = request.into_parts().body.collect().await.unwrap().to_bytes();
            let event: Value = serde_json::from_slice(&body).unwrap();
            let key = event["Records"][0]["kinesis"]["partitionKey"].as_str().unwrap();
            let reply = services.reply(key.parse().unwrap()).await;
            let mut response = HttpResponse::new(http::StatusCode::OK.into(), reply.into());
            response.add_extension(MayStayUnread);
            Ok(response)
        })
    }
}
