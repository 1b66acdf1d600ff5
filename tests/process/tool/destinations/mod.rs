//! Given-up records are neither abandoned nor doubled if a destination changes, is shared, or is exported.

mod earlier;
mod exports;
mod other_rows;

use std::sync::{Arc, Mutex};

use leasehold_testkit::target::Reply;

use super::fixture::{Fixture, wraps_fixture};
use super::*;

/// The options of a redrive that no running reader and no later record stops.
const APPLY: &str = "--apply --out-of-order";

/// A deployed reader without retries.
struct Reader {
    fixture: Fixture,
    handler: Arc<Mutex<Handler>>,
}

#[derive(Default)]
struct Handler {
    is_broken: bool,
    /// The sequence numbers of the records on which it has succeeded.
    applied: Vec<String>,
}

impl Reader {
    async fn start(destination: &str) -> Self {
        let handler = Arc::<Mutex<Handler>>::default();
        let shared = handler.clone();
        let handle = move |event: Value| {
            let mut handler = shared.lock().unwrap();
            if handler.is_broken {
                return Reply::function_error("KeyError", "'total'");
            }
            for record in event["Records"].as_array().unwrap() {
                handler.applied.push(record["kinesis"]["sequenceNumber"].as_str().unwrap().into());
            }
            Reply::ok(Value::Null)
        };
        let mut fixture = Fixture::with_handler(1, handle).await;
        fixture.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        fixture.set("LEASEHOLD_TARGET_TIMEOUT_MS", 30_000);
        fixture.set_destination(destination);
        fixture.deploy().await;
        Self { fixture, handler }
    }

    fn set_broken(&self, is_broken: bool) {
        self.handler.lock().unwrap().is_broken = is_broken;
    }

    /// Lets a run give up one new record, and returns its sequence number.
    async fn give_up(&self) -> String {
        let sequence = self.put_record("key", "order").await;
        self.set_broken(true);
        self.tick().await;
        self.set_broken(false);
        sequence
    }

    fn applied(&self) -> Vec<String> {
        self.handler.lock().unwrap().applied.clone()
    }
}

wraps_fixture!(Reader);

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in\n{text}");
}

/// The first command in backticks, in the first line of `text` that has these `words`.
#[track_caller]
fn printed_command<'a>(text: &'a str, words: &str) -> &'a str {
    let line = text.lines().find(|line| line.contains(words)).expect(text);
    line.split('`').nth(1).expect(line)
}
