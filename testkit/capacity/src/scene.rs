//! The named workloads.

use std::ops::Range;

use clap::ValueEnum;
use serde::Serialize;

use crate::commits::{self, Commits};
use crate::stream::LARGEST_RECORD;
use crate::{aggregates, worst_case};

/// Records per second of a shard that is written at its quota.
const FULL: f64 = 1000.0;

/// The name of the sweep over offered load.
pub const OVERLOAD: &str = "overload";

/// What a stream holds and receives. Rate and backlog are per shard.
#[derive(Clone, Debug, Serialize)]
pub struct Traffic {
    pub shards: usize,
    /// Records per second.
    pub rate: f64,
    /// Records that exist at the start.
    pub backlog: u64,
    /// Payload sizes in bytes, which each shard repeats.
    pub sizes: Vec<usize>,
    pub surge: Option<Surge>,
    pub payload: Payload,
    /// Whether every fifth record has the [same key](crate::stream::HOT_KEY).
    pub has_hot_key: bool,
}

/// The contents of the records. All but random bytes have one size, which `sizes` must state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Payload {
    Random,
    /// [Orders](crate::orders).
    Orders,
    /// [Aggregates](crate::aggregates), which the function unpacks.
    Aggregates,
    /// The [worst cases](crate::worst_case) for a filter, and for lanes.
    Objects,
    Keys,
}

/// A period with a higher rate.
#[derive(Clone, Debug, Serialize)]
pub struct Surge {
    /// Seconds from the start of the trial.
    pub during: Range<f64>,
    pub factor: f64,
}

impl Traffic {
    pub fn offered(&self) -> f64 {
        self.shards as f64 * self.rate
    }

    /// How many records the handler gets for each in the stream.
    pub fn users(&self) -> u64 {
        if self.payload == Payload::Aggregates { aggregates::USERS } else { 1 }
    }

    pub fn mean_size(&self) -> f64 {
        self.sizes.iter().sum::<usize>() as f64 / self.sizes.len() as f64
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Handler {
    Lambda,
    Count,
}

impl Handler {
    /// The value of `LEASEHOLD_HANDLER`.
    pub fn setting(self) -> &'static str {
        match self {
            Self::Lambda => "lambda:target",
            Self::Count => "count",
        }
    }
}

/// Which calls of the target function are slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SlowCalls {
    None,
    /// Each call takes this many seconds.
    Each(u64),
    /// The first call takes this many seconds.
    First(u64),
    /// From this second of the trial on, no call is answered.
    HangFrom(u64),
}

impl SlowCalls {
    /// The target's timeout. It is short, because no call starts that long before a trial's end.
    pub fn timeout_ms(self) -> u64 {
        match self {
            Self::Each(seconds) | Self::First(seconds) => (seconds + 1) * 1000,
            Self::None | Self::HangFrom(_) => 1000,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Scene {
    /// `name`, or `sweep/step` for a step of a sweep.
    pub name: String,
    pub handler: Handler,
    #[serde(flatten)]
    pub traffic: Traffic,
    pub memory_mb: u32,
    pub seconds: u64,
    /// Additional variables for both builds.
    pub variables: Vec<(&'static str, &'static str)>,
    /// The parallelization factor.
    pub lanes: u8,
    pub slow_calls: SlowCalls,
    /// Whether the stream is read by enhanced fan-out.
    pub fan_out: bool,
    /// Whether the stream is that of a DynamoDB table, which the baseline cannot read. Sizes are those of its items.
    pub is_table: bool,
    /// Whether the target returns an action for each record, which the function commits.
    pub is_transactional: bool,
    /// The size of the target's replies, if they are large. With transactions, each has 20 items instead.
    pub reply_bytes: Option<usize>,
    pub commits: Commits,
}

impl Scene {
    /// Live traffic of 1 KB records for `lambda:`, at 128 MB.
    pub fn new(name: impl Into<String>, shards: usize, rate: f64) -> Self {
        let traffic = Traffic {
            shards,
            rate,
            backlog: 0,
            sizes: vec![1000],
            surge: None,
            payload: Payload::Random,
            has_hot_key: false,
        };
        let (name, handler) = (name.into(), Handler::Lambda);
        Self {
            name,
            handler,
            traffic,
            memory_mb: 128,
            seconds: 45,
            variables: Vec::new(),
            lanes: 1,
            slow_calls: SlowCalls::None,
            fan_out: false,
            is_table: false,
            is_transactional: false,
            reply_bytes: None,
            commits: Commits::default(),
        }
    }

    /// Whether `name` is that of this scene or of its sweep.
    pub fn matches(&self, name: &str) -> bool {
        self.name == name || self.name.split_once('/').is_some_and(|(sweep, _)| sweep == name)
    }

    fn counting(self) -> Self {
        Self { handler: Handler::Count, ..self }
    }

    pub fn long(self) -> Self {
        Self { seconds: 70, ..self }
    }

    pub fn backlog(mut self, records: u64) -> Self {
        self.traffic.backlog = records;
        self
    }

    /// Sets the pattern of sizes from runs of `(bytes, records)`.
    pub fn sizes(mut self, runs: &[(usize, usize)]) -> Self {
        self.traffic.sizes = runs.iter().flat_map(|&(size, count)| vec![size; count]).collect();
        self
    }
}

pub fn all() -> Vec<Scene> {
    let quiet =
        |shards| Scene::new(format!("quiet/{shards}"), shards, 2.0).sizes(&[(200, 1)]).long();
    let backlog =
        |shards| Scene::new(format!("backlog/{shards}"), shards, 10.0).backlog(100_000).long();
    let spike = |name| Scene::new(name, 16, 0.0).backlog(17).sizes(&[(200, 1), (480_000, 16)]);
    let mixed = |name, largest| {
        let sizes = [(200, 3), (largest, 2), (1000, 40), (480_000, 4), (10, 100), (2 << 20, 1)];
        Scene::new(name, 64, 0.0).backlog(1500).sizes(&sizes).long()
    };
    let bursts = |name, shards| {
        Scene::new(name, shards, 0.0).backlog(50_000).sizes(&[(200, 200), (1_000_000, 4)]).long()
    };
    let slow = |name| Scene {
        memory_mb: 512,
        variables: vec![("LEASEHOLD_BATCH_SIZE", "10000")],
        slow_calls: SlowCalls::Each(3),
        ..Scene::new(name, 1, 650.0).long()
    };
    let worst = |name, payload| {
        let mut scene = Scene::new(name, 16, 0.0).backlog(3).sizes(&[(LARGEST_RECORD, 1)]);
        scene.traffic.payload = payload;
        scene.counting().long()
    };
    let variables =
        vec![("MALLOC_MMAP_THRESHOLD_", "33554432"), ("MALLOC_TRIM_THRESHOLD_", "33554432")];
    let mut scenes = vec![
        Scene::new("lambda-6", 6, FULL),
        Scene::new("lambda-10", 10, FULL),
        Scene { variables, ..Scene::new("lambda-10-malloc", 10, FULL) },
        Scene::new("lambda-16", 16, FULL),
        Scene::new("count-40", 40, FULL).counting(),
        Scene::new("lambda-300", 300, 10.0).long(),
        Scene::new("idle-60", 60, 0.0),
        spike("spike/lambda"),
        spike("spike/count").counting(),
        // Enough small records for the reader to raise its `Limit`, and then a whole page of large ones.
        spike("spike/ramp").backlog(321).sizes(&[(200, 300), (480_000, 21)]),
        // An invocation's payload cannot hold a record of more than about 4.4 MB.
        mixed("mixed/lambda", 4_000_000),
        mixed("mixed/count", LARGEST_RECORD).counting(),
        // For comparison: the same shards with records of one size.
        Scene::new("mixed/even-lambda", 64, 0.0).backlog(100_000).long(),
        Scene::new("mixed/even-count", 64, 0.0).backlog(100_000).long().counting(),
        // With fewer shards and a shorter pattern, each shard goes through it several times.
        bursts("mixed/bursts-lambda", 16),
        bursts("mixed/bursts-count", 32).counting(),
        Scene {
            variables: vec![("LEASEHOLD_FILTER", worst_case::FILTER)],
            ..worst("worst/filter", Payload::Objects)
        },
        Scene { lanes: 10, ..worst("worst/keys", Payload::Keys) },
        slow("slow/polling"),
        Scene { fan_out: true, ..slow("slow/fan-out") },
        Scene {
            lanes: 5,
            slow_calls: SlowCalls::First(40),
            // After such a call, no other starts in the last 50 s.
            seconds: 100,
            ..Scene::new("slow/lane", 1, 0.0).backlog(30_000)
        },
        Scene { slow_calls: SlowCalls::HangFrom(30), ..Scene::new("slow/deadline", 256, 2.0) },
        Scene {
            is_transactional: true,
            variables: vec![("LEASEHOLD_BATCH_SIZE", "99")],
            ..Scene::new("transactions", 8, 0.0).backlog(1_000_000).sizes(&[(200, 1)])
        },
    ];
    let large = mixed("fan-out/mixed", 4_000_000);
    let pushed = [
        Scene::new("fan-out/lambda", 32, FULL / 4.0),
        Scene::new("fan-out/count", 32, FULL).counting(),
        Scene::new("fan-out/quiet", 32, 2.0),
        Scene::new("fan-out/backlog", 32, 10.0).backlog(100_000),
        Scene { traffic: Traffic { shards: 32, ..large.traffic }, ..large },
    ];
    scenes.extend(pushed.map(|scene| Scene { fan_out: true, ..scene }));
    let tables = [
        Scene::new("dynamodb/busy", 16, FULL),
        Scene::new("dynamodb/count", 16, FULL).counting(),
        Scene::new("dynamodb/quiet", 16, 2.0),
        Scene::new("dynamodb/400kb", 16, 2.0).backlog(50).sizes(&[(400_000, 1)]),
    ];
    scenes.extend(tables.map(|scene| Scene { is_table: true, ..scene }));
    scenes.extend(short_of_cpu());
    scenes.extend(commits::scenes());
    scenes.extend([20, 100, 300, 1000].map(quiet));
    scenes.extend([100, 300, 1000].map(backlog));
    scenes.extend([2, 4, 8, 16, 32, 64, 128].map(|thousands| {
        Scene::new(format!("{OVERLOAD}/{thousands}k"), 128, f64::from(thousands) * FULL / 128.0)
            .long()
    }));
    scenes.extend([128, 256, 512, 1024, 1769].map(|memory_mb| Scene {
        memory_mb,
        ..Scene::new(format!("sizing/{memory_mb}"), memory_mb as usize / 8, FULL)
    }));
    scenes
}

/// Workloads that have many long pieces of work ready at once.
fn short_of_cpu() -> [Scene; 13] {
    let aggregates = |name, shards| {
        let scene =
            Scene::new(name, shards, 0.0).backlog(20_000).sizes(&[(aggregates::bytes(), 1)]);
        Scene {
            traffic: Traffic { payload: Payload::Aggregates, ..scene.traffic },
            variables: vec![("LEASEHOLD_DEAGGREGATE", "true")],
            lanes: 10,
            ..scene
        }
    };
    let replies = |name, shards, backlog| Scene {
        reply_bytes: Some(5_000_000),
        ..Scene::new(name, shards, 0.0).backlog(backlog)
    };
    let commits = |name, shards, bytes| Scene {
        is_transactional: true,
        reply_bytes: Some(bytes),
        ..Scene::new(name, shards, 0.0).backlog(100_000).sizes(&[(200, 1)])
    };
    let throttled =
        |scene| Scene { commits: Commits { throttled: 4..26, ..Commits::default() }, ..scene };
    [
        aggregates("aggregates/lambda-4", 4),
        aggregates("aggregates/lambda-16", 16),
        aggregates("aggregates/count-4", 4).counting(),
        aggregates("aggregates/count-16", 16).counting(),
        // For comparison.
        Scene { lanes: 1, ..aggregates("aggregates/one-lane", 16).counting() },
        replies("replies/quiet", 16, 1),
        Scene { lanes: 10, ..replies("replies/lanes-4", 4, 100_000) },
        Scene { lanes: 10, ..replies("replies/lanes-16", 16, 100_000) },
        commits("commits/400kb-16", 16, 400_000),
        commits("commits/2mb-4", 4, 2_000_000),
        commits("commits/2mb-16", 16, 2_000_000),
        throttled(commits("commits/400kb-outage", 16, 400_000).long()),
        throttled(commits("commits/2mb-outage", 16, 2_000_000).long()),
    ]
}
