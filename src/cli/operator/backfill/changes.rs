//! Takes the spool back to the position, by the changes since then (§backfill-is-exact).
//!
//! The engine makes this bounded read, with leases in memory. It therefore sees the changes that runs will deliver, in
//! their order, and fails on a gap.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio_util::sync::CancellationToken;

use super::spool::{SharedSpool, Spool, keys_text};
use crate::broker::Broker;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::handler::Batch;
use crate::lease::MemoryLeaseStore;
use crate::record::Record;
use crate::record::position::{OnGap, Position};
use crate::report::summary::Reason;
use crate::source::StreamName;
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::time::{SharedClock, Timestamp};
use crate::util::sync::lock;

/// The read is made in runs of this length, because only a run that ends reports its failures.
const RUN: Duration = Duration::from_secs(120);

const READ_AHEAD_BYTES: usize = 32 * 1024 * 1024;
const BATCH_SIZE: usize = 1_000;

#[derive(Deserialize)]
struct Change<'a> {
    #[serde(rename = "eventName")]
    name: String,
    #[serde(borrow)]
    dynamodb: Images<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Images<'a> {
    keys: BTreeMap<String, Value>,
    #[serde(borrow)]
    old_image: Option<&'a RawValue>,
}

/// The keys of a change's item, and its value before the change.
fn keys_and_old_image(record: &Record) -> Result<(String, Option<&str>), ToolError> {
    let unusable = |why: &dyn std::fmt::Display| {
        ToolError::new(Exit::Failed, format!("cannot use the change {}: {why}", record.sequence))
    };
    let change: Change<'_> =
        serde_json::from_slice(&record.data).map_err(|error| unusable(&error))?;
    let Images { keys, old_image } = change.dynamodb;
    let old_image = match change.name.as_str() {
        "INSERT" => None,
        _ => Some(old_image.ok_or_else(|| unusable(&"it has no old image"))?.get()),
    };
    Ok((keys_text(keys.iter()), old_image))
}

fn add(spool: &Spool, records: &[Record]) -> Result<(), ToolError> {
    let changes = records.iter().map(keys_and_old_image).collect::<Result<Vec<_>, _>>()?;
    spool.add_changes(changes.iter().map(|(keys, image)| (keys.as_str(), *image)))
}

/// Adds the changes of `stream` within these `times`, once they have passed. A repeated one changes nothing.
pub(super) async fn undo(
    context: &StreamContext,
    stream: StreamName,
    clock: SharedClock,
    times: Range<Timestamp>,
    spool: SharedSpool,
) -> Result<(), ToolError> {
    let failure = Arc::new(Mutex::new(None));
    let stop = CancellationToken::new();
    let handler = {
        let failure = failure.clone();
        let stop = stop.clone();
        let spool = spool.clone();
        move |batch: Batch| {
            if let Err(error) = add(&lock(&spool), &batch) {
                // The engine would retry a returned error, and neither a full disk nor a missing image passes.
                lock(&failure).get_or_insert(error);
                stop.cancel();
            }
            ready(())
        }
    };
    let subscription = Subscription::new(stream)
        .start_at(Position::AtTimestamp(times.start))
        .until(times.end)
        .on_gap(OnGap::Fail)
        .batch_size(BATCH_SIZE);
    let broker = Broker::new(context.source.clone(), MemoryLeaseStore::with_clock(clock.clone()))
        .clock(clock)
        .read_ahead(READ_AHEAD_BYTES)
        .subscribe(subscription, handler);
    // A caller that drops this future ends the run's tasks too.
    let _ends_run = stop.clone().drop_guard();
    let unreadable = |why| ToolError::new(Exit::Failed, format!("cannot read the stream: {why}"));
    loop {
        let summary = broker.run(Run::lasting(RUN).stopped_by(stop.clone())).await;
        if let Some(error) = lock(&failure).take() {
            return Err(error);
        }
        match summary.map_err(|error| unreadable(error.to_string()))? {
            summary if summary.gaps > 0 => {
                return Err(unreadable("changes have expired".to_owned()));
            }
            summary if summary.reason == Reason::Finished => return lock(&spool).commit_changes(),
            _ => {}
        }
    }
}
