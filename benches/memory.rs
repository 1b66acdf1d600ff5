//! The function's peak memory with large records and a small budget (§read-ahead-in-bounds): 16
//! shards, pages of 10 MiB and `LEASEHOLD_MEMORY_MB=128`.
//!
//! Each scenario is one invocation in a new process, which reads from the horizon to the tip. The
//! benchmark checks that no record is missing, and prints the peak resident memory (`VmHWM`) and
//! the duration. Some payloads are worst cases: many small objects for a filter, and an aggregate
//! full of keys for lanes.
//!
//! Run `cargo bench --all-features --bench memory [-- PART_OF_A_NAME]`. `SHARD_PROCESSOR` selects
//! another binary. `MALLOC_…` variables are passed on; `make bench NAME=memory` sets them as `template.yaml`
//! does.

use std::time::Duration;

use aws_sdk_kinesis::Client;
use aws_sdk_kinesis::primitives::Blob;
use base64::Engine;
use leasehold_testkit::World;
use leasehold_testkit::proxy::{FaultProxy, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const BUILT: &str = env!("CARGO_BIN_EXE_shard-processor");
const TABLE: &str = "leases";
const SHARDS: usize = 16;
/// The function's memory setting, in MiB.
const MEMORY_MB: &str = "128";
/// The limit on its peak, in MiB.
const MAX_MIB: f64 = 100.0;
/// Kinesis's limit on a page's payload, which the stand-in does not enforce.
const PAGE: usize = 10 << 20;
/// Just under a MiB, and divisible by 3 so that its base64 has no padding.
const MIB: usize = (1 << 20) - 1;

/// One scenario: the records and the handler.
struct Scene {
    name: &'static str,
    /// Each record's payload size, in bytes.
    size: usize,
    /// How many pages of 10 MiB each shard has.
    pages: usize,
    handler: &'static str,
    /// The target function's latency, for a `lambda:` handler.
    target: Duration,
    payload: Payload,
    settings: &'static [(&'static str, &'static str)],
}

/// The contents of the records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Payload {
    Dots,
    /// A JSON object with many small objects in it.
    Objects,
    /// A KPL aggregate with one user record and many unused keys.
    Keys,
}

/// The defaults of a scenario.
const PLAIN: Scene = Scene {
    name: "",
    size: 10 * MIB,
    pages: 3,
    handler: "count",
    target: Duration::ZERO,
    payload: Payload::Dots,
    settings: &[],
};

const SCENES: &[Scene] = &[
    Scene { name: "1 MiB, count", size: MIB, ..PLAIN },
    Scene { name: "10 KiB, count", size: 10 << 10, ..PLAIN },
    Scene { name: "1 MiB, jsonl", size: MIB, pages: 2, handler: "jsonl:/dev/null", ..PLAIN },
    Scene {
        name: "1 MiB, lambda",
        size: MIB,
        pages: 2,
        handler: "lambda:slow",
        target: Duration::from_millis(200),
        ..PLAIN
    },
    // The reply is as large as the request, since some functions return their event.
    Scene { name: "1 MiB, lambda, echo", size: MIB, pages: 2, handler: "lambda:echo", ..PLAIN },
    // Batches wait in a batching window.
    Scene {
        name: "10 KiB, lambda, window",
        size: 10 << 10,
        handler: "lambda:slow",
        target: Duration::from_millis(200),
        settings: &[
            ("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "300"),
            ("LEASEHOLD_BATCH_SIZE", "10000"),
        ],
        ..PLAIN
    },
    Scene { name: "10 MiB, count", ..PLAIN },
    Scene {
        name: "10 MiB, filter",
        payload: Payload::Objects,
        settings: &[(
            "LEASEHOLD_FILTER",
            r#"{"data": {"rows": {"name": ["row"]}, "last": [true]}}"#,
        )],
        ..PLAIN
    },
    Scene {
        name: "10 MiB, ten lanes",
        settings: &[("LEASEHOLD_PARALLELIZATION_FACTOR", "10")],
        ..PLAIN
    },
    Scene {
        name: "10 MiB, keys, ten lanes",
        payload: Payload::Keys,
        settings: &[("LEASEHOLD_PARALLELIZATION_FACTOR", "10")],
        ..PLAIN
    },
];

#[tokio::main]
async fn main() {
    let wanted: Vec<String> =
        std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let binary = std::env::var("SHARD_PROCESSOR").unwrap_or_else(|_| BUILT.to_owned());
    println!("{SHARDS} shards, LEASEHOLD_MEMORY_MB={MEMORY_MB}, pages of 10 MiB");
    println!("{:24} {:>9} {:>9} {:>9}   must", "", "records", "seconds", "peak MiB");
    let mut good = true;
    for scene in SCENES {
        if !wanted.is_empty() && !wanted.iter().any(|part| scene.name.contains(part.as_str())) {
            continue;
        }
        let (records, seconds, peak) = play(scene, &binary).await;
        println!("{:24} {records:>9} {seconds:>9.1} {peak:>9.1}   <= {MAX_MIB}", scene.name);
        good &= peak <= MAX_MIB;
    }
    assert!(good, "a peak is over {MAX_MIB} MiB");
}

/// Runs one scenario. Returns the number of records, the seconds taken and the peak in MiB.
async fn play(scene: &Scene, binary: &str) -> (u64, f64, f64) {
    let world = World::start().await;
    let stream = "large";
    world.kinesis.create_stream(stream, SHARDS).await;
    world.dynamo.create_lease_table(TABLE).await;
    let target = Target::start({
        let (time, echo) = (scene.target, scene.handler.ends_with("echo"));
        let reply = if echo { echoed(scene.size / 3 * 4) } else { Value::Null };
        move |_| Reply::ok(reply.clone()).after(time)
    })
    .await;
    // The stand-in rejects records over 1 MiB, so a proxy joins smaller ones.
    let pieces = scene.size.div_ceil(MIB);
    let a_page = PAGE / scene.size;
    put(&world.kinesis.client(), stream, scene.size / pieces, a_page * pieces * scene.pages).await;
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_request(move |body| {
        let asked = body["Limit"].as_u64().unwrap_or(10_000) as usize * pieces;
        body["Limit"] = json!(asked.min(a_page * pieces));
    }));
    let joining = FaultProxy::start(&world.kinesis_proxy.url()).await;
    let data = scene.payload.of(scene.size).map(|payload| {
        assert_eq!(payload.len(), scene.size);
        json!(base64::engine::general_purpose::STANDARD.encode(payload))
    });
    if pieces > 1 || data.is_some() {
        joining.rule(Rule::on("GetRecords").change_reply(move |body| {
            if pieces > 1 {
                join(body, pieces);
            }
            if let Some(data) = &data {
                replace(body, data);
            }
        }));
    }
    let function = world
        .function(binary, stream, TABLE)
        .env("AWS_ENDPOINT_URL_KINESIS", joining.url())
        .env("LEASEHOLD_HANDLER", scene.handler)
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_MEMORY_MB", MEMORY_MB)
        .env("LEASEHOLD_PACE_READS", "false")
        .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .envs(scene.settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
        .envs(std::env::vars().filter(|(name, _)| name.starts_with("MALLOC_")))
        .spawn()
        .await;
    let event = json!({ "stop_when_caught_up": true });
    let invocation = Invocation::new(event).within(Duration::from_secs(300));
    let summary = function.invoke(invocation).await;
    let summary = summary.unwrap_or_else(|error| panic!("{}: {error:?}", scene.name));
    let records = summary["records"].as_u64().unwrap_or_default();
    assert_eq!(records as usize, SHARDS * a_page * scene.pages, "{summary:#}");
    // An aggregate counts as the size of its user records, which are empty here.
    let size = if scene.payload == Payload::Keys { 0 } else { scene.size };
    let bytes = summary["bytes"].as_u64().unwrap_or_default() as usize;
    assert_eq!(bytes, SHARDS * a_page * scene.pages * size, "{summary:#}");
    let peak = function.peak_rss().expect("it is alive") as f64 / f64::from(1 << 20);
    let seconds = summary["duration_ms"].as_u64().unwrap_or_default() as f64 / 1000.0;
    (records, seconds, peak)
}

impl Payload {
    /// A payload of `size` bytes, or `None` to keep the data that was put.
    fn of(self, size: usize) -> Option<Vec<u8>> {
        match self {
            Self::Dots => None,
            Self::Objects => {
                let (start, row, end) =
                    ("{\"rows\": [", "{\"name\": \"row\", \"n\": 1}", "], \"last\": true}");
                let rows = (size - start.len() - end.len()) / (row.len() + 1);
                let json = format!("{start}{}{end}", vec![row; rows].join(","));
                let mut json = json.into_bytes();
                json.resize(size, b' ');
                Some(json)
            }
            Self::Keys => {
                let (key, user) = ([0x0A, 0], [0x1A, 4, 0x08, 0, 0x1A, 0]);
                let around = leasehold::Aggregate::seal_message(&user).len();
                let keys = key.repeat((size - around) / key.len());
                Some(leasehold::Aggregate::seal_message(&[&keys[..], &user].concat()).to_vec())
            }
        }
    }
}

/// A reply of about `size` bytes without failures, as from a function that returns its event.
fn echoed(size: usize) -> Value {
    let record = json!({ "name": "row", "n": 1 });
    let records = vec![record.clone(); size / record.to_string().len()];
    json!({ "batchItemFailures": [], "Records": records })
}

/// Replaces the data of every record in a page.
fn replace(page: &mut Value, data: &Value) {
    for record in page["Records"].as_array_mut().into_iter().flatten() {
        record["Data"] = data.clone();
    }
}

/// Joins every `pieces` records of a page into one. Their unpadded base64 can be concatenated.
fn join(page: &mut Value, pieces: usize) {
    let records = page["Records"].as_array().cloned().unwrap_or_default();
    let joined = records.chunks(pieces).map(|pieces| {
        let data: String = pieces.iter().filter_map(|piece| piece["Data"].as_str()).collect();
        let mut record = pieces[pieces.len() - 1].clone();
        record["Data"] = json!(data);
        record
    });
    page["Records"] = joined.collect();
}

/// Puts records of `size` bytes into each shard.
async fn put(kinesis: &Client, stream: &str, size: usize, records: usize) {
    let listing = kinesis.list_shards().stream_name(stream).max_results(1_000).send().await;
    let mut puts = JoinSet::new();
    for shard in listing.expect("a listing").shards() {
        let range = shard.hash_key_range().expect("a range").starting_hash_key().to_owned();
        let (kinesis, stream) = (kinesis.clone(), stream.to_owned());
        puts.spawn(async move {
            let a_call = ((4 << 20) / size).clamp(1, 500);
            let mut left = records;
            while left > 0 {
                let entry = aws_sdk_kinesis::types::PutRecordsRequestEntry::builder()
                    .partition_key("key")
                    .explicit_hash_key(&range)
                    .data(Blob::new(vec![b'.'; size]));
                let entries = vec![entry.build().expect("an entry"); a_call.min(left)];
                left -= entries.len();
                let call = kinesis.put_records().stream_name(&stream).set_records(Some(entries));
                let reply = call.send().await.expect("records are put");
                assert_eq!(reply.failed_record_count().unwrap_or_default(), 0);
            }
        });
    }
    puts.join_all().await;
}
