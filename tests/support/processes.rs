//! Shared helpers of the tests and benchmarks that start real processes: the setup, and checks of
//! every write to the lease table.
#![allow(dead_code, reason = "each program uses its own part")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use leasehold_testkit::World;
use leasehold_testkit::deliveries::Delivery;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::producer::Put;
use leasehold_testkit::proxy::{Call, Rule};
use leasehold_testkit::runtime::Outcome;
use leasehold_testkit::wait::until;
use serde_json::Value;

pub const BINARY: &str = env!("CARGO_BIN_EXE_shard-processor");

/// The function binary to run. `SHARD_PROCESSOR` selects another one, such as a release build.
pub fn binary() -> String {
    std::env::var("SHARD_PROCESSOR").unwrap_or_else(|_| BINARY.to_owned())
}

/// The binary of a cargo example.
pub fn example_binary(name: &str) -> PathBuf {
    let binary = Path::new(BINARY).with_file_name("examples").join(name);
    assert!(binary.exists(), "`cargo test --test` builds no examples: run `make examples`");
    binary
}

pub const STREAM: &str = "orders";
pub const TABLE: &str = "leases";

/// Gives a run that the test stops the time to shut down on a stalled machine. It returns as soon as it is done.
pub const LONG_MARGIN: (&str, &str) = ("LEASEHOLD_MARGIN_MS", "60000");

/// Makes the batches of a run that stops when caught up independent of how quickly its pages arrive. Its last batch does
/// not wait.
pub const WHOLE_BATCHES: (&str, &str) = ("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "60");

pub fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The current time in epoch milliseconds, as in rows and `jsonl` output.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_millis()).expect("the time fits an i64")
}

/// A stream and a lease table, whose calls are recorded.
pub async fn world(shards: usize) -> World {
    let world = World::start().await;
    world.kinesis.create_stream(STREAM, shards).await;
    world.dynamo.create_lease_table(TABLE).await;
    world.dynamo_proxy.record(true);
    world
}

/// Makes every page of Kinesis hold up to this many records, whatever the reader asks for.
///
/// A reader asks for a single record first, and its first batch waits only a second for the next page. With a larger
/// first page, a run that keeps following the stream has the same batches on any machine.
pub fn set_page_size(world: &World, records: u32) {
    let resize = move |request: &mut Value| request["Limit"] = records.into();
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_request(resize));
}

/// Puts one record, and returns its sequence number.
pub async fn put(world: &World, data: &[u8]) -> String {
    let call = world.kinesis.client().put_record().stream_name(STREAM).partition_key("key");
    call.data(data.into()).send().await.expect("the record is accepted").sequence_number
}

/// A function that starts at the horizon and appends to `output`.
pub fn appending(world: &World, output: &Path) -> Builder {
    world
        .function(binary(), STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", format!("jsonl:{}", output.display()))
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .envs([LONG_MARGIN])
}

pub fn text<'a>(row: &'a Row, name: &str) -> Option<&'a str> {
    row.get(name)?.as_s().ok().map(String::as_str)
}

pub fn number(row: &Row, name: &str) -> Option<i64> {
    row.get(name)?.as_n().ok()?.parse().ok()
}

/// The number of unexpired leases per owner.
pub fn holders(rows: &BTreeMap<String, Row>) -> BTreeMap<String, usize> {
    let now = now_ms();
    let live = |row: &&Row| number(row, "lease_expiry").is_some_and(|expiry| expiry >= now);
    let mut holders = BTreeMap::new();
    for owner in rows.values().filter(live).filter_map(|row| text(row, "lease_owner")) {
        *holders.entry(owner.to_owned()).or_insert(0) += 1;
    }
    holders
}

/// Freezes the process, and waits until the signal has taken effect.
pub async fn frozen(function: &Function) {
    function.freeze();
    until("a stopped process", async || is_stopped(function)).await;
}

/// macOS has no `/proc`, and a minimal Linux has no `ps`.
fn is_stopped(function: &Function) -> bool {
    let pid = function.pid().to_string();
    if cfg!(target_os = "linux") {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        return stat.rsplit(')').next().is_some_and(|fields| fields.trim_start().starts_with('T'));
    }
    let listed =
        leasehold_testkit::child::command("ps").args(["-o", "state=", "-p", &pid]).output();
    listed.expect("ps runs").stdout.trim_ascii_start().starts_with(b"T")
}

pub async fn assert_unowned(world: &World) {
    let rows = world.dynamo.rows(TABLE).await;
    assert!(!rows.is_empty());
    for (key, row) in rows {
        assert!(!row.contains_key("lease_owner"), "{key} is still owned: {row:?}");
    }
}

/// Asserts that a run has released every lease that it has not lost. A stalled machine may fence any lease.
pub async fn assert_released(world: &World, summary: &Value) {
    let rows = world.dynamo.rows(TABLE).await;
    let owned = rows.values().filter(|row| row.contains_key("lease_owner")).count() as u64;
    assert!(!rows.is_empty() && owned <= count(summary, "lost"), "{rows:#?} {summary:#}");
}

/// Asserts that a run has handled so many records. It may repeat some only if it has lost a lease.
#[track_caller]
pub fn assert_read(summary: &Value, records: u64) {
    let read = count(summary, "records");
    assert!(
        read == records || (read > records && count(summary, "lost") > 0),
        "not {records} records: {summary:#}"
    );
}

/// How many lost leases the log of a function or of `leasehold run` reports.
pub fn lost_leases(log: &str) -> usize {
    log.lines().filter(|line| line.contains("lease_ended") && line.contains("lost lease")).count()
}

/// A number in a run's summary.
#[track_caller]
pub fn count(summary: &Value, name: &str) -> u64 {
    summary[name].as_u64().unwrap_or_else(|| panic!("no {name} in {summary:#}"))
}

/// The summary of a run, even if it has failed.
#[track_caller]
pub fn summary_of(outcome: &Outcome) -> Value {
    let error = match outcome {
        Ok(summary) => return summary.clone(),
        Err(error) => error,
    };
    let Some((_, summary)) = error.message.split_once("\nsummary: ") else {
        panic!("no summary in {error}")
    };
    serde_json::from_str(summary).expect("JSON")
}

/// Waits until each shard's checkpoint is at the last record of `put`.
pub async fn checkpointed(world: &World, put: &Put) {
    let has_passed_all = async || {
        let rows = world.dynamo.rows(TABLE).await;
        put.shards.iter().all(|(shard, records)| {
            let checkpoint =
                rows.get(&format!("{STREAM}:{shard}")).and_then(|row| text(row, "checkpoint"));
            checkpoint == records.last().map(|(sequence, _)| sequence.as_str())
        })
    };
    until("checkpoints at the last records", has_passed_all).await;
}

/// Ends a function's process, and returns all its output. Before that, a reply may overtake the lines that precede it.
pub async fn final_output(function: &Function) -> String {
    function.terminate();
    function.wait().await;
    function.output()
}

/// What a write does to a shard's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Take,
    Renew,
    Release,
    /// Written by a claimant. All other kinds are written by the owner.
    Claim,
}

/// A write to a shard's row, as the proxy saw it.
#[derive(Clone, Debug)]
pub struct Write {
    pub shard: String,
    pub kind: Kind,
    /// The writer, or for a claim the owner that it asks.
    pub by: String,
    /// The counter that it sets; a claim sets none.
    pub counter: Option<u64>,
    pub checkpoint: Option<String>,
    pub at: Instant,
    /// `None` if there was no reply, so that it may have been applied.
    pub applied: Option<bool>,
}

/// Parses a call as a write to a shard's row.
fn write(call: &Call) -> Option<Write> {
    if call.operation != "UpdateItem" {
        return None;
    }
    let values = &call.body["ExpressionAttributeValues"];
    let string = |name: &str| values[name]["S"].as_str().map(str::to_owned);
    let counter = values[":lease_counter"]["N"].as_str().and_then(|text| text.parse().ok());
    let update = call.body["UpdateExpression"].as_str().unwrap_or_default();
    let removes = update.split_once("REMOVE ").map_or("", |(_, removes)| removes);
    let kind = match counter {
        None => Kind::Claim,
        Some(_) if string(":lease_owner").is_some() => Kind::Take,
        Some(_) if removes.contains("#lease_owner") => Kind::Release,
        Some(_) => Kind::Renew,
    };
    Some(Write {
        shard: call.shard.clone()?,
        kind,
        by: string(":if_lease_owner")?,
        counter,
        checkpoint: string(":checkpoint"),
        at: call.at,
        applied: call.status.map(|status| status == 200),
    })
}

/// All writes to shards' rows, in the order in which they arrived.
pub fn writes(log: &[Call]) -> Vec<Write> {
    log.iter().filter_map(write).collect()
}

/// The writes to one row, by counter. That is the order in which they were applied, even if they
/// arrived in another.
#[derive(Debug, Default)]
struct History {
    applied: BTreeMap<u64, Write>,
    /// The writes that got no reply.
    unknown: Vec<Write>,
}

/// The owners' writes, by row.
#[derive(Debug, Default)]
pub struct Ledger(BTreeMap<String, History>);

impl Ledger {
    /// # Panics
    ///
    /// If two writes with the same counter were applied to one row.
    pub fn of(log: &[Call]) -> Self {
        let mut ledger = Self::default();
        for write in writes(log) {
            let Some(counter) = write.counter else { continue };
            let history = ledger.0.entry(write.shard.clone()).or_default();
            match write.applied {
                Some(true) => {
                    let before = history.applied.insert(counter, write);
                    assert!(before.is_none(), "applied twice: {before:?}");
                }
                Some(false) => {}
                None => history.unknown.push(write),
            }
        }
        ledger
    }

    /// Asserts that every write came from the row's latest acquirer, and that no checkpoint moved
    /// back.
    pub fn assert_sound(&self) {
        for (shard, history) in &self.0 {
            let (mut owner, mut before, mut checkpoint) = (None, 0, (0, String::new()));
            for (counter, write) in &history.applied {
                let takes = |other: &Write| other.kind == Kind::Take && other.by == write.by;
                let unseen = history.unknown.iter().any(|other| {
                    takes(other) && other.counter.is_some_and(|at| before < at && at < *counter)
                });
                let holds = owner.as_ref() == Some(&write.by) || takes(write) || unseen;
                assert!(holds, "{shard} was {owner:?}'s, and was written to: {write:?}");
                owner = (write.kind != Kind::Release).then(|| write.by.clone());
                before = *counter;
                if let Some(written) = &write.checkpoint {
                    let written = place(written);
                    assert!(checkpoint <= written, "{shard}: {written:?} after {checkpoint:?}");
                    checkpoint = written;
                }
            }
        }
    }

    /// The owners that acquired a shard, in order, including acquisitions without a reply.
    pub fn takers(&self, shard: &str) -> Vec<String> {
        let Some(history) = self.0.get(shard) else { return Vec::new() };
        let all = history.applied.values().chain(&history.unknown);
        let mut takes: Vec<_> = all.filter(|write| write.kind == Kind::Take).collect();
        takes.sort_by_key(|write| write.counter);
        takes.into_iter().map(|write| write.by.clone()).collect()
    }

    pub fn shards(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Asserts that no run delivered a record after a later owner of the same shard had. Skips the
    /// `frozen` runs, since one of their calls may span the freeze.
    pub fn assert_no_overlap(&self, deliveries: &[Delivery], frozen: &BTreeSet<String>) {
        let is_of = |owner: &str, invocation: &str| owner.starts_with(invocation);
        let mut shards: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for delivery in deliveries.iter().filter(|d| !frozen.contains(&d.invocation)) {
            shards.entry(&delivery.shard).or_default().push(&delivery.invocation);
        }
        for (shard, mut invocations) in shards {
            invocations.dedup();
            let takers = self.takers(shard);
            let mut rest = takers.iter();
            let mut current = None::<&String>;
            for invocation in invocations {
                if !current.is_some_and(|owner| is_of(owner, invocation)) {
                    current = rest.find(|owner| is_of(owner, invocation));
                }
                assert!(
                    current.is_some(),
                    "{shard}: {invocation} continued after its successor: {takers:?}"
                );
            }
        }
    }
}

/// A sort key for checkpoints: numeric order, with `SHARD_END` last.
fn place(checkpoint: &str) -> (usize, String) {
    let length = if checkpoint == "SHARD_END" { usize::MAX } else { checkpoint.len() };
    (length, checkpoint.to_owned())
}
