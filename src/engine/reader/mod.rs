//! A shard's records, from the stream to the lanes.
//!
//! start, opened: where reading begins, in a stream that is known (pure); reader: fetches pages, one ahead of the
//! handler; until: where a read with an end ends.

pub(crate) mod opened;
pub(crate) mod reader;
pub(crate) mod start;
mod until;
