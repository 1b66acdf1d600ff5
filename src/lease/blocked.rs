//! `blocked`: why the records after a shard's checkpoint keep failing, for `leasehold status`, `inspect` and `skip`.
//!
//! It is valid only for the checkpoint and the `partial` that it was written with.

use super::Value;
use super::value::{Stored, map, member};
use crate::record::SequenceNumber;
use crate::time::Timestamp;
use crate::util::truncate::is_cut;

/// How many of a root error's first bytes identify it within its message.
const ROOT_START: usize = 16;

/// The most parked keys of a shard. A row holds 400 KB.
pub(crate) const MAX_PARKED: usize = 100;

/// The words by which a stored error says that [`MAX_PARKED`] blocks the shard. Rows have no [`BlockedBy`] for that.
pub(crate) const NO_ROOM_TO_PARK: &str = "can be given up only if their keys are parked";

/// The words by which a stored error says that the run no longer sets invalid records aside at once (§invalid-records).
/// Rows of all releases have them.
pub(crate) const INVALID_STREAK: &str = "records in a row were invalid";

/// The cause of a shard's blockage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockedBy {
    /// The handler fails on the records.
    Records,
    Throttled,
    /// The handler's target is missing, denies access or cannot be reached.
    Unreachable,
    /// The records are to be given up, and that fails.
    Destination,
    /// A table of the transaction is missing, throttled or denies access.
    Table,
    /// The final call of a tumbling window fails. The range is then the window's last record, which is done.
    FinalCall,
}

impl BlockedBy {
    const ALL: [Self; 6] = [
        Self::Records,
        Self::Throttled,
        Self::Unreachable,
        Self::Destination,
        Self::Table,
        Self::FinalCall,
    ];

    /// Its name in rows and logs.
    pub(crate) fn stored_name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Throttled => "throttled",
            Self::Unreachable => "unreachable",
            Self::Destination => "destination",
            Self::Table => "table",
            Self::FinalCall => "final_call",
        }
    }
}

/// A lasting failure of the next records of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Blocked {
    pub(crate) since: Timestamp,
    pub(crate) cause: BlockedBy,
    pub(crate) error: String,
    /// The error without the records, shard, function and request that `error` names.
    pub(crate) root_error: String,
    pub(crate) first: SequenceNumber,
    pub(crate) last: SequenceNumber,
    /// How many records that range has, as the handler counts them, including any that the filter excludes.
    pub(crate) records: u32,
    /// Set if the range is only the first record of a batch whose records are not consecutive: how many of those may be
    /// the cause. That is one if the handler has named the first, and it is then set for a longer range too.
    pub(crate) batch_records: Option<u32>,
}

impl Blocked {
    /// Whether the records cannot be given up because the shard has no room to park their keys.
    pub(crate) fn is_at_parking_limit(&self) -> bool {
        self.cause == BlockedBy::Destination && self.error.contains(NO_ROOM_TO_PARK)
    }

    /// The same failure, with a range of only its first record.
    pub(crate) fn of_first_record(self) -> Self {
        let batch_records =
            self.batch_records.or(Some(self.records).filter(|records| *records > 1));
        Self { last: self.first.clone(), records: 1, batch_records, ..self }
    }

    /// The error with all of its root error. Each is truncated to the same size, so `error`, which begins with the
    /// records and the function, loses more of the cause.
    pub(crate) fn whole_error(&self) -> String {
        let Self { error, root_error, .. } = self;
        if !is_cut(error) || error.contains(root_error) {
            return error.clone();
        }
        let root_start = &root_error[..root_error.floor_char_boundary(ROOT_START)];
        let origin_end = error.find(&format!(": {root_start}")).or_else(|| error.find(": "));
        format!("{}: {root_error}", &error[..origin_end.unwrap_or(error.len())])
    }
}

impl Stored for Blocked {
    const EXPECTED: &'static str = "a map of since, cause, error, first, last and records";

    fn store(&self) -> Value {
        map([
            ("since", Some(self.since.store())),
            ("cause", Some(Value::text(self.cause.stored_name()))),
            ("error", Some(self.error.store())),
            ("root_error", (self.root_error != self.error).then(|| self.root_error.store())),
            ("first", Some(Value::text(self.first.as_str()))),
            ("last", Some(Value::text(self.last.as_str()))),
            ("records", Some(self.records.store())),
            ("batch_records", self.batch_records.as_ref().map(Stored::store)),
        ])
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        let text = |name| member::<String>(members, name).flatten();
        let cause = text("cause")?;
        let error = text("error").unwrap_or_default();
        Some(Self {
            since: member(members, "since")??,
            cause: BlockedBy::ALL.into_iter().find(|known| known.stored_name() == cause)?,
            root_error: text("root_error").unwrap_or_else(|| root_error_in(&error).to_owned()),
            error,
            first: text("first")?.parse().ok()?,
            last: text("last")?.parse().ok()?,
            records: member(members, "records")??,
            batch_records: member(members, "batch_records").flatten(),
        })
    }
}

/// The root error in a message that comes without one, as a stored row or a saved log line may. A
/// message of another form is returned whole.
pub(crate) fn root_error_in(error: &str) -> &str {
    fn after<'a>(text: &'a str, start: &str) -> Option<(&'a str, &'a str)> {
        text.strip_prefix(start)?.split_once(": ")
    }
    let wrapped = after(error, "the handler failed on ").or(after(error, "nothing is handled"));
    let error = wrapped.map_or(error, |(_, rest)| rest);
    let of_function = after(error, "the function ")
        .filter(|(what, _)| what.ends_with(" failed") || what.contains(" failed (its request "));
    of_function.map_or(error, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::truncate::cut;

    fn blocked(error: &str, root_error: &str) -> Blocked {
        Blocked {
            since: Timestamp::default(),
            cause: BlockedBy::Records,
            error: error.to_owned(),
            root_error: root_error.to_owned(),
            first: 7.into(),
            last: 9.into(),
            records: 3,
            batch_records: None,
        }
    }

    #[test]
    fn a_stored_root_error_does_not_depend_on_the_message() {
        let written = blocked("in any other words: KeyError", "KeyError");
        assert_eq!(Blocked::load(&written.store()), Some(written));
    }

    #[test]
    fn the_whole_error_has_its_origin_and_all_of_its_cause() {
        let cause = format!("BatchProcessingError: {} amount {}", "ä".repeat(100), "y".repeat(200));
        let records = "the handler failed on the record 7 of shardId-000000000000";
        let whole = |function: &str| {
            let error = format!("{records}: the function {function} failed: {cause}");
            (blocked(&cut(&*error, 512), &cause).whole_error(), error)
        };
        for function in ["f".to_owned(), "f".repeat(200)] {
            let (found, expected) = whole(&function);
            assert_eq!(found, expected);
        }
        assert_eq!(whole(&"f".repeat(400)).0, format!("{records}: {cause}"));
        assert_eq!(blocked("a: advice; b: bad", "advice; bad").whole_error(), "a: advice; b: bad");
    }

    #[test]
    fn an_older_row_has_its_root_error_in_the_message() {
        let root_error = |error: &str| {
            let Value::Map(mut members) = blocked(error, "").store() else { unreachable!() };
            members.remove("root_error").unwrap();
            Blocked::load(&Value::Map(members)).unwrap().root_error
        };
        let records = "the handler failed on 3 records from 7 to 9 of shardId-000000000000";
        for function in ["", "the function f failed: ", "the function f:1 failed (its request 8): "]
        {
            let error = format!("{records}: {function}KeyError: 'amount'");
            assert_eq!(root_error(&error), "KeyError: 'amount'");
        }
        let throttled = "the function f is throttled: raise its reserved concurrency";
        assert_eq!(root_error(&format!("nothing is handled: {throttled}")), throttled);
    }
}
