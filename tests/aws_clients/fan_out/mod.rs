//! Enhanced fan-out over TLS and HTTP/2, with the crate's own HTTP client.

mod server;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use leasehold::time::{TestClock, Timestamp};
use leasehold::{
    Batch, Broker, CancellationToken, Handler, MemoryLeaseStore, Position, Run, Subscription, sdk,
};
use leasehold_testkit::child::command;
use leasehold_testkit::paused::PacedClock;
use leasehold_testkit::wait::{self, until, within};

use self::server::{CONSUMER, EVENT_RECORDS, Server, Traffic};

/// The file for the server's certificate. It is set only in a test's own process.
const ROOTS: &str = "FAN_OUT_TEST_ROOTS";

/// Clients trust what `SSL_CERT_FILE` names, so each test runs again in a process of its own. Returns whether this is
/// that process.
fn is_own_process(test: &str) -> bool {
    if std::env::var_os(ROOTS).is_some() {
        return true;
    }
    let roots = tempfile::NamedTempFile::new().unwrap();
    let mut child = command(std::env::current_exe().unwrap());
    child.args(["--exact", &format!("fan_out::{test}"), "--include-ignored", "--nocapture"]);
    child.env(ROOTS, roots.path()).env("SSL_CERT_FILE", roots.path());
    // This waits on the real clock. A paused one would time out at once.
    let output = wait::output_blocking(child);
    let [out, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success() && out.contains("1 passed"), "{out}{error}");
    print!("{error}");
    false
}

/// Reads with `handler` until `done` resolves.
async fn read<T>(server: &Server, handler: impl Handler, done: impl Future<Output = T>) -> T {
    // The system's clock would outrun a paced one, as if the process had been frozen.
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    let config = server.config().http_client(sdk::http_client_with_clock(clock.clone()));
    let store = MemoryLeaseStore::with_clock(clock.clone());
    let broker = Broker::new(sdk::kinesis::Client::from_conf(config.build()), store).clock(clock);
    let subscription =
        Subscription::new("orders").start_at(Position::TrimHorizon).consumer(CONSUMER);
    let (broker, stop) = (broker.subscribe(subscription, handler), CancellationToken::new());
    let done = async {
        let result = within("the records", done).await;
        stop.cancel();
        result
    };
    let (summary, result) =
        tokio::join!(broker.run(Run::until_stopped().stopped_by(stop.clone())), done);
    summary.unwrap();
    result
}

/// The number of records that each shard has delivered, each once and in order.
#[derive(Clone, Default)]
struct Counts(Arc<Mutex<HashMap<String, usize>>>);

impl Counts {
    fn add(&self, batch: &Batch) {
        let mut counts = self.0.lock().unwrap();
        let count = counts.entry(batch.shard().to_owned()).or_default();
        for record in batch.iter() {
            *count += 1;
            assert_eq!(record.sequence.as_str(), count.to_string());
        }
    }

    fn total(&self) -> usize {
        self.0.lock().unwrap().values().sum()
    }
}

#[seeded::test]
async fn more_shards_than_streams_are_read_and_a_reset_loses_nothing() {
    if !is_own_process("more_shards_than_streams_are_read_and_a_reset_loses_nothing") {
        return;
    }
    let _time = PacedClock::start().await;
    let traffic = Traffic { shards: 12, streams: 5, events: 3, resets: true };
    let (server, counts) = (Server::start(traffic).await, Counts::default());
    let counted = counts.clone();
    let handler = move |batch: Batch| {
        counted.add(&batch);
        std::future::ready(())
    };
    let all = until("all records", async || counts.total() == 12 * 3 * EVENT_RECORDS);
    read(&server, handler, all).await;
    assert_eq!(server.shared.subscriptions.load(Ordering::SeqCst), 13);
    assert_eq!(
        server.shared.connections.load(Ordering::SeqCst),
        1 + 3,
        "for calls, and for events"
    );
}

/// §read-ahead-in-bounds
#[seeded::test]
async fn unread_subscriptions_stall_no_other_shard_and_buffer_little() {
    if !is_own_process("unread_subscriptions_stall_no_other_shard_and_buffer_little") {
        return;
    }
    const BLOCKED: usize = 24;
    const EVENTS: usize = 60;
    let _time = PacedClock::start().await;
    let traffic =
        Traffic { shards: BLOCKED + 1, streams: 100, events: EVENTS, ..Traffic::default() };
    let (server, counts) = (Server::start(traffic).await, Counts::default());
    let (counted, stopping) = (counts.clone(), CancellationToken::new());
    let gate = stopping.clone();
    let handler = move |batch: Batch| {
        let (counted, gate) = (counted.clone(), gate.clone());
        async move {
            match batch.shard() {
                "shard-0" => counted.add(&batch),
                _ => gate.cancelled().await,
            }
        }
    };
    let done = async {
        until("one shard's records", async || counts.total() == EVENTS * EVENT_RECORDS).await;
        let counters =
            [&server.shared.subscriptions, &server.shared.connections, &server.shared.sent];
        let counters = counters.map(|counter| counter.load(Ordering::SeqCst));
        stopping.cancel();
        counters
    };
    let [subscriptions, connections, sent] = read(&server, handler, done).await;
    assert_eq!(
        (subscriptions, connections),
        (BLOCKED + 1, 1 + 2),
        "16 subscriptions to a connection"
    );
    // Each shard has 8.7 MB. A blocked one takes two pages of at most 2 MiB, and its buffer.
    assert!(sent < 9_000_000 + BLOCKED * 6_000_000, "{sent}");
}
