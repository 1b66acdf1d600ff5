//! Validates a `GetRecords` reply (§distrust-one-reply). Does no I/O.
//!
//! Records are always kept. The lag and the continuation of a reply that contradicts itself are discarded: a lag of 0
//! must not be read as "nothing is left", nor a missing iterator as the end of an open shard.

use crate::record::Record;
use crate::source::Page;
use crate::source::bound::{BoundedPage, Overflow, PageBytes};
use crate::source::continuation::Continuation;

/// A reply, with its records in order.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) records: Vec<Record>,
    pub(super) size: PageBytes,
    /// The payload bytes of the whole reply.
    pub(super) payload: usize,
    pub(super) continuation: Continuation<String>,
    pub(super) overflow: Option<Overflow>,
    /// How far behind the tip the page ends, in milliseconds, as reported.
    reported_ms: Option<u64>,
    /// Whether the records had to be sorted or deduplicated.
    was_out_of_order: bool,
}

impl Reply {
    /// Validates the reply to a call made with the iterator `asked_with`.
    pub(super) fn new(read: BoundedPage, asked_with: &str) -> Self {
        let BoundedPage { page, size, payload, overflow } = read;
        let Page { mut records, next, behind_ms: reported_ms, has_children, .. } = page;
        let was_out_of_order = put_in_order(&mut records);
        let continuation = match next {
            _ if overflow.is_some() => Continuation::Truncated,
            Some(next) if next == asked_with && !records.is_empty() => Continuation::Circle,
            Some(next) => Continuation::Next(next),
            None if has_children => Continuation::Ended,
            None => Continuation::Unknown,
        };
        Self { records, size, payload, continuation, overflow, reported_ms, was_out_of_order }
    }

    /// How far behind the tip the page ends, if the reply can be trusted.
    pub(super) fn behind_ms(&self) -> Option<u64> {
        match self.continuation {
            Continuation::Next(_) | Continuation::Ended => self.reported_ms,
            Continuation::Unknown | Continuation::Circle | Continuation::Truncated => None,
        }
    }

    /// Why the reply is malformed, if it is.
    pub(super) fn malformation(&self) -> Option<&'static str> {
        match self.continuation {
            Continuation::Circle => Some("its next iterator is the one that it was asked with"),
            _ if self.was_out_of_order => Some("its records are not in order"),
            _ => None,
        }
    }
}

/// Sorts records by sequence number and removes duplicates. Returns whether anything changed.
pub(super) fn put_in_order(records: &mut Vec<Record>) -> bool {
    let is_sorted = records.is_sorted_by(|one, next| one.sequence < next.sequence);
    if is_sorted {
        return false;
    }
    let is_in_order = records.is_sorted_by(|one, next| one.sequence <= next.sequence);
    let count = records.len();
    records.sort_by(|one, other| one.sequence.cmp(&other.sequence));
    // Keep records that share only a sequence number: a duplicate delivery is better than a loss.
    records.dedup_by(|one, before| {
        one.sequence == before.sequence
            && one.data == before.data
            && one.partition_key == before.partition_key
    });
    !is_in_order || records.len() < count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SequenceNumber;
    use crate::source::bound::{PageBound, PageBuilder};

    fn record(sequence: &str, data: &'static str) -> Record {
        Record {
            sequence: SequenceNumber::parse(sequence).unwrap(),
            sub_sequence: None,
            partition_key: None,
            data: data.as_bytes().into(),
            arrived_at: None,
        }
    }

    fn reply(records: &[(&str, &'static str)], next: Option<&str>, children: bool) -> Reply {
        let page = Page {
            records: records.iter().map(|(sequence, data)| record(sequence, data)).collect(),
            next: next.map(str::to_owned),
            behind_ms: Some(0),
            has_children: children,
            ..Page::default()
        };
        Reply::new(PageBuilder::new(&PageBound::records(10)).finish(page), "used")
    }

    #[test]
    fn contradictory_reply_is_not_trusted() {
        let one = [("1", "")];
        let rows = [
            (reply(&one, Some("next"), false), Continuation::Next("next".into()), Some(0)),
            (reply(&[], Some("next"), false), Continuation::Next("next".into()), Some(0)),
            // An idle shard may return the same iterator indefinitely.
            (reply(&[], Some("used"), false), Continuation::Next("used".into()), Some(0)),
            (reply(&one, Some("used"), false), Continuation::Circle, None),
            (reply(&one, None, true), Continuation::Ended, Some(0)),
            (reply(&[], None, true), Continuation::Ended, Some(0)),
            (reply(&one, None, false), Continuation::Unknown, None),
            (reply(&[], None, false), Continuation::Unknown, None),
        ];
        for (reply, continuation, behind_ms) in rows {
            assert_eq!(
                (&reply.continuation, reply.behind_ms()),
                (&continuation, behind_ms),
                "{reply:?}"
            );
        }
    }

    #[test]
    fn records_are_sorted_and_only_duplicates_dropped() {
        let all = [("10", "d"), ("9", "a"), ("9", "a"), ("9", "b"), ("10", "d")];
        let mixed = reply(&all, None, false);
        let found: Vec<_> =
            mixed.records.iter().map(|r| (r.sequence.as_str(), &r.data[..])).collect();
        assert_eq!(found, [("9", &b"a"[..]), ("9", b"b"), ("10", b"d")]);
        assert!(mixed.was_out_of_order);
        let twins = reply(&[("9", "a"), ("9", "b")], None, false);
        assert!(!twins.was_out_of_order && twins.records.len() == 2);
        let twice = reply(&[("9", "a"), ("9", "a")], None, false);
        assert!(twice.was_out_of_order && twice.records.len() == 1);
    }
}
