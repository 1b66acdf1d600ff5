//! Watches the lease table while both sides write to it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_testkit::dynamo::{KEY, Row};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::scene::{STREAM, Scene, TABLE};

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The lease table's history, sampled by frequent scans.
#[derive(Debug, Default)]
pub struct History {
    /// The number of scans.
    pub looks: u64,
    /// How many times a row was seen with a new owner.
    pub new_owners: u64,
    /// The invariant violations that were found, without duplicates.
    pub violations: Vec<String>,
    last: BTreeMap<String, (Option<String>, Option<String>)>,
}

/// A background task that scans the lease table until it is stopped.
pub struct Watch {
    stop: oneshot::Sender<()>,
    task: JoinHandle<History>,
}

impl Watch {
    pub fn start(scene: &Scene) -> Self {
        let client = scene.world.dynamo.client();
        let (stop, mut stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut history = History::default();
            loop {
                let scan = client.scan().table_name(TABLE).consistent_read(true).send().await;
                history.look(&scan.expect("scan the table").items.unwrap_or_default());
                if tokio::time::timeout(LOOK_EVERY, &mut stopped).await.is_ok() {
                    return history;
                }
            }
        });
        Self { stop, task }
    }

    pub async fn stop(self) -> History {
        // The send fails if the task has panicked. Awaiting the task reports that panic.
        let _ = self.stop.send(());
        self.task.await.expect("the watch")
    }
}

impl History {
    fn look(&mut self, rows: &[Row]) {
        self.looks += 1;
        for row in rows {
            let key = row[KEY].as_s().expect("a string key");
            if key.strip_prefix(STREAM).is_some_and(|rest| rest.starts_with(':')) {
                self.shard(key, row);
            }
            // §deleted-row-pauses: nothing that the peer writes may look like a deleted row.
            if let Some(reason) = row.get("paused") {
                self.violation(format!("{key} is paused: {reason:?}"));
            }
        }
    }

    fn shard(&mut self, key: &str, row: &Row) {
        if let Some(what) = untakeable(row) {
            self.violation(format!("{key}: {what}"));
        }
        let text = |name| row.get(name).and_then(|value| value.as_s().ok()).cloned();
        let (owner, checkpoint) = (text("lease_owner"), text("checkpoint"));
        let before = self.last.insert(key.to_owned(), (owner.clone(), checkpoint.clone()));
        let (last_owner, last_checkpoint) = before.unwrap_or_default();
        if owner.is_some() && owner != last_owner {
            self.new_owners += 1;
        }
        if backwards(last_checkpoint.as_deref(), checkpoint.as_deref()) {
            let owner = owner.or(last_owner);
            let moved =
                format!("from {last_checkpoint:?} to {checkpoint:?}, last held by {owner:?}");
            self.violation(format!("{key}: the checkpoint went back {moved}"));
        }
    }

    fn violation(&mut self, what: String) {
        if !self.violations.contains(&what) {
            self.violations.push(what);
        }
    }
}

/// Returns the reason, if any, why one side could never acquire this row or resume from its checkpoint.
pub fn untakeable(row: &Row) -> Option<String> {
    let number = |name: &str| {
        row.get(name).map(|value| value.as_n().is_ok_and(|n| n.parse::<u64>().is_ok()))
    };
    let text =
        |name: &str| row.get(name).map(|value| value.as_s().is_ok_and(|text| !text.is_empty()));
    let owner = text("lease_owner");
    if owner.is_some() && number("lease_expiry").is_none() {
        return Some("an owner without an expiry".to_owned());
    }
    let odd = |(name, sense): (&str, Option<bool>)| {
        (sense == Some(false)).then(|| format!("{name} makes no sense"))
    };
    let senses = [
        ("lease_owner", owner),
        ("lease_expiry", number("lease_expiry")),
        ("lease_counter", number("lease_counter")),
        ("checkpoint", text("checkpoint")),
    ];
    if let Some(odd) = senses.into_iter().find_map(odd) {
        return Some(odd);
    }
    let checkpoint = row.get("checkpoint").and_then(|value| value.as_s().ok())?;
    let known = checkpoint == "SHARD_END" || checkpoint.bytes().all(|byte| byte.is_ascii_digit());
    (!known).then(|| format!("the checkpoint is {checkpoint:?}"))
}

fn backwards(last: Option<&str>, now: Option<&str>) -> bool {
    match (last, now) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some("SHARD_END"), Some(now)) => now != "SHARD_END",
        (Some(_), Some("SHARD_END")) => false,
        (Some(last), Some(now)) => {
            now.len().cmp(&last.len()).then_with(|| now.cmp(last)) == Ordering::Less
        }
    }
}
