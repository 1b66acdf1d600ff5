//! Shows the record on which a call has failed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use crate::cli::output::records::record_lines;
use crate::cli::output::text::short_shard;
use crate::handler::{Batch, FailureKind, Handled, HandlerError};
use crate::util::sync::lock;

/// The most lines that are shown of an aggregate.
const LINES: usize = 5;

/// The latest failure of each shard, since bisecting narrows a batch from call to call. Clones share them.
#[derive(Clone, Default)]
pub(in crate::cli) struct LastFailures(Arc<Mutex<HashMap<String, Vec<String>>>>);

impl LastFailures {
    /// Takes note of a call's result, if its records were at fault.
    pub(super) fn note(&self, batch: &Batch, result: &Result<Handled, HandlerError>) {
        if let Some(lines) = describe(batch, result) {
            lock(&self.0).insert(short_shard(batch.shard()), lines);
        }
    }

    /// Lines about the last failure of the shard with this [`short_shard`] name, which may show a payload.
    pub(in crate::cli) fn lines(&self, shard: &str) -> Vec<String> {
        lock(&self.0).get(shard).cloned().unwrap_or_default()
    }
}

/// A heading and the record, or how to find the record. `None` if the records were not at fault.
fn describe(batch: &Batch, result: &Result<Handled, HandlerError>) -> Option<Vec<String>> {
    let shard = short_shard(batch.shard());
    let record = match result {
        Ok(Handled::Failed(failed)) => batch.iter().find(|it| failed.contains(&it.sequence))?,
        Err(error) if error.kind() != FailureKind::Failed => return None,
        // An error does not say which record caused it, and any that was shown might be healthy.
        Err(_) if batch.len() > 1 => {
            let records = batch.len();
            return Some(vec![format!(
                "A batch of {records} records of shard {shard} failed; --batch-size 1 shows which record is the cause."
            )]);
        }
        Err(_) => batch.first()?,
        Ok(_) => return None,
    };
    let heading = format!("This record of shard {shard} failed:");
    let lines = record_lines(record).into_iter().take(LINES).map(|line| format!("  {line}"));
    Some([heading].into_iter().chain(lines).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_shown_only_once_it_fails_alone() {
        let failures = LastFailures::default();
        let fail = |shard: &str, payloads: &[&'static str]| {
            let batch = Batch::of(payloads.iter().copied()).shard(shard).build();
            failures.note(&batch, &Err(HandlerError::new("a bug")));
            failures.lines("0").join("\n")
        };
        let shown = fail("shardId-000000000000", &["healthy", "wrong"]);
        assert!(shown.contains("--batch-size 1") && !shown.contains("healthy"), "{shown}");
        let shown = fail("shardId-000000000000", &["wrong"]);
        assert!(shown.starts_with("This record") && shown.ends_with("  wrong"), "{shown}");
        assert_eq!(fail("shardId-000000000001", &["other"]), shown);
    }
}
