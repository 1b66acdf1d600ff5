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

/// The error, with the flag in place of each variable that it stood for. `flags` holds variable, flag and typed value.
pub(super) fn naming_flags(
    error: &ConfigError,
    flags: &[(&str, &str, &Option<String>)],
) -> ToolError {
    let typed = flags.iter().filter(|(.., value)| value.is_some());
    let text = typed.fold(error.to_string(), |text, (name, flag, _)| {
        text.replace(&format!("{name}=\""), &format!("{flag} \""))
            .replace(&format!("{name} is missing"), &format!("{flag} is empty"))
    });
    ToolError::new(Exit::Usage, text)
}
