//! `pending_call`: a handler call that has long made no progress, for `leasehold status` and `inspect`.

use super::value::{Stored, map, member};
use super::{Row, Value};
use crate::record::SequenceNumber;
use crate::time::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingCall {
    /// When the call began, or last made progress.
    pub(crate) since: Timestamp,
    /// Its first unfinished record. A window's final call has none.
    pub(crate) first: Option<SequenceNumber>,
    /// That record's index in its aggregate, if it is a user record.
    pub(crate) sub_sequence: Option<u64>,
    /// How many of its records are unfinished.
    pub(crate) records: u32,
}

/// A pending call as one renewal reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingReport {
    pub(crate) call: PendingCall,
    /// The row's counter after that renewal. Acquisitions, commits and other software's writes leave the attribute
    /// in place, but raise the counter. The owner's id would not do, because a service may keep it across a rollback.
    pub(crate) counter: u64,
}

impl PendingReport {
    /// The call, unless `row` has been written since this report.
    pub(super) fn current_in(self, row: &Row) -> Option<PendingCall> {
        (row.counter == Some(self.counter)).then_some(self.call)
    }
}

impl Stored for PendingReport {
    const EXPECTED: &'static str = "a map of since, first, sub_sequence, records and counter";

    fn store(&self) -> Value {
        let PendingCall { since, first, sub_sequence, records } = &self.call;
        map([
            ("since", Some(since.store())),
            ("first", first.as_ref().map(|first| Value::text(first.as_str()))),
            ("sub_sequence", sub_sequence.as_ref().map(Stored::store)),
            ("records", Some(records.store())),
            ("counter", Some(self.counter.store())),
        ])
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        let first: Option<String> = member(members, "first")?;
        let call = PendingCall {
            since: member(members, "since")??,
            first: first.map(|text| text.parse()).transpose().ok()?,
            sub_sequence: member(members, "sub_sequence")?,
            records: member(members, "records")??,
        };
        Some(Self { call, counter: member(members, "counter")?? })
    }
}
