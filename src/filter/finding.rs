//! A flaw in a pattern that is valid.

/// A flaw in one alternative of a filter.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// The flaw, and its correction.
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// A condition asks for a value that no stream has, so wanted records would be dropped. The stream is refused.
    Mistake,
    /// The alternative matches no record of this stream. It may be meant for another stream, or be a needless
    /// combination that `$or` has produced. The stream is refused only if no other alternative can match.
    Unmatchable,
    /// The condition may be meant as it is, or passes too much, which loses nothing. It gets a warning.
    Doubt,
}

impl Finding {
    /// Whether it shows that its alternative cannot match as intended.
    pub(super) fn is_certain(&self) -> bool {
        self.severity != Severity::Doubt
    }
}

impl Severity {
    pub(super) fn finding(self, text: impl Into<String>) -> Finding {
        Finding { severity: self, text: text.into() }
    }

    /// The severity and the wording for a condition on a path that leads to no value.
    pub(super) fn of_missing_value(asks_for_absence: bool) -> (Self, &'static str) {
        if asks_for_absence {
            (Self::Doubt, "always matches")
        } else {
            (Self::Mistake, "can never match")
        }
    }
}
