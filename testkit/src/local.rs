//! The environment of `make demo` and `make local`: a stream, a table with a stream of its
//! own, a lease table, the tutorials' table and a steady producer.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::dynamo::{self, Dynamo, Row};
use crate::kinesis::{self, Kinesis};
use crate::producer::{Number, Producer, Put};

/// The name of the stream, and of the table whose changes can be read.
pub const STREAM: &str = "orders";
/// The lease table's name.
pub const TABLE: &str = "leases";
/// The table that the tutorials' handlers write to.
const COUNTS: &str = "counts";
/// How many shards the stream has.
pub const SHARDS: usize = 4;
/// The interval between the producer's puts.
const BEAT: Duration = Duration::from_millis(100);

/// Both services, with [`STREAM`] and [`TABLE`].
#[derive(Debug)]
pub struct Local {
    /// The stream service.
    pub kinesis: Kinesis,
    /// The service of the lease table.
    pub dynamo: Dynamo,
    put: Mutex<Put>,
}

/// A shard as its row shows it, compared with what was put.
#[derive(Clone, Debug, Serialize)]
pub struct ShardStatus {
    /// The shard's id.
    pub shard: String,
    /// The owner of its lease.
    pub owner: Option<String>,
    /// The time until the lease expires; negative once it has.
    pub expires_in_ms: Option<i64>,
    /// The stored checkpoint.
    pub checkpoint: Option<String>,
    /// The age of the record at the checkpoint; 0 if no record follows it.
    pub behind_ms: Option<i64>,
    /// How many records follow the checkpoint.
    pub backlog: usize,
}

impl Local {
    /// Starts both services, and creates the stream and the tables.
    ///
    /// # Panics
    /// If a port is taken.
    pub async fn start(kinesis: kinesis::Options, dynamo: dynamo::Options) -> Self {
        let (kinesis, dynamo) = (Kinesis::start(kinesis).await, Dynamo::start(dynamo).await);
        kinesis.create_stream(STREAM, SHARDS).await;
        dynamo.create_lease_table(TABLE).await;
        dynamo.create_table_with_stream(STREAM, "id").await;
        dynamo.create_table(COUNTS, "id", None).await;
        Self { kinesis, dynamo, put: Mutex::default() }
    }

    /// Puts `rate` records a second until there are `total`.
    pub async fn produce(&self, rate: u64, total: u64) {
        let mut producer = Producer::new(self.kinesis.client(), STREAM);
        let (began, mut done) = (Instant::now(), 0);
        while rate > 0 && done < total {
            sleep(BEAT).await;
            let due = total.min((rate as f64 * began.elapsed().as_secs_f64()) as u64);
            let more = producer.put(due - done).await;
            *self.put() += more;
            done = due;
        }
    }

    /// The records put so far.
    pub fn put(&self) -> MutexGuard<'_, Put> {
        self.put.lock().expect("not poisoned")
    }

    /// The whole numbers of each item in the table `counts`, by the item's id and the attribute's name.
    ///
    /// # Panics
    /// If the table was deleted.
    pub async fn counts(&self) -> BTreeMap<String, BTreeMap<String, i64>> {
        let items = self.dynamo.items(COUNTS).await;
        let numbers = |item: Row| {
            let id = item["id"].as_s().expect("a string key").clone();
            let numbers = item
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.as_n().ok()?.parse().ok()?)));
            (id, numbers.collect())
        };
        items.into_iter().map(numbers).collect()
    }

    /// Each shard's owner and lag.
    pub async fn status(&self) -> Vec<ShardStatus> {
        let mut rows = self.dynamo.rows(TABLE).await;
        let put = self.put();
        let status = |index| {
            let shard = format!("shardId-{index:012}");
            let row = rows.remove(&format!("{STREAM}:{shard}")).unwrap_or_default();
            let records = put.shards.get(&shard).map_or(&[][..], Vec::as_slice);
            ShardStatus::of(shard, &row, records)
        };
        (0..SHARDS).map(status).collect()
    }
}

impl ShardStatus {
    fn of(shard: String, row: &Row, records: &[(String, Number)]) -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
        let text = |name: &str| row.get(name)?.as_s().ok().cloned();
        let number = |name: &str| row.get(name)?.as_n().ok()?.parse::<i64>().ok();
        let checkpoint = text("checkpoint");
        let done = |at: &String| records.partition_point(|(n, _)| (n.len(), n) <= (at.len(), at));
        let backlog = records.len() - checkpoint.as_ref().map_or(0, done);
        Self {
            shard,
            owner: text("lease_owner"),
            expires_in_ms: number("lease_expiry").map(|at| at - now),
            checkpoint,
            behind_ms: number("checkpoint_at").map(|at| if backlog == 0 { 0 } else { now - at }),
            backlog,
        }
    }
}
