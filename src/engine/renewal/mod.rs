//! A shard's lease while it is held: how far all is done, and that it stays ours.
//!
//! watermark: up to where a shard is done (pure); keeper: renews, fences and releases; held: what reader,
//! handler and keeper know of each other.

pub(crate) mod keeper;
pub(crate) mod tenure;
pub(crate) mod watermark;
