//! The leases of one stream in a table of the Kinesis Client Library. Pure.
//!
//! A key is a shard's id, or `ACCOUNT:STREAM:EPOCH:SHARD` in multi-stream mode. The epoch is meant to be the stream's
//! creation time, but the KCL takes any positive number (`StreamIdentifier` in awslabs/amazon-kinesis-client).

use std::collections::{BTreeMap, BTreeSet};

use super::survey::{Survey, identity_of};
use super::table::TableItem;
use crate::engine::same_stream::{Relation, relation};
use crate::lease::StreamRow;
use crate::record::SequenceNumber;
use crate::source::StreamName;
use crate::time::Timestamp;
use crate::util::arn::Arn;

/// The value of `checkpoint`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KclCheckpoint {
    TrimHorizon,
    Latest,
    AtTimestamp,
    ShardEnd,
    /// The last handled record, and its last handled user record (0 for a plain record).
    Record(SequenceNumber, u64),
}

#[derive(Clone, Debug)]
pub(super) struct KclLease {
    pub(super) checkpoint: KclCheckpoint,
    pub(super) parents: Vec<String>,
    pub(super) owner_switches: u64,
    pub(super) has_owner: bool,
    /// `leaseCounter`, which changes with every renewal.
    pub(super) counter: Option<u64>,
}

/// One stream's leases in a KCL table.
#[derive(Debug, Default)]
pub(super) struct KclTable {
    /// By shard.
    pub(super) leases: BTreeMap<String, KclLease>,
    /// How many rows were skipped, by the reason.
    pub(super) skipped: BTreeMap<String, usize>,
    /// Each malformed row, with what is wrong.
    pub(super) malformed: Vec<String>,
}

/// An item's relation to this stream.
enum KclItem<'a> {
    Lease { shard: &'a str, epoch: Option<i64> },
    Skipped(String),
}

impl KclTable {
    pub(super) fn read(items: &[TableItem], stream: &StreamName, survey: &Survey) -> Self {
        let account = Arn::parse(&survey.description.arn).map(Arn::account);
        let kinds: Vec<_> =
            items.iter().map(|item| classify(item, stream.name(), account)).collect();
        let epoch_of = |kind: &KclItem<'_>| match kind {
            KclItem::Lease { epoch, .. } => *epoch,
            KclItem::Skipped(_) => None,
        };
        let epochs: BTreeSet<_> = kinds.iter().flatten().filter_map(epoch_of).collect();
        let found = identity_of(&survey.description);
        // Applications give the epoch in seconds or in milliseconds.
        let is_current = |epoch: &i64| {
            let stored = StreamRow {
                created_at: Some(Timestamp::from_millis(*epoch)),
                ..StreamRow::default()
            };
            let is_same = *epoch > 0 && relation(stream, &stored, &found) == Relation::Same;
            found.created_at.is_some_and(|at| is_same || at.as_millis() / 1_000 == *epoch)
        };
        let current = epochs.iter().copied().find(is_current);
        let mut table = Self::default();
        for (item, kind) in items.iter().zip(kinds) {
            let kind = kind.and_then(|kind| match (epoch_of(&kind), current) {
                (Some(epoch), Some(current)) if epoch != current => {
                    Ok(KclItem::Skipped("of an earlier stream of this name".to_owned()))
                }
                // A single epoch is accepted whatever its value, but of several, any could be a deleted stream's.
                (Some(_), None) if epochs.len() > 1 => {
                    Err("the stream has leases of several epochs, and none is its creation time"
                        .to_owned())
                }
                _ => Ok(kind),
            });
            if let Err(why) = kind.and_then(|kind| table.add(item, kind)) {
                let key = text(item, "leaseKey").ok().flatten().unwrap_or("a row");
                table.malformed.push(format!("{key}: {why}"));
            }
        }
        table
    }

    fn add(&mut self, item: &TableItem, kind: KclItem<'_>) -> Result<(), String> {
        match kind {
            KclItem::Skipped(why) => *self.skipped.entry(why).or_default() += 1,
            KclItem::Lease { shard, .. } => {
                if self.leases.insert(shard.to_owned(), lease(item)?).is_some() {
                    return Err(
                        "the shard has both a single-stream and a multi-stream lease".to_owned()
                    );
                }
            }
        }
        Ok(())
    }
}

fn classify<'a>(
    item: &'a TableItem,
    stream: &str,
    account: Option<&str>,
) -> Result<KclItem<'a>, String> {
    if let Some(kind) = text(item, "entityType")?.filter(|kind| *kind != "LEASE") {
        return Ok(KclItem::Skipped(format!("with entityType {kind}")));
    }
    let key = text(item, "leaseKey")?.ok_or("leaseKey is missing")?;
    let is_shard = |id: &str| id.starts_with("shardId-");
    match key.split(':').collect::<Vec<_>>()[..] {
        [shard] if is_shard(shard) => Ok(KclItem::Lease { shard, epoch: None }),
        [owner, name, _, _] if name != stream || account.is_some_and(|ours| ours != owner) => {
            Ok(KclItem::Skipped(format!("of stream {name} in account {owner}")))
        }
        [_, _, epoch, shard] if is_shard(shard) => {
            let epoch = epoch.parse().map_err(|_| "the epoch in leaseKey is not a number")?;
            Ok(KclItem::Lease { shard, epoch: Some(epoch) })
        }
        _ => Err("leaseKey is neither SHARD nor ACCOUNT:STREAM:EPOCH:SHARD".to_owned()),
    }
}

fn lease(item: &TableItem) -> Result<KclLease, String> {
    let checkpoint = match text(item, "checkpoint")?.ok_or("checkpoint is missing")? {
        "TRIM_HORIZON" => KclCheckpoint::TrimHorizon,
        "LATEST" => KclCheckpoint::Latest,
        "AT_TIMESTAMP" => KclCheckpoint::AtTimestamp,
        "SHARD_END" => KclCheckpoint::ShardEnd,
        other => KclCheckpoint::Record(
            other.parse().map_err(|error| format!("checkpoint {error}"))?,
            count(item, "checkpointSubSequenceNumber")?,
        ),
    };
    let parents = item.get("parentShardId").map(|value| value.as_ss().cloned()).transpose();
    Ok(KclLease {
        checkpoint,
        parents: parents.map_err(|_| "parentShardId is not a string set")?.unwrap_or_default(),
        owner_switches: count(item, "ownerSwitchesSinceCheckpoint")?,
        counter: count(item, "leaseCounter").ok(),
        has_owner: item.get("leaseOwner").is_some_and(|owner| owner.is_s()),
    })
}

fn text<'a>(item: &'a TableItem, name: &str) -> Result<Option<&'a str>, String> {
    let text = item.get(name).map(|value| value.as_s().map(String::as_str)).transpose();
    text.map_err(|_| format!("{name} is not a string"))
}

/// 0 if the attribute is absent.
fn count(item: &TableItem, name: &str) -> Result<u64, String> {
    let count = item.get(name).map_or(Some(0), |value| value.as_n().ok()?.parse().ok());
    count.ok_or_else(|| format!("{name} is not a whole number of 0 or more"))
}
