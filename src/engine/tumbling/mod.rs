//! Tumbling windows: a handler's state, passed from call to call and stored with the checkpoint.
//!
//! [`schedule`] decides which window a record belongs to, and when a window ends. [`keeper`] pairs each position of the
//! shard with its state, and chooses the pair that a lease write stores. [`storage`] loads, saves and deletes the
//! states that are too large for the shard's row. The calls themselves are made in `processor/tumbling.rs`.

pub(super) mod keeper;
pub(crate) mod schedule;
pub(super) mod storage;
