//! A reader that writes to DynamoDB: its own service, which loses some replies, and its runs.

use std::fs::{self, File};
use std::path::Path;

use leasehold_testkit::client;
use leasehold_testkit::dynamo::Dynamo;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::local::TABLE;
use leasehold_testkit::proxy::{FaultProxy, Rule, RuleHandle};
use tokio::time::sleep;

use crate::Result;
use crate::runs::{Run, number_of};
use crate::schedule::FRAME;

/// One in this many writes of each kind is applied but loses its reply.
pub const LOST_EVERY: u64 = 20;
/// The most catch-up runs at the end, and their length in seconds.
const CATCH_UP: (u32, u64) = (8, 30);

pub struct Reader {
    pub name: &'static str,
    pub dynamo: Dynamo,
    _proxy: FaultProxy,
    losses: [RuleHandle; 2],
    function: Builder,
    log: File,
    started: u64,
    running: Vec<Run>,
    frozen: Option<u64>,
}

impl Reader {
    /// `variables` name its stream and its handler.
    pub async fn start(name: &'static str, variables: &[(&str, &str)], out: &Path) -> Result<Self> {
        let log =
            fs::create_dir_all(out).and_then(|()| File::create(out.join(format!("{name}.log"))));
        let log = log.map_err(|error| {
            format!("cannot write to {}: {error}; --out names another", out.display())
        })?;
        let dynamo = Dynamo::start(Default::default()).await;
        dynamo.create_lease_table(TABLE).await;
        let proxy = FaultProxy::start(&dynamo.url()).await;
        let losses = ["TransactWriteItems", "UpdateItem"]
            .map(|operation| proxy.rule(Rule::on(operation).every(LOST_EVERY).drop_reply()));
        let function = Function::builder(std::env::current_exe()?)
            .envs(client::env())
            .env("AWS_ENDPOINT_URL_DYNAMODB", proxy.url())
            .env("LEASEHOLD_TABLE", TABLE)
            .envs([("LEASEHOLD_START_AT", "trim_horizon"), ("LEASEHOLD_POLL_MS", "200")])
            .envs(variables.iter().copied());
        let (started, running, frozen) = Default::default();
        Ok(Self { name, dynamo, _proxy: proxy, losses, function, log, started, running, frozen })
    }

    pub async fn invoke(&mut self, seconds: u64, catch_up: bool) {
        self.started += 1;
        self.running.push(Run::start(self.function.clone(), self.started, seconds, catch_up).await);
    }

    /// Collects the runs that have ended. Returns whether one of them found nothing left to read.
    pub async fn collect(&mut self) -> Result<bool> {
        let mut is_caught_up = false;
        while let Some(index) = self.running.iter().position(Run::is_over) {
            let outcome = self.running.remove(index).end(&self.log).await?;
            is_caught_up |=
                outcome.is_ok_and(|run| run["reason"] == "caught_up" && run["records"] == 0);
        }
        Ok(is_caught_up)
    }

    /// Waits for the runs, and starts more until nothing is left to read and no lease is held.
    pub async fn catch_up(&mut self) -> Result {
        for _ in 0..=CATCH_UP.0 {
            let mut is_caught_up = false;
            while !self.running.is_empty() {
                sleep(FRAME).await;
                is_caught_up = self.collect().await?;
            }
            if is_caught_up && self.owners().await.is_empty() {
                return Ok(());
            }
            self.invoke(CATCH_UP.1, true).await;
        }
        Err(format!("the {} reader did not catch up: lower --rate", self.name).into())
    }

    /// The run that owns each unfinished shard that has an owner.
    async fn owners(&self) -> Vec<u64> {
        let rows = self.dynamo.rows(TABLE).await;
        let owners = rows.values().filter_map(|row| {
            let text = |name: &str| row.get(name)?.as_s().ok().map(String::as_str);
            number_of(text("lease_owner").filter(|_| text("checkpoint") != Some("SHARD_END"))?)
        });
        owners.collect()
    }

    /// The index of the run that holds the most shards and is not frozen.
    async fn busiest(&self) -> Option<usize> {
        let owners = self.owners().await;
        let awake = self.running.iter().zip(0..).filter(|(run, _)| Some(run.number) != self.frozen);
        let held = |run: &Run| owners.iter().filter(|owner| **owner == run.number).count();
        awake.max_by_key(|(run, _)| held(run)).map(|(_, index)| index)
    }

    pub async fn kill_busiest(&mut self) -> Result<Option<u64>> {
        let Some(index) = self.busiest().await else { return Ok(None) };
        let run = self.running.remove(index);
        let number = run.number;
        let _killed = run.end(&self.log).await?;
        Ok(Some(number))
    }

    pub async fn freeze_busiest(&mut self) -> Option<u64> {
        let run = &self.running[self.busiest().await?];
        run.function.freeze();
        self.frozen = Some(run.number);
        self.frozen
    }

    pub fn thaw(&mut self) -> Option<u64> {
        let number = self.frozen.take()?;
        self.running.iter().find(|run| run.number == number)?.function.thaw();
        Some(number)
    }

    pub fn lost_replies(&self) -> u64 {
        self.losses.iter().map(RuleHandle::hits).sum()
    }

    pub async fn stop(self) -> Result {
        for run in self.running {
            let _killed = run.end(&self.log).await?;
        }
        Ok(())
    }
}
