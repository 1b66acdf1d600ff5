//! One run: a function's process, and the invocation that it serves.

use std::io::Write;
use std::time::Duration;

use leasehold::time::{Clock, SystemClock};
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::local::ShardStatus;
use leasehold_testkit::runtime::{Invocation, Outcome};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::Result;

/// A run that exceeds its length by this much is killed, as by Lambda's timeout.
const GRACE: Duration = Duration::from_secs(10);
/// The prefix of a request id, before the run's number.
const PREFIX: &str = "run-";

pub struct Run {
    /// Counts from 1.
    pub number: u64,
    pub began: Instant,
    pub length: Duration,
    pub function: Function,
    outcome: JoinHandle<Outcome>,
}

/// The number of the run with this request id, or this owner id.
pub fn number_of(id: &str) -> Option<u64> {
    id.strip_prefix(PREFIX)?.split('/').next()?.parse().ok()
}

/// The number of the run that owns a shard.
pub fn owner_of(shard: &ShardStatus) -> Option<u64> {
    number_of(shard.owner.as_deref()?)
}

impl Run {
    pub async fn start(function: Builder, number: u64, seconds: u64, catch_up: bool) -> Self {
        let length = Duration::from_secs(seconds);
        let event = json!({ "run_ms": seconds * 1000, "stop_when_caught_up": catch_up });
        let invocation = Invocation::new(event).request_id(&format!("{PREFIX}{number}"));
        let function = function.kill_at_deadline().spawn().await;
        let outcome = tokio::spawn(function.invoke(invocation.within(length + GRACE)));
        Self { number, began: Instant::now(), length, function, outcome }
    }

    /// Whether it has replied or is long overdue. The deadline does not cover a process that hangs
    /// at its start.
    pub fn is_over(&self) -> bool {
        self.outcome.is_finished() || self.began.elapsed() > self.length + 2 * GRACE
    }

    /// How many of `shards` it owns.
    pub fn holds(&self, shards: &[ShardStatus]) -> usize {
        shards.iter().filter(|shard| owner_of(shard) == Some(self.number)).count()
    }

    /// Kills the process and writes its output to `log`. For a failed run, adds a report line like
    /// Lambda's.
    pub async fn end(self, mut log: impl Write) -> Result<Outcome> {
        let (time, duration) = (SystemClock.wall().to_string(), self.began.elapsed());
        self.function.kill();
        self.function.wait().await;
        let outcome = self.outcome.await?;
        writeln!(log, "{}", self.function.output().trim_end())?;
        if let Err(error) = &outcome {
            let record = json!({
                "requestId": format!("{PREFIX}{}", self.number),
                "status": "error",
                "errorType": error.error_type,
                "metrics": { "durationMs": duration.as_millis() },
            });
            let report = json!({ "time": time, "type": "platform.report", "record": record });
            writeln!(log, "{report}")?;
        }
        Ok(outcome)
    }
}
