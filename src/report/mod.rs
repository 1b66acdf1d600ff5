//! What a run reports: its counters, metrics and spans while it lasts, and its summary or error at the end.

pub(crate) mod counters;
pub(crate) mod error;
pub(crate) mod metrics;
pub(crate) mod problem;
pub(crate) mod spans;
pub(crate) mod summary;
