//! What a reply says about the next page, whether it was polled or pushed.

/// How reading continues after a page. `T` is the token for the next page: an iterator, or a subscription's
/// continuation number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuation<T = ()> {
    /// Continue with this token.
    Next(T),
    /// Continue after the last record kept. The reply has no token, or the page holds only a part of it, so that its
    /// token points too far.
    Truncated,
    /// The reply has records but returns the request's iterator, which would yield the same records again.
    Circle,
    /// The reply has neither a token nor child shards, or contradicts itself. The shard may or may not be closed.
    Unknown,
    /// The reply lists child shards, so this shard has ended.
    Ended,
}

impl<T> Continuation<T> {
    /// Whether the reply gives a usable token for the next page.
    pub(super) fn has_next(&self) -> bool {
        matches!(self, Self::Next(_))
    }

    /// The same continuation for the tracker, which needs no token.
    pub(super) fn without_token(&self) -> Continuation {
        match self {
            Self::Next(_) => Continuation::Next(()),
            Self::Truncated => Continuation::Truncated,
            Self::Circle => Continuation::Circle,
            Self::Unknown => Continuation::Unknown,
            Self::Ended => Continuation::Ended,
        }
    }
}
