//! The result of applying a filter to a record.

/// Whether a record matches a filter and, if it does not, whether its payload could be examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The handler receives the record.
    Matched,
    /// No pattern matches.
    NotMatched,
    /// No pattern matches, and one needed the payload, which is not a single JSON value: it is compressed, binary or
    /// JSON lines, for example.
    Unreadable,
}
