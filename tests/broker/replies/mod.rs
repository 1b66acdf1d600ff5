//! Incomplete, truncated, repeated, unordered and slow `GetRecords` replies (§distrust-one-reply),
//! and how pages become batches.

mod batches;
mod ends;
mod failing;
mod false_tip;
mod properties;
mod silence;
mod slow;
mod stalls;

use std::time::Duration;

use leasehold::stream::{Page, SourceError, SourceErrorKind};

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A reply without any fields.
fn thin() -> Page {
    Page::default()
}

/// A reply with no records, no iterator and zero lag.
fn nothing() -> Page {
    Page { behind_ms: Some(0), ..Page::default() }
}

/// The error for a truncated reply.
fn cut_off() -> SourceError {
    SourceError::new(SourceErrorKind::Unavailable, "the body was cut off").cut_short()
}
