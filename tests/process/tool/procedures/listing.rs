//! Reads the lists of records that the tool prints, as an operator does.

use leasehold::SequenceNumber;
use leasehold::time::Timestamp;

/// A record's line. Its key and its payload must have no two spaces in a row.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) shard: String,
    pub(super) sequence: SequenceNumber,
    pub(super) arrived_at: Timestamp,
    pub(super) key: String,
    pub(super) payload: String,
}

impl Listed {
    fn from_columns([shard, sequence, time, key, payload]: [&str; 5]) -> Option<Self> {
        Some(Self {
            shard: shard.to_owned(),
            sequence: sequence.parse().ok()?,
            arrived_at: time.parse().ok()?,
            key: key.to_owned(),
            payload: payload.to_owned(),
        })
    }
}

/// The records in the output of `redrive --records`, where a heading names each batch's shard.
pub(super) fn waiting_records(output: &str) -> Vec<Listed> {
    let mut records = Vec::new();
    let mut shard = None;
    for line in output.lines() {
        if let Some(heading) = line.strip_prefix("Batch ") {
            shard = heading.trim_end_matches(':').rsplit(' ').next();
        } else if let Some(shard) = shard
            && let [sequence, time, key, payload] = Vec::from_iter(line.split("  "))[..]
        {
            records.extend(Listed::from_columns([shard, sequence, time, key, payload]));
        }
    }
    records
}

/// The records in the output of `tail`, which shows a Kinesis shard by its number, and writes tabs to a pipe.
pub(super) fn tailed_records(output: &str) -> Vec<Listed> {
    let parse = |line: &str| {
        let [time, number, sequence, key, payload] = Vec::from_iter(line.split('\t'))[..] else {
            return None;
        };
        Listed::from_columns([&format!("shardId-{number:0>12}"), sequence, time, key, payload])
    };
    output.lines().map(|line| parse(line).expect(line)).collect()
}
