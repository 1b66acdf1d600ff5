//! What an operator does to a lease table and its stream.
//!
//! ```text
//!   survey ──▶ status                        the listing and the rows, as plain data
//!      │
//!      ├─────▶ reset, import, snapshot ─ moves ┐  plan, assess the effect, write during a pause
//!      ├─────▶ leases: release, unpark ────────┼─▶ edits (pure) ──▶ one conditional write a row
//!      ├─────▶ blockage ──▶ skip ──────────────┤
//!      ├─────▶ pause ──────────────────────────┘
//!      └─────▶ clean, redrive                    check: the function's calls, without their effects
//! ```
//!
//! Nothing here prints, or knows of arguments: `cli` does.

mod backlog;
pub(crate) mod blockage;
pub(crate) mod check;
pub(crate) mod clean;
pub(crate) mod edits;
pub(crate) mod effect;
mod error;
pub(crate) mod files;
pub(crate) mod import;
mod kcl;
pub(crate) mod leases;
pub(crate) mod moves;
mod pages;
mod pause;
pub(crate) mod paused;
pub(crate) mod put;
mod receipts;
mod recreated;
pub(crate) mod redrive;
pub(crate) mod reset;
mod seek;
pub(crate) mod skip;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod streams;
pub(crate) mod survey;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod tumbling;

use std::sync::Arc;
use std::time::Duration;

use aws_config::{Region, SdkConfig};

pub(crate) use self::error::{Exit, ToolError};
use crate::lease::attribute::Positioned;
use crate::lease::extras::{ExtraChange, row_expiry};
use crate::lease::tumbling::StoredWindow;
use crate::lease::{Change, Condition, Edit, LeaseKey, LeaseStore, Row, Update, rows};
use crate::source::{KinesisApi, StreamName};
use crate::util::backoff::Backoff;

/// How often a call is made that is throttled or not answered, and the first and longest wait in between.
const TRIES: u32 = 8;
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// How many shards are worked on at the same time.
const SHARDS_AT_ONCE: usize = 8;

/// One stream, and its rows in a lease table.
pub(crate) struct Operator {
    pub(crate) store: Arc<dyn LeaseStore>,
    pub(crate) kinesis: Arc<dyn KinesisApi>,
    pub(crate) stream: StreamName,
    pub(crate) namespace: Option<String>,
    /// Whether the settings name transaction tables.
    pub(crate) is_transactional: bool,
}

impl Operator {
    /// The key of the stream's own row, which also names the stream in texts.
    pub(crate) fn stream_key(&self) -> LeaseKey {
        LeaseKey::stream(self.namespace.as_deref(), self.stream.name())
    }

    fn shard_key(&self, shard: &str) -> LeaseKey {
        LeaseKey::shard(self.namespace.as_deref(), self.stream.name(), shard)
    }

    /// Changes a row if it is still as it was `seen`. Every try is the same write, so it is applied at most once,
    /// and a refusal that shows it was caused by a lost reply (§lost-reply-is-no-lost-lease).
    async fn write(
        &self,
        shard: &str,
        seen: &Row,
        change: &Change,
    ) -> Result<Update<Row>, ToolError> {
        self.write_with_window(shard, seen, change, Edit::Remove).await
    }

    /// Like [`Self::write`], with the edit of the tumbling window that goes with a new position.
    async fn write_with_window(
        &self,
        shard: &str,
        seen: &Row,
        change: &Change,
        window: Edit<Positioned<StoredWindow>>,
    ) -> Result<Update<Row>, ToolError> {
        let key = self.shard_key(shard);
        let condition = Condition::unchanged(seen);
        // An edit that ends the attempts sets a position. That also ends a block, and replaces the window.
        let extras = match change.attempts {
            Edit::Remove => {
                let life = self.kinesis.profile(&self.stream).finished_row_life;
                let checkpoint = match &change.checkpoint {
                    Edit::Set(checkpoint) => Some(checkpoint),
                    _ => None,
                };
                let expires = row_expiry(life, checkpoint, self.store.now());
                ExtraChange { blocked: Edit::Remove, window, expires, ..ExtraChange::default() }
            }
            _ => ExtraChange::default(),
        };
        let write = || rows::write(&*self.store, &key, &condition, change, &extras);
        Ok(match retry(write).await? {
            Update::Refused(Some(row)) if change.shown_by(&row) => Update::Applied(row),
            update => update,
        })
    }
}

/// Makes a call, and repeats it for some seconds while it fails for a passing reason.
async fn retry<T, E, F>(call: impl Fn() -> F) -> Result<T, ToolError>
where
    E: Into<ToolError>,
    F: Future<Output = Result<T, E>>,
{
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    for _ in 1..TRIES {
        match call().await.map_err(Into::into) {
            Err(error) if error.is_transient => tokio::time::sleep(backoff.next()).await,
            result => return result,
        }
    }
    call().await.map_err(Into::into)
}

/// The configuration for a resource whose ARN may name its region.
fn in_region(aws: &SdkConfig, region: Option<&str>) -> SdkConfig {
    let region = region.map(|region| Region::new(region.to_owned()));
    aws.to_builder().region(region.or_else(|| aws.region().cloned())).build()
}

/// How the keys of a stream's objects begin: see [`S3Destination`](crate::destination::S3Destination).
fn object_prefix(stream: &LeaseKey) -> String {
    format!("leasehold/{stream}/")
}
