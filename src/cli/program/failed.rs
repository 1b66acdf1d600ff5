//! Shows the record on which a call has failed.

use std::sync::{Arc, OnceLock};

use crate::cli::commands::records::record_lines;
use crate::cli::text::short_shard;
use crate::handler::{Batch, FailureKind, Handled, HandlerError};

/// The most lines that are shown of an aggregate.
const LINES: usize = 5;

/// The record on which a program first failed. Clones share it.
#[derive(Clone, Default)]
pub(in crate::cli) struct FirstFailure(Arc<OnceLock<Vec<String>>>);

impl FirstFailure {
    /// Takes note of a call's result, unless an earlier call has failed.
    pub(super) fn note(&self, batch: &Batch, result: &Result<Handled, HandlerError>) {
        if self.0.get().is_none()
            && let Some(lines) = describe(batch, result)
        {
            let _ = self.0.set(lines);
        }
    }

    /// Lines that show the record with its payload. There are none before a failure.
    pub(in crate::cli) fn lines(&self) -> &[String] {
        self.0.get().map_or(&[], Vec::as_slice)
    }
}

/// A heading and the record. An error does not say which record of its batch caused it, so that gives the first.
/// `None` if the records were not at fault.
fn describe(batch: &Batch, result: &Result<Handled, HandlerError>) -> Option<Vec<String>> {
    let (record, suspects) = match result {
        Ok(Handled::Failed(failed)) => (batch.iter().find(|it| failed.contains(&it.sequence))?, 1),
        Err(error) if error.kind() == FailureKind::Failed => (batch.first()?, batch.len()),
        _ => return None,
    };
    let shard = short_shard(batch.shard());
    let heading = match suspects {
        1 => format!("This record of shard {shard} failed:"),
        _ => format!(
            "{suspects} records of shard {shard} failed (--batch-size 1 shows which). The first:"
        ),
    };
    let lines = record_lines(record).into_iter().take(LINES).map(|line| format!("  {line}"));
    Some([heading].into_iter().chain(lines).collect())
}
