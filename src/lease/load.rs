//! `owner_load`: how much of its CPU quota the owner of a shard uses, for `leasehold status`.
//!
//! It is a map of `cpu_percent` and `counter`, written with an acquisition or a renewal. It is valid only while
//! `lease_counter` still has that value, so a release, or a write by an owner that does not know it, voids it.
//! It is no field of [`Row`](super::Row) or [`Change`]: programs construct those, so they cannot grow.

use super::attributes::COUNTER;
use super::value::{Stored, map, member};
use super::{Attributes, Change, Edit, Value};

const OWNER_LOAD: &str = "owner_load";

/// The edit to add to `change`, if that acquires or renews a lease.
pub(super) fn load_edit(
    change: &Change,
    cpu_percent: impl FnOnce() -> Option<u64>,
) -> Option<(&'static str, Edit<Value>)> {
    let (Edit::Set(counter), Edit::Set(_)) = (&change.counter, &change.expiry) else { return None };
    let load =
        map([("counter", Some(counter.store())), ("cpu_percent", Some(cpu_percent()?.store()))]);
    Some((OWNER_LOAD, Edit::Set(load)))
}

/// The CPU use that the row's owner reported with its last write.
#[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "only the tool reads it"))]
pub(crate) fn owner_cpu_percent(row: &Attributes) -> Option<u64> {
    let Value::Map(load) = row.get(OWNER_LOAD)? else { return None };
    let is_current = load.get("counter")? == row.get(COUNTER)?;
    member(load, "cpu_percent")?.filter(|_| is_current)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::Row;
    use crate::time::Timestamp;

    #[test]
    fn the_load_is_valid_until_the_next_write_without_one() {
        let write =
            |counter, expiry| Change { counter: Edit::Set(counter), expiry, ..Change::default() };
        let renewal = write(7, Edit::Set(Timestamp::from_secs(10)));
        let mut row = Attributes::new();
        renewal.apply(&mut row);
        let plain = Row::read(&row);
        let (name, edit) = load_edit(&renewal, || Some(93)).unwrap();
        edit.apply(name, &mut row);
        assert_eq!((owner_cpu_percent(&row), Row::read(&row)), (Some(93), plain));

        let release = write(8, Edit::Remove);
        assert!(load_edit(&release, || Some(93)).is_none());
        release.apply(&mut row);
        assert_eq!(owner_cpu_percent(&row), None);
    }
}
