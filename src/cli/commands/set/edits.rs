//! Finds the variables that differ from their parameters, as after an edit in Lambda's console (§set-checks-first). Pure.
//!
//! A value that the template's owner has written in looks the same, and counts as an edit too.

use super::variables::{self, Variables, value_of, variable_of};
use crate::cli::operator::stack::Parameters;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::hint::assignment;

pub(super) struct Edit {
    variable: &'static str,
    /// The function's value, which is empty if the variable was removed.
    value: String,
}

/// The edits among the `variables` of a stack with these `parameters`, in the `account` with this id.
pub(super) fn find(variables: &Variables, parameters: &Parameters, account: &str) -> Vec<Edit> {
    let expected = variables::expected(parameters, account).into_iter();
    let edits = expected.filter_map(|(variable, expected)| {
        let value = value_of(variables, variable);
        let is_same = is_shown_as(variables::in_effect(variable, value), &expected);
        (!is_same).then(|| Edit { variable, value: value.to_owned() })
    });
    edits.collect()
}

/// CloudFormation can return a parameter's characters beyond ASCII as question marks, in an unknown number.
fn is_shown_as(value: &str, parameter: &str) -> bool {
    let blurred = |text: &str| {
        let mut chars = Vec::from_iter(text.chars().map(|it| if it.is_ascii() { it } else { '?' }));
        chars.dedup_by(|next, previous| (*next, *previous) == ('?', '?'));
        chars
    };
    value == parameter
        || (!value.is_ascii() && parameter.is_ascii() && blurred(value) == blurred(parameter))
}

/// Fails if one of the `edits` contradicts a `given` value, and the function had it `before` the update too. A variable
/// that has changed follows its parameter, although an edited template may add something to it.
pub(super) fn require_in_effect(
    given: &Parameters,
    edits: &[Edit],
    before: &Variables,
) -> Result<(), ToolError> {
    for edit in edits.iter().filter(|edit| edit.value == value_of(before, edit.variable)) {
        if let Some(name) = given.keys().find(|name| variable_of(name) == Some(edit.variable)) {
            let text = format!("{name} is not in effect: {}", edit.describe());
            return Err(ToolError::new(Exit::Refused, text)
                .help("if the variable was edited outside the stack, change another setting, such as PollMs. That restores the stack's values")
                .help("if your template sets the variable itself, change it there"));
        }
    }
    Ok(())
}

impl Edit {
    fn describe(&self) -> String {
        match self.value.as_str() {
            "" => format!("the function has no {}", self.variable),
            value => format!("the function has {}", assignment(self.variable, value)),
        }
    }

    pub(super) fn warning(&self) -> String {
        let parameters = Vec::from_iter(variables::parameters_of(self.variable)).join(" or ");
        format!(
            "{}, which differs from the stack's {parameters}. If the variable was edited outside the stack, an update \
             UNDOES that edit. To keep it, give its value to {parameters}",
            self.describe()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn question_marks_stand_only_for_characters_beyond_ascii() {
        assert!(is_shown_as("grün", "gr?n") && is_shown_as("grün 🍵", "gr??n ?"));
        assert!(!is_shown_as("grun", "gr?n") && !is_shown_as("why??", "why?"));
        assert!(!is_shown_as("grün", "grön") && !is_shown_as("grün", "gr?ne"));
    }
}
