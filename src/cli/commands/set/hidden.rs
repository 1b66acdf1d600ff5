//! Keeps the values of parameters with `NoEcho` out of the messages. Pure.
//!
//! CloudFormation hides such a value only in its own replies. The tool also has the new value from the command line,
//! and the old one from the function's variables, and the reader's parser or AWS may quote either.

use std::cmp::Reverse;

use super::variables::{Variables, variable_of};
use crate::cli::operator::stack::{HIDDEN, Parameters};
use crate::cli::operator::{Detail, ToolError};

pub(super) struct Hidden {
    /// Each hidden parameter that sets a variable, and that variable.
    parameters: Vec<(String, &'static str)>,
    /// The texts to mask. The longest is first, because it may contain the others.
    texts: Vec<String>,
}

impl Hidden {
    /// `variables` are the function's present ones.
    pub(super) fn new(
        parameters: &Parameters,
        given: &[(String, String)],
        variables: &Variables,
    ) -> Self {
        let mut hidden = Self { parameters: Vec::new(), texts: Vec::new() };
        for (name, _) in parameters.iter().filter(|(_, value)| *value == HIDDEN) {
            let variable = variable_of(name);
            let old = variable.and_then(|variable| variables.get(variable));
            let new = given.iter().filter(|(other, _)| other == name).map(|(_, value)| value);
            hidden.texts.extend(new.chain(old).flat_map(|value| quotable_parts(value)));
            hidden.parameters.extend(variable.map(|variable| (name.clone(), variable)));
        }
        hidden.texts.sort_by_key(|text| Reverse(text.len()));
        hidden
    }

    /// The hidden parameter whose variable `text` names. Such a text may quote any piece of the value.
    pub(super) fn parameter_in(&self, text: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(_, variable)| text.contains(variable));
        found.map(|(name, _)| name.as_str())
    }

    pub(super) fn mask(&self, message: &str) -> String {
        self.texts.iter().fold(message.to_owned(), |message, text| mask_word(&message, text))
    }

    pub(super) fn mask_error(&self, mut error: ToolError) -> ToolError {
        error.failure = self.mask(&error.failure);
        for Detail::Note(text) | Detail::Help(text) in &mut error.details {
            *text = self.mask(text);
        }
        error
    }
}

/// The value, each entry if it is a list, and the name at the end of each entry that is an ARN.
fn quotable_parts(value: &str) -> Vec<String> {
    let entries = value.split(',');
    let names = entries.clone().filter_map(|entry| entry.rsplit([':', '/']).next());
    let parts = [value].into_iter().chain(entries).chain(names);
    parts.filter(|part| part.contains(char::is_alphanumeric)).map(str::to_owned).collect()
}

/// Masks `word`, except inside a longer word or number. A value such as `1` would otherwise garble the message.
fn mask_word(message: &str, word: &str) -> String {
    let mut masked = String::new();
    let mut copied_to = 0;
    for (start, _) in message.match_indices(word) {
        let end = start + word.len();
        let is_inside = message[..start].ends_with(char::is_alphanumeric)
            || message[end..].starts_with(char::is_alphanumeric);
        if !is_inside {
            masked.push_str(&message[copied_to..start]);
            masked.push_str(HIDDEN);
            copied_to = end;
        }
    }
    masked + &message[copied_to..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<T: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> T {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn old_and_new_values_are_masked_as_whole_words() {
        let hidden = Hidden::new(
            &pairs(&[("OnFailure", HIDDEN), ("Key", HIDDEN), ("BatchSize", "100")]),
            &pairs::<Vec<_>>(&[("Key", "1"), ("OnFailure", ""), ("BatchSize", "7")]),
            &pairs(&[("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::old")]),
        );
        assert_eq!(
            hidden.mask("arn:aws:s3:::old, or old, holds 1 of 100, and not 7"),
            "****, or ****, holds **** of 100, and not 7"
        );
        assert_eq!(hidden.parameter_in("LEASEHOLD_ON_FAILURE=\"arn\""), Some("OnFailure"));
        assert_eq!(hidden.parameter_in("LEASEHOLD_BATCH_SIZE=\"7\""), None);
    }
}
