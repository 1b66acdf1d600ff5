//! Tries arbitrary bytes as a Kinesis record, and as the message of an aggregate with a valid digest
//! (§any-bytes). `make fuzz` runs it.
#![no_main]
#![allow(dead_code, unused_imports)]

mod memory;
#[path = "../../src/record/kpl/oracle.rs"]
mod oracle;
#[path = "../../src/record/mod.rs"]
mod record;
#[path = "../../src/time/mod.rs"]
mod time;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

use record::Aggregate;
use record::kpl::{Unpacked, open};

#[global_allocator]
static MEMORY: memory::Counted = memory::Counted;

fuzz_target!(|data: &[u8]| {
    let raw = oracle::record(Bytes::copy_from_slice(data));
    if let Unpacked::Users(users) = open(&raw) {
        assert!(users.len() <= data.len() / 6, "a user record takes 6 bytes at least");
    }
    let sealed = oracle::record(Aggregate::seal_message(data));
    let (opened, peak) = memory::peak_of(|| open(&sealed));
    drop(opened);
    assert!(peak <= 4 * data.len() + 1024, "{} bytes took {peak}", data.len());
    oracle::check(data);
});
