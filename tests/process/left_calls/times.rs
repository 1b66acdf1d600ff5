//! The time from a kill until the handler is called again. `--nocapture` prints it.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_testkit::wait::until;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::site::{Site, Source};
use crate::processes::{number, secs};

/// A busy machine can only make a measurement longer, so a case that misses its limit is measured again.
const MEASUREMENTS: usize = 4;

struct Case {
    name: &'static str,
    settings: &'static [(&'static str, &'static str)],
    reply: Value,
    call: Duration,
    timeout: Duration,
    /// The measurement ends when so many calls run at once.
    lanes: usize,
    limit: Duration,
}

impl Case {
    /// Kills a reader just after a renewal, when its lease has the most time left. Returns `None` if its successor takes
    /// far longer than the limit.
    async fn measure(&self) -> Option<Duration> {
        let call = self.call;
        let site = Site::replying(Source::Kinesis, self.reply.clone(), move |_| call).await;
        for value in 0..150 {
            site.put(&format!("key-{value}"), value).await;
        }
        let reader = site.reader(self.timeout).env("LEASEHOLD_BATCH_SIZE", "1");
        let reader = reader.envs(self.settings.iter().copied());
        let first = reader.clone().spawn().await;
        let successor = reader.spawn().await;
        site.begin_run(&first, "first", secs(900)).await;
        until("a checkpoint", async || site.row().await.contains_key("checkpoint")).await;
        let expiry = async || number(&site.row().await, "lease_expiry");
        let before = expiry().await;
        until("a renewal", async || expiry().await != before).await;
        first.kill();
        let killed_at = site.now();

        let resumed_after = || {
            // A call that arrives while the lease lasts was sent before the kill.
            let mut calls = site.calls();
            calls.retain(|call| call.began > killed_at + secs(5));
            let mut groups = calls.windows(self.lanes);
            let at_once = groups.find(|group| group[self.lanes - 1].began < group[0].ends)?;
            Some(at_once[self.lanes - 1].began - killed_at)
        };
        let resumed = until(self.name, async || resumed_after().is_some());
        timeout(self.limit + secs(10), site.with_successor(&successor, resumed)).await.ok()?;
        resumed_after()
    }

    async fn meets_limit(&self) -> bool {
        for _ in 0..MEASUREMENTS {
            let took = self.measure().await;
            println!("from a kill to {}: {took:.1?}", self.name);
            if took.is_some_and(|took| took <= self.limit) {
                return true;
            }
        }
        false
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/internals/measurements.md"]
async fn calls_resume_soon_after_a_kill() {
    let cases = [
        Case {
            name: "the next call, with a timeout of 3 s",
            settings: &[],
            reply: Value::Null,
            call: secs(1),
            timeout: secs(3),
            lanes: 1,
            limit: secs(24),
        },
        Case {
            name: "the next call, with transactions",
            settings: &[("LEASEHOLD_TRANSACTION_TABLES", "totals")],
            reply: json!({ "TransactItems": [] }),
            call: secs(1),
            timeout: secs(3),
            lanes: 1,
            limit: secs(11),
        },
        Case {
            name: "ten lanes, with calls of 5 s, a timeout of 6 s and a retry limit",
            settings: &[
                ("LEASEHOLD_PARALLELIZATION_FACTOR", "10"),
                ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "2"),
                ("LEASEHOLD_ON_FAILURE", "discard"),
            ],
            reply: Value::Null,
            call: secs(5),
            timeout: secs(6),
            lanes: 10,
            limit: secs(40),
        },
    ];
    assert_eq!(join_all(cases.iter().map(Case::meets_limit)).await, [true; 3]);
}
