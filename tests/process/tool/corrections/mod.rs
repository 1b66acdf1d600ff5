//! Repairs after which every key must hold its newest value, and every correction must have arrived
//! (§redrive-not-overtaken).
//!
//! Each record is a change such as `[a=1]`, and a malformed one is `[a=1?]`. The brackets let the handler find the
//! changes inside a whole aggregate too. Tests look at the values before an exit code, because the values are their claim.

mod editor;
mod guard;
mod kept_files;
mod replays;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Aggregate;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::Reply;
use leasehold_testkit::wait::until;
use serde_json::Value;

use super::SHARD;
use super::fixture::{self, ANY_CODE, Finished, Fixture, wraps_fixture};
use crate::processes::{STREAM, TABLE, final_output, secs, set_page_size};

const GONE_PAST: &str = "the reader has gone past these records";

/// A script of sed that corrects every malformed change.
const CORRECT_ALL: &str = "s/?]/]/";

/// What the handler writes to.
#[derive(Default)]
struct Database {
    values: BTreeMap<String, String>,
    is_down: bool,
    /// Whether the handler has been changed to accept malformed changes.
    is_lenient: bool,
}

impl Database {
    fn handle(&mut self, event: &Value) -> Reply {
        let changes = Vec::from_iter(event["Records"].as_array().unwrap().iter().flat_map(changes));
        let is_malformed = changes.iter().any(|(_, value)| value.ends_with('?'));
        if self.is_down || (is_malformed && !self.is_lenient) {
            return Reply::function_error("ValueError", "cannot store the change");
        }
        self.values.extend(changes);
        Reply::ok(Value::Null)
    }
}

/// The keys and values in one record of an event.
fn changes(record: &Value) -> Vec<(String, String)> {
    let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
    let change = |text: &str| {
        let (key, value) = text.split_once(']')?.0.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    };
    String::from_utf8_lossy(&data).split('[').skip(1).filter_map(change).collect()
}

fn key_of(change: &str) -> &str {
    change.split_once('=').unwrap().0
}

/// A reader whose handler overwrites. It does not bisect, so that a failing batch stays together.
struct Shop {
    fixture: Fixture,
    database: Arc<Mutex<Database>>,
}

wraps_fixture!(Shop);

impl Shop {
    async fn start(shards: usize) -> Self {
        let database = Arc::<Mutex<Database>>::default();
        let called = database.clone();
        let handler = move |event: Value| called.lock().unwrap().handle(&event);
        let mut fixture = Fixture::with_handler(shards, handler).await;
        set_page_size(&fixture.world, 1_000);
        fixture.set("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", false);
        fixture.edit_with(CORRECT_ALL);
        Self { fixture, database }
    }

    /// The reader gives a batch up at its first failure. With two shards, the keys `a` and `b` are in different ones.
    async fn giving_up_to(destination: &str, shards: usize) -> Self {
        let mut shop = Self::start(shards).await;
        shop.set_destination(destination);
        shop.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        shop
    }

    fn database(&self) -> MutexGuard<'_, Database> {
        self.database.lock().unwrap()
    }

    async fn put(&self, changes: &[impl AsRef<str>]) {
        for change in changes.iter().map(AsRef::as_ref) {
            self.put_record(key_of(change), format!("[{change}]")).await;
        }
    }

    async fn put_aggregate(&self, changes: &[impl AsRef<str>]) {
        let mut aggregate = Aggregate::default();
        for change in changes.iter().map(AsRef::as_ref) {
            aggregate = aggregate.user(key_of(change), format!("[{change}]"));
        }
        self.put_record("aggregate", aggregate.seal()).await;
    }

    /// Puts these changes, and lets the reader handle them or give them up.
    async fn handle(&self, changes: &[impl AsRef<str>]) {
        self.put(changes).await;
        self.tick().await;
    }

    /// One run while the database is down.
    async fn give_all_up(&self) {
        self.database().is_down = true;
        self.tick().await;
        self.database().is_down = false;
    }

    /// Lets the first shard's records block it, pauses the stream, and skips them into the file `skipped`.
    async fn pause_and_skip(&self) {
        let reader = self.reader(&[]).await;
        drop(reader.runtime().queue(Invocation::default().within(secs(900))));
        let is_blocked = async || {
            let row = self.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
            row.is_some_and(|row| row.contains_key("blocked"))
        };
        until("a blocked shard", is_blocked).await;
        self.scripted("pause --wait", 0).await;
        final_output(&reader).await;
        self.scripted("skip 0 --output skipped", 0).await;
    }

    /// Runs the command of the line of help that has these `words`, as a script.
    async fn follow(&self, error: &Finished, words: &str, code: Option<i32>) -> Finished {
        let mut help = error.stderr.lines().filter(|line| line.starts_with("  help: "));
        let help = help.find(|line| line.contains(words));
        let help = help.unwrap_or_else(|| panic!("no help with {words:?} in\n{error}"));
        fixture::scripted(self.shell(help.split('`').nth(1).unwrap()), code).await
    }

    /// `expected` has each key's change, in the order of the keys, as in `a=2 b=1`.
    #[track_caller]
    fn assert_values(&self, expected: &str, after: &Finished) {
        let values = self.database().values.clone();
        let values = Vec::from_iter(values.iter().map(|(key, value)| format!("{key}={value}")));
        assert_eq!(values.join(" "), expected, "{after}");
    }
}

#[track_caller]
fn assert_ends(finished: &Finished, code: i32, words: &str) {
    assert_eq!(finished.code, Some(code), "{finished}");
    assert!(finished.text().contains(words), "no {words:?} in\n{finished}");
}
