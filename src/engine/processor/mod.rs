//! A shard's records, from the lanes to the handler's word that they are done, or to where they are given up.
//!
//! lanes: which records may be handled beside each other; batcher: when a batch goes; processor: what becomes of
//! it; call: one call of the handler; gate: shuts out processors that cannot be joined.

pub(crate) mod batcher;
pub(crate) mod call;
pub(crate) mod gate;
pub(crate) mod item;
pub(crate) mod lanes;
pub(crate) mod processor;
