//! Typed access to one attribute of any row, and values that belong to a shard's position.

use std::marker::PhantomData;

use super::value::{Stored, member};
use super::{
    Annotation, Attributes, Checkpoint, Edit, MalformedAttribute, OwnerProgress, Row, Test, Value,
};

/// The name and the type of an attribute. Reads, writes and conditions all go through it, so they cannot disagree.
pub(crate) struct Attribute<T> {
    name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T: Stored> Attribute<T> {
    pub(crate) const fn named(name: &'static str) -> Self {
        Self { name, value: PhantomData }
    }

    /// Its value in `row`, or `None` if it is absent.
    ///
    /// # Errors
    /// If it is malformed.
    pub(crate) fn read(&self, row: &Attributes) -> Result<Option<T>, MalformedAttribute> {
        let load = |value| {
            T::load(value)
                .ok_or_else(|| MalformedAttribute::expected(self.name, T::EXPECTED, value))
        };
        row.get(self.name).map(load).transpose()
    }

    /// The edit in the form that a store takes.
    pub(crate) fn edit(&self, edit: &Edit<T>) -> Annotation {
        (self.name, edit.as_ref().map(T::store))
    }

    /// The condition that it has this value, or is absent.
    pub(crate) fn is(&self, value: Option<&T>) -> Test {
        value.map_or(Test::Absent(self.name), |value| Test::Is(self.name, value.store()))
    }
}

/// How far a shard is done. Later positions sort after earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowPosition {
    pub(crate) checkpoint: Option<Checkpoint>,
    /// How many user records of the next aggregate are done.
    pub(crate) done: Option<u64>,
}

impl RowPosition {
    pub(crate) fn of(row: &Row) -> Self {
        let done = row.progress().partial.map(|partial| partial.done);
        Self { checkpoint: row.checkpoint.clone(), done }
    }

    /// The position after an owner stores `owner_progress` in a row with the checkpoint `stored`.
    pub(crate) fn after(owner_progress: &OwnerProgress, stored: Option<&Checkpoint>) -> Self {
        let partial =
            owner_progress.progress.as_ref().and_then(|progress| progress.partial.as_ref());
        Self {
            checkpoint: owner_progress.checkpoint.as_ref().or(stored).cloned(),
            done: partial.map(|partial| partial.done),
        }
    }

    /// The edit that stores `value` for this position, or removes the attribute if there is none.
    pub(crate) fn bind<T>(&self, value: Option<T>) -> Edit<Positioned<T>> {
        value.map_or(Edit::Remove, |value| Edit::Set(Positioned { position: self.clone(), value }))
    }
}

/// A value that is valid only while its row has this position (§bound-to-the-checkpoint).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Positioned<T> {
    pub(crate) position: RowPosition,
    pub(crate) value: T,
}

/// The value's own map, with the members `checkpoint` and `done` added.
impl<T: Stored> Stored for Positioned<T> {
    const EXPECTED: &'static str = T::EXPECTED;

    fn store(&self) -> Value {
        let mut value = self.value.store();
        if let Value::Map(members) = &mut value {
            let RowPosition { checkpoint, done } = &self.position;
            members.extend(checkpoint.as_ref().map(|at| ("checkpoint".to_owned(), at.store())));
            members.extend(done.map(|done| ("done".to_owned(), done.store())));
        }
        value
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        let checkpoint = member(members, "checkpoint")?;
        let done = member(members, "done")?;
        Some(Self { position: RowPosition { checkpoint, done }, value: T::load(value)? })
    }
}
