//! Checks of the `LEASEHOLD_` variables that differ between the tool and the function.

use std::collections::HashMap;

use crate::cli::operator::{Exit, ToolError};
use crate::config::{ConfigError, FunctionConfig};

pub(super) const HANDLER: &str = "LEASEHOLD_HANDLER";
pub(super) const TARGET_TIMEOUT: &str = "LEASEHOLD_TARGET_TIMEOUT_MS";
pub(super) const ON_FAILURE: &str = "LEASEHOLD_ON_FAILURE";

/// Removes each of the three settings above that is invalid and not `used`, so that it cannot stop the command.
pub(super) fn drop_unused_invalid(variables: &mut HashMap<String, String>, used: &[&str]) {
    variables.retain(|name, value| {
        let is_optional = [HANDLER, TARGET_TIMEOUT, ON_FAILURE].contains(&name.as_str());
        !is_optional || used.contains(&name.as_str()) || is_valid(name, value)
    });
}

fn is_valid(name: &str, value: &str) -> bool {
    let others = [("LEASEHOLD_STREAMS", "any"), (HANDLER, "lambda:any")];
    let all = others.into_iter().filter(|(other, _)| *other != name).chain([(name, value)]);
    FunctionConfig::from_vars(all.map(|(name, value)| (name.to_owned(), value.to_owned()))).is_ok()
}

/// A flag that overrides a variable.
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) variable: &'static str,
    pub(super) is_given: bool,
}

/// The error, with the flag in place of each variable that it stood for.
pub(super) fn naming_flags(error: &ConfigError, flags: &[Flag]) -> ToolError {
    let typed = flags.iter().filter(|flag| flag.is_given);
    let text = typed.fold(error.to_string(), |text, Flag { name, variable, .. }| {
        text.replace(&format!("{variable}=\""), &format!("{name} \""))
            .replace(&format!("{variable} is missing"), &format!("{name} is empty"))
    });
    ToolError::new(Exit::Usage, text)
}
