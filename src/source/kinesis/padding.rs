//! Restores the leading zeros of sequence numbers in requests (§numbers-are-text).
//!
//! Rows and ids keep numbers without them. Some services pad their numbers to a fixed width and compare them as text, so
//! they would misplace a shorter one and skip records. A shard's starting number shows the width.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::record::SequenceNumber;
use crate::source::StreamName;
use crate::util::sync::lock;

/// A listed shard's id and starting sequence number, as Kinesis wrote it.
pub(super) struct StartingNumber<'a> {
    pub(super) shard: &'a str,
    pub(super) number: &'a str,
}

/// The widths of padded shards, for each stream that has been listed.
#[derive(Debug, Default)]
pub(super) struct Padding(Mutex<HashMap<StreamName, HashMap<String, usize>>>);

impl Padding {
    /// Learns from the ids and starting sequence numbers of a listing's page.
    pub(super) fn learn<'a>(
        &self,
        stream: &StreamName,
        shards: impl Iterator<Item = StartingNumber<'a>>,
    ) {
        let padded = shards.filter(|first| first.number.starts_with('0'));
        let widths = padded.map(|first| (first.shard.to_owned(), first.number.len()));
        lock(&self.0).entry(stream.clone()).or_default().extend(widths);
    }

    pub(super) fn knows(&self, stream: &StreamName) -> bool {
        lock(&self.0).contains_key(stream)
    }

    /// A number as this shard expects it.
    pub(super) fn apply(
        &self,
        stream: &StreamName,
        shard: &str,
        number: &SequenceNumber,
    ) -> String {
        let width = lock(&self.0).get(stream).and_then(|widths| widths.get(shard).copied());
        let zeros = width.unwrap_or(0).saturating_sub(number.as_str().len());
        "0".repeat(zeros) + number.as_str()
    }
}
