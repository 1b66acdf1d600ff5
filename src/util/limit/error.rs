//! The error for invalid settings.

use std::fmt;

use crate::util::truncate::{ONE_ERROR, WHOLE_ERROR, cut};

/// All invalid, missing or unknown settings, on one line so that CloudWatch shows them together. Each problem names the
/// variable, the given value and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    problems: Vec<String>,
}

impl ConfigError {
    pub(crate) fn new(problems: Vec<String>) -> Self {
        Self { problems: problems.into_iter().map(|problem| cut(problem, ONE_ERROR)).collect() }
    }

    /// The individual problems, for multi-line output.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        self.problems.iter().map(String::as_str)
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problems.len() {
            1 => f.write_str("a setting is wrong: ")?,
            count => write!(f, "{count} settings are wrong: ")?,
        }
        f.write_str(&cut(self.problems.join("; "), WHOLE_ERROR))
    }
}

impl std::error::Error for ConfigError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_length_is_bounded() {
        let problem = |index: usize| format!("LEASEHOLD_{index}: {}", "ä".repeat(100_000));
        let error = ConfigError::new((0..100).map(problem).collect());
        assert!(error.to_string().len() < 64 * 1024);
        assert!(error.to_string().starts_with("100 settings are wrong: LEASEHOLD_0: ä"));
        assert_eq!(ConfigError::new(vec!["one".into()]).to_string(), "a setting is wrong: one");
    }
}
