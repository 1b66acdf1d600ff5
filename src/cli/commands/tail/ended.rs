//! Finds the shards that provably ended before a read's start. Without proof, or after an error, a shard is read.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;

use super::shard::ShardSource;
use crate::lineage::Lineage;
use crate::source::timing::ARRIVAL_SKEW;
use crate::source::view::ViewStart;
use crate::source::{ShardPhase, Start};
use crate::time::Timestamp;

/// The search for an old record goes back so many generations, and reads so many pages of a shard. That bounds the
/// delay if there is none. A table's stream keeps about six generations.
const MAX_GENERATIONS: usize = 8;
const MAX_PAGES: usize = 2;

/// When the oldest record of each probed shard arrived, if one was found. `--last` makes several reads, which share it.
#[derive(Default)]
pub(super) struct FirstArrivals(RefCell<HashMap<String, Option<Timestamp>>>);

impl FirstArrivals {
    async fn of(&self, source: &ShardSource<'_>, shard: &str) -> Option<Timestamp> {
        if let Some(known) = self.0.borrow().get(shard) {
            return *known;
        }
        let arrival = read_first_arrival(source, shard).await;
        self.0.borrow_mut().insert(shard.to_owned(), arrival);
        arrival
    }
}

async fn read_first_arrival(source: &ShardSource<'_>, shard: &str) -> Option<Timestamp> {
    let mut view = source.viewer.open(shard, ViewStart::Position(Start::TrimHorizon)).expecting(1);
    for _ in 0..MAX_PAGES {
        let page = view.next(|error, lasted| source.waits.retrying(error, lasted)).await.ok()?;
        if let Some(first) = page.records.first() {
            return first.arrived_at;
        }
        if page.phase == ShardPhase::Ended {
            break;
        }
    }
    None
}

/// Those of the `selected` shards that have no record from `start` on.
pub(super) async fn ended_before(
    source: &ShardSource<'_>,
    first_arrivals: &FirstArrivals,
    lineage: &Lineage,
    selected: BTreeSet<&str>,
    start: Timestamp,
) -> Vec<Arc<str>> {
    // Only the read of a shard's end makes `tail` look for children that the listing lacks.
    let mut candidates = selected.clone();
    candidates.retain(|shard| lineage.has_all_its_children(shard));
    if candidates.is_empty() {
        return Vec::new();
    }

    // Arrival times are approximate, so a record may seem newer than its shard's end, or than a child's record.
    let time = start - ARRIVAL_SKEW;
    let mut ended = omitted_since(source, lineage, &candidates, time).await;
    // DynamoDB Streams cannot list by time, and emulators of Kinesis ignore the filter.
    if ended.is_empty() {
        ended = ancestors_of_older_records(source, first_arrivals, lineage, &selected, time).await;
    }
    ended.intersection(&candidates).map(|&shard| shard.into()).collect()
}

/// Those of the `closed` shards that the service no longer lists from `time` on.
async fn omitted_since<'a>(
    source: &ShardSource<'_>,
    lineage: &Lineage,
    closed: &BTreeSet<&'a str>,
    time: Timestamp,
) -> BTreeSet<&'a str> {
    let Ok(Some(recent)) = source.kinesis.list_shards_since(source.stream, time).await else {
        return BTreeSet::new();
    };
    let recent: BTreeSet<_> = recent.iter().map(|shard| shard.id.as_str()).collect();

    // A stale listing also omits shards, because it does not know them yet. Then it lacks one of the newest.
    let mut newest = lineage.listed().filter(|shard| lineage.children(shard).next().is_none());
    if newest.any(|shard| !recent.contains(&**shard)) {
        return BTreeSet::new();
    }
    closed.iter().copied().filter(|shard| !recent.contains(shard)).collect()
}

/// The ancestors of shards that are found to have a record from before `time`. The newest shards are tried first,
/// because they have the most ancestors.
async fn ancestors_of_older_records<'a>(
    source: &ShardSource<'_>,
    first_arrivals: &FirstArrivals,
    lineage: &'a Lineage,
    selected: &BTreeSet<&'a str>,
    time: Timestamp,
) -> BTreeSet<&'a str> {
    let parents = |shard: &'a str| lineage.parents(shard).filter(|id| selected.contains(id));
    let mut ended = BTreeSet::new();
    let mut generation = selected.clone();
    generation.retain(|shard| lineage.children(shard).next().is_none());

    for _ in 0..MAX_GENERATIONS {
        generation.retain(|shard| parents(shard).any(|parent| !ended.contains(parent)));
        let arrivals =
            join_all(generation.iter().map(|shard| first_arrivals.of(source, shard))).await;
        let older =
            generation.iter().zip(arrivals).filter(|(_, at)| at.is_some_and(|at| at < time));

        let mut next: Vec<_> = older.map(|(shard, _)| *shard).collect();
        while let Some(shard) = next.pop() {
            next.extend(parents(shard).filter(|parent| ended.insert(*parent)));
        }
        generation = generation.into_iter().flat_map(parents).collect();
    }
    ended
}
