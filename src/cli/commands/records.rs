//! Records as lines for a terminal, for `inspect` and `redrive --records`.

use crate::cli::text::printable_bytes;
use crate::record::Record;

/// How many bytes of a payload are shown.
const SHOWN: usize = 1_000;

/// `SEQUENCE`, or `SEQUENCE.SUB` for a user record of an aggregate, as `reset --after` takes it.
pub(in crate::cli) fn record_id(record: &Record) -> String {
    match record.sub_sequence {
        Some(number) => format!("{}.{number}", record.sequence),
        None => record.sequence.to_string(),
    }
}

/// The id, arrival time, partition key and payload.
pub(in crate::cli) fn record_line(record: &Record) -> String {
    let time = record.arrived_at.map_or("-".to_owned(), |time| time.to_string());
    let (key, length) = (record.partition_key.as_deref().unwrap_or("-"), record.data.len());
    let data = printable_bytes(&record.data[..length.min(SHOWN)]);
    let rest = if length > SHOWN { format!("… ({length} bytes)") } else { String::new() };
    format!("{}  {time}  {key}  {data}{rest}", record_id(record))
}
