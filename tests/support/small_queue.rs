//! A destination whose messages cannot hold every record (§too-large-stays).

use std::sync::{Arc, Mutex};

use leasehold::destination::{DestinationError, FailedBatch};
use leasehold::{Destination, Record};

/// Takes a record for too large if its payload has the word `large`.
#[derive(Clone, Default)]
pub struct SmallQueue(Arc<Mutex<Vec<String>>>);

impl SmallQueue {
    /// The payloads that were given up, in order.
    pub fn texts(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

fn text(record: &Record) -> String {
    String::from_utf8_lossy(&record.data).into_owned()
}

impl Destination for SmallQueue {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        self.0.lock().unwrap().extend(batch.records.iter().map(text));
        Ok(())
    }

    fn omits_payload(&self, _: &str, record: &Record) -> bool {
        text(record).contains("large")
    }
}
