//! Checks the parser against prost on arbitrary bytes. The fuzz target includes this file too.

use bytes::Bytes;
use prost::Message;

use crate::record::kpl::encode::{Packed, Whole};
use crate::record::kpl::{Unpacked, Users, open};
use crate::record::{Aggregate, HashRange, Record, SequenceNumber};

/// The longest partition key, in bytes.
const LONGEST_KEY: usize = 1024;

/// A Kinesis record with this data.
pub(crate) fn record(data: Bytes) -> Record {
    Record {
        sequence: SequenceNumber::parse("49590338271490256608559692538361571095921575989136588898")
            .unwrap(),
        sub_sequence: None,
        partition_key: Some("a".to_owned()),
        data,
        arrived_at: None,
    }
}

/// Seals `message` as an aggregate, and asserts that the parser agrees with prost's decoding of the
/// whole message.
pub(crate) fn check(message: &[u8]) {
    let data = Aggregate::seal_message(message);
    let ours = match open(&record(data.clone())) {
        Unpacked::Users(users) => Some(read_all(users, &data)),
        Unpacked::Broken(malformed) => {
            assert!(malformed.to_string().len() < 200, "{malformed}");
            None
        }
        Unpacked::Plain => panic!("the digest is valid"),
    };
    // The parser may accept what prost rejects, since it is less strict about unknown groups.
    if let Ok(whole) = Whole::decode(message) {
        assert_eq!(ours, expected(&whole));
    }
}

/// The user records of a message, or `None` if it is broken.
fn expected(whole: &Whole) -> Option<Vec<Record>> {
    let user = |(n, packed): (usize, &Packed)| {
        let key = usize::try_from(packed.partition_key?).ok()?;
        if let Some(hash_key) = packed.hash_key {
            whole.hash_keys.get(usize::try_from(hash_key).ok()?)?;
        }
        Some(Record {
            sub_sequence: Some(n as u64),
            partition_key: Some(whole.partition_keys.get(key)?.clone()),
            ..record(packed.data.clone()?)
        })
    };
    let too_long = whole.partition_keys.iter().any(|key| key.len() > LONGEST_KEY);
    if too_long { None } else { whole.records.iter().enumerate().map(user).collect() }
}

/// Reads all user records, with a second iterator that resumes halfway.
fn read_all(mut users: Users, data: &Bytes) -> Vec<Record> {
    let total = users.len() as u64;
    let halves = ["0", "170141183460469231731687303715884105728"];
    let ends =
        ["170141183460469231731687303715884105727", "340282366920938463463374607431768211455"];
    let outside = [0, 1].map(|n| users.outside(&HashRange::parse(halves[n], ends[n]).unwrap()));
    assert!((total..=2 * total).contains(&outside.iter().sum()), "{outside:?} of {total}");

    let mut second = users.clone();
    second.pass_to(total / 2);
    assert_eq!(second.len() as u64, total - total / 2);
    let mut records: Vec<_> = users.by_ref().take((total / 2) as usize).collect();
    records.extend(second);
    assert_eq!(records.len() as u64, total);
    assert_eq!(users.count() as u64, total - total / 2);
    for Record { data: part, .. } in &records {
        let part = part.as_ptr_range();
        let whole = data.as_ptr_range();
        assert!(
            part.is_empty() || whole.start <= part.start && part.end <= whole.end,
            "the data was copied"
        );
    }
    records
}
