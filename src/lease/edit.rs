//! Edits of a single attribute.

use super::value::{Attributes, Value};

/// What a write does to one attribute.
///
/// Deliberately exhaustive: a store that does not handle a new variant must fail to compile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Edit<T> {
    /// Leaves the attribute unchanged.
    #[default]
    Leave,
    /// Sets the attribute.
    Set(T),
    /// Sets the attribute only if it is absent, so the first writer wins.
    Offer(T),
    /// Adds these strings to the stored set, from which others may have been removed concurrently.
    Add(T),
    /// Removes the attribute.
    Remove,
}

impl<T: Clone + PartialEq> Edit<T> {
    /// The edit that turns `old` into `new`.
    pub fn between(old: Option<&T>, new: Option<T>) -> Self {
        match new {
            new if new.as_ref() == old => Self::Leave,
            Some(new) => Self::Set(new),
            None => Self::Remove,
        }
    }

    /// The value after the write, ignoring any strings that it adds to a set.
    pub(super) fn after(&self, before: Option<&T>) -> Option<T> {
        match self {
            Self::Leave => before.cloned(),
            Self::Set(new) | Self::Add(new) => Some(new.clone()),
            Self::Offer(new) => Some(before.unwrap_or(new).clone()),
            Self::Remove => None,
        }
    }

    /// Whether `found` is consistent with this edit having been applied. An offered or added value
    /// may also have come from another write.
    pub(super) fn is_shown(&self, found: Option<&T>) -> bool {
        match self {
            Self::Leave | Self::Offer(_) | Self::Add(_) => true,
            Self::Set(new) => found == Some(new),
            Self::Remove => found.is_none(),
        }
    }
}

impl<T> Edit<T> {
    pub(super) fn as_ref(&self) -> Edit<&T> {
        match self {
            Self::Leave => Edit::Leave,
            Self::Set(value) => Edit::Set(value),
            Self::Offer(value) => Edit::Offer(value),
            Self::Add(value) => Edit::Add(value),
            Self::Remove => Edit::Remove,
        }
    }

    pub(super) fn map<U>(self, to: impl FnOnce(T) -> U) -> Edit<U> {
        match self {
            Self::Leave => Edit::Leave,
            Self::Set(value) => Edit::Set(to(value)),
            Self::Offer(value) => Edit::Offer(to(value)),
            Self::Add(value) => Edit::Add(to(value)),
            Self::Remove => Edit::Remove,
        }
    }
}

impl<T> From<Option<T>> for Edit<T> {
    /// Sets the attribute for `Some`, and leaves it unchanged for `None`.
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Leave, Self::Set)
    }
}

impl Edit<Value> {
    /// Applies the edit to the attribute `name` of `row`, as a store does with an [annotation](super::Annotation).
    pub fn apply(self, name: &str, row: &mut Attributes) {
        let before = row.remove(name);
        let after = match (self, before) {
            (Self::Add(Value::Set(new)), Some(Value::Set(mut all))) => {
                all.extend(new);
                Some(Value::Set(all))
            }
            (edit, before) => edit.after(before.as_ref()),
        };
        row.extend(after.map(|value| (name.to_owned(), value)));
    }
}
