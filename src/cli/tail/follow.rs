//! Reads all selected shards at once, each after its parents.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::printer::Printer;
use super::shard::{ShardSource, TailEnd, retrying};
use crate::cli::text::short_shard;
use crate::operator::{Exit, ToolError};
use crate::stream::Shard;

/// How many pages are fetched or printed at once. With the size of a page, this bounds the memory.
const PAGES_AT_ONCE: usize = 8;

/// How often, a second apart, the shards are listed until a closed shard's children appear.
const LISTINGS: usize = 30;

pub(super) async fn follow(
    source: ShardSource<'_>,
    printer: Printer<'_, impl Write>,
) -> Result<(), ToolError> {
    let (printer, pages) = (RefCell::new(printer), Semaphore::new(PAGES_AT_ONCE));
    let list = || retrying(|| source.kinesis.list_shards(source.stream));
    let mut order = ReadingOrder::new(list().await?, &source.options.shard).map_err(|missing| {
        let (stream, missing) = (source.stream, short_shard(missing));
        ToolError::new(
            Exit::NotFound,
            format!("the stream {stream} has no shard {missing}: check --shard"),
        )
    })?;
    let mut reading = FuturesUnordered::new();
    loop {
        for shard in order.start_ready() {
            let (source, printer, pages) = (&source, &printer, &pages);
            reading.push(async move { (source.read(&shard, printer, pages).await, shard) });
        }
        let Some((end, shard)) = reading.next().await else { return Ok(()) };
        let end = end?;
        if end == TailEnd::OutputDone {
            return Ok(());
        }
        let mut listings = 0;
        while end == TailEnd::Closed && !order.has_children(&shard) {
            if listings == LISTINGS {
                let text = format!(
                    "{shard} of the stream {} has ended, but no shard succeeds it: see whether the stream is being \
                     deleted",
                    source.stream
                );
                return Err(ToolError::new(Exit::Failed, text));
            }
            sleep(Duration::from_secs(u64::from(listings > 0))).await;
            order.add(list().await?);
            listings += 1;
        }
        order.finished.insert(shard);
    }
}

/// Decides which shards can be read. A child waits for its selected parents, which keeps each key's records in order.
struct ReadingOrder {
    shards: BTreeMap<String, Shard>,
    /// The shards that were asked for, and their descendants. `None` selects all.
    selected: Option<BTreeSet<String>>,
    started: BTreeSet<String>,
    finished: BTreeSet<String>,
}

impl ReadingOrder {
    /// Fails with a wanted shard that is not listed.
    fn new(listing: Vec<Shard>, wanted: &[String]) -> Result<Self, &str> {
        if let Some(missing) = wanted.iter().find(|id| listing.iter().all(|shard| shard.id != **id))
        {
            return Err(missing);
        }
        let mut order = Self {
            shards: BTreeMap::new(),
            selected: (!wanted.is_empty()).then(|| wanted.iter().cloned().collect()),
            started: BTreeSet::new(),
            finished: BTreeSet::new(),
        };
        order.add(listing);
        Ok(order)
    }

    fn add(&mut self, listing: Vec<Shard>) {
        self.shards.extend(listing.into_iter().map(|shard| (shard.id.clone(), shard)));
        let Some(selected) = &mut self.selected else { return };
        // Shard ids ascend, so a parent is visited before its children.
        for shard in self.shards.values() {
            if shard.parents().any(|parent| selected.contains(parent)) {
                selected.insert(shard.id.clone());
            }
        }
    }

    fn has_children(&self, id: &str) -> bool {
        self.shards.values().any(|shard| shard.parents().any(|parent| parent == id))
    }

    fn is_unfinished(&self, id: &str) -> bool {
        let is_selected = self.selected.as_ref().is_none_or(|selected| selected.contains(id));
        is_selected && self.shards.contains_key(id) && !self.finished.contains(id)
    }

    /// Returns the shards that can be read now, and marks them as started.
    fn start_ready(&mut self) -> Vec<String> {
        let is_ready = |shard: &&Shard| {
            !self.started.contains(&shard.id)
                && self.is_unfinished(&shard.id)
                && !shard.parents().any(|parent| self.is_unfinished(parent))
        };
        let ready: Vec<_> = self.shards.values().filter(is_ready).map(|it| it.id.clone()).collect();
        self.started.extend(ready.iter().cloned());
        ready
    }
}
