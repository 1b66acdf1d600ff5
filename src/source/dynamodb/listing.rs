//! A stream's shards as `DescribeStream` last showed them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aws_sdk_dynamodbstreams::types;
use tokio::time::Instant;

use super::RETENTION;
use crate::record::SequenceNumber;
use crate::source::Shard;

/// The service rejects a sequence number with fewer digits.
const MIN_DIGITS: usize = 21;

/// How long a listing is extended with new children instead of being fetched again. Only a full listing reveals a
/// sibling that appeared late.
const REUSABLE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct TableListing {
    shards: BTreeMap<String, ListedShard>,
    /// When the full listing began.
    began: Option<Instant>,
    pub(super) is_disabled: bool,
    /// Whether children were added since the shards were last returned.
    has_new_children: bool,
    /// When each shard was last listed as open, by this listing or an earlier one.
    last_open: BTreeMap<String, Instant>,
}

#[derive(Debug, Default)]
struct ListedShard {
    parent: Option<String>,
    has_end: bool,
    /// The width of its sequence numbers, if they have leading zeros.
    width: usize,
}

impl TableListing {
    pub(super) fn begin() -> Self {
        Self { began: Some(Instant::now()), ..Self::default() }
    }

    /// Adds a page of the full listing.
    pub(super) fn add(&mut self, shards: Vec<types::Shard>) {
        let text = |text: Option<String>| text.filter(|text| !text.is_empty());
        for shard in shards {
            let Some(id) = text(shard.shard_id) else { continue };
            let entry = self.shards.entry(id).or_default();
            entry.parent = entry.parent.take().or(text(shard.parent_shard_id));
            let Some(range) = shard.sequence_number_range else { continue };
            entry.has_end |= text(range.ending_sequence_number).is_some();
            let padded = range.starting_sequence_number.filter(|start| start.starts_with('0'));
            entry.width = padded.map_or(entry.width, |start| start.len());
        }
    }

    /// Adds the reply to `CHILD_SHARDS`.
    pub(super) fn add_children(&mut self, shards: Vec<types::Shard>) {
        let before = self.shards.len();
        self.add(shards);
        self.has_new_children |= self.shards.len() > before;
        self.note_open_shards();
    }

    /// Replaces the shards with those of a newer full listing.
    pub(super) fn replace(&mut self, newer: Self) {
        *self = Self { last_open: std::mem::take(&mut self.last_open), ..newer };
        self.note_open_shards();
    }

    fn note_open_shards(&mut self) {
        let open = self.shards().into_iter().filter(|shard| !shard.closed);
        self.last_open.retain(|_, at| at.elapsed() < RETENTION);
        self.last_open.extend(open.map(|shard| (shard.id, Instant::now())));
    }

    /// Whether the shard was open too recently to have expired, even if a listing omits it now.
    pub(super) fn was_recently_open(&self, shard: &str) -> bool {
        self.last_open.get(shard).is_some_and(|at| at.elapsed() < RETENTION)
    }

    /// The shards, if they are recent and include children that no caller has seen yet.
    pub(super) fn take_update(&mut self) -> Option<Vec<Shard>> {
        let is_recent = self.began.is_some_and(|began| began.elapsed() < REUSABLE);
        (std::mem::take(&mut self.has_new_children) && is_recent).then(|| self.shards())
    }

    /// The shards. One with a listed child is closed, whatever its own entry says.
    ///
    /// An enabled stream always has an open shard. If none is listed, its youngest shards count as open, and their last
    /// pages settle it: dynoxide gives its open shard an ending number.
    pub(super) fn shards(&self) -> Vec<Shard> {
        let parents: BTreeSet<_> =
            self.shards.values().filter_map(|entry| entry.parent.as_ref()).collect();
        let is_open =
            |(id, entry): (&String, &ListedShard)| !entry.has_end && !parents.contains(id);
        let trusts_ends = self.is_disabled || self.shards.iter().any(is_open);
        let shard = |(id, entry): (&String, &ListedShard)| Shard {
            id: id.clone(),
            parent: entry.parent.clone(),
            closed: parents.contains(id) || (entry.has_end && trusts_ends),
            ..Shard::default()
        };
        self.shards.iter().map(shard).collect()
    }

    pub(super) fn contains(&self, shard: &str) -> bool {
        self.shards.contains_key(shard)
    }

    /// Whether the shard has an ending number or a child.
    pub(super) fn shows_end_of(&self, shard: &str) -> bool {
        self.shards.get(shard).is_some_and(|entry| entry.has_end)
            || self.shards.values().any(|entry| entry.parent.as_deref() == Some(shard))
    }

    /// A sequence number as the service writes it for this shard.
    pub(super) fn padded(&self, shard: &str, sequence: &SequenceNumber) -> String {
        let width = self.shards.get(shard).map_or(0, |entry| entry.width).max(MIN_DIGITS);
        format!("{:0>width$}", sequence.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each shard is given as its id, parent, starting number and ending number. An empty string means absent.
    fn listing(shards: &[[&str; 4]]) -> TableListing {
        let shard = |[id, parent, start, end]: &[&str; 4]| {
            let range = types::SequenceNumberRange::builder().starting_sequence_number(*start);
            let shard = types::Shard::builder().shard_id(*id).parent_shard_id(*parent);
            shard.sequence_number_range(range.ending_sequence_number(*end).build()).build()
        };
        let mut listing = TableListing::default();
        listing.add(shards.iter().map(shard).collect());
        listing
    }

    fn closed(listing: &TableListing) -> Vec<bool> {
        listing.shards().iter().map(|shard| shard.closed).collect()
    }

    #[test]
    fn a_shard_with_a_child_or_an_end_is_closed() {
        let shards = [["a", "", "1", ""], ["b", "a", "2", ""], ["c", "", "3", "4"]];
        assert_eq!(closed(&listing(&shards)), [true, false, true]);
    }

    #[test]
    fn an_enabled_stream_has_an_open_shard() {
        let mut listing = listing(&[["a", "", "1", "2"], ["b", "a", "3", "4"]]);
        assert_eq!(closed(&listing), [true, false]);
        assert!(listing.shows_end_of("b"));
        listing.is_disabled = true;
        assert_eq!(closed(&listing), [true, true]);
    }

    #[seeded::test]
    async fn an_omitted_shard_can_expire_only_a_day_after_it_was_open() {
        let mut known = TableListing::default();
        known.replace(listing(&[["a", "", "1", "2"], ["b", "a", "3", ""]]));
        known.replace(listing(&[["c", "", "4", ""]]));
        assert!(known.was_recently_open("b") && !known.was_recently_open("a"));
        tokio::time::sleep(RETENTION).await;
        assert!(!known.was_recently_open("b"));
    }

    #[test]
    fn sequence_numbers_are_padded_as_the_shard_pads_them() {
        let listing = listing(&[["a", "", &"1".repeat(26), ""], ["b", "", &"0".repeat(26), ""]]);
        let width = |shard| listing.padded(shard, &7.into()).len();
        assert_eq!([width("a"), width("b"), width("unlisted")], [21, 26, 21]);
    }
}
