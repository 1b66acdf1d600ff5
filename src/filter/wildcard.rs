//! EventBridge's `wildcard` rule, in which `*` stands for any text.
//!
//! Glob crates give `?`, `[` or `/` a meaning too, and most of them backtrack. Here the literal parts are searched from
//! left to right, so the time is linear in the length of the value.

/// A parsed wildcard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wildcard {
    /// The text before the first `*`.
    first: String,
    /// The text after each `*`.
    rest: Vec<String>,
}

impl Wildcard {
    /// Parses a wildcard. The error says what is allowed.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut first = String::new();
        let mut rest = Vec::<String>::new();
        let mut chars = text.chars();
        while let Some(next) = chars.next() {
            let literal = match next {
                '*' if rest.last().is_some_and(String::is_empty) => {
                    return Err("has two * in a row: one is enough to match any text");
                }
                '*' => {
                    rest.push(String::new());
                    continue;
                }
                '\\' => chars.next().filter(|escaped| matches!(escaped, '*' | '\\')).ok_or(
                    "has an invalid escape: a backslash must be followed by * or another backslash",
                )?,
                other => other,
            };
            rest.last_mut().unwrap_or(&mut first).push(literal);
        }
        Ok(Self { first, rest })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let Some(text) = text.strip_prefix(&self.first) else { return false };
        let Some((last, middle)) = self.rest.split_last() else { return text.is_empty() };
        let Some(text) = text.strip_suffix(last) else { return false };
        middle.iter().try_fold(text, |text, part| Some(text.split_once(part.as_str())?.1)).is_some()
    }
}
