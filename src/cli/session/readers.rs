//! Lists the region's readers for an operator whose `--function` has found none. Pure.

use aws_sdk_lambda::types::FunctionConfiguration;

use super::variables::STREAMS;
use crate::util::truncate::cut_list;

const MAX_LISTED: usize = 10;

pub(super) fn log_group(function: &FunctionConfiguration) -> Option<&str> {
    function.logging_config()?.log_group()
}

/// Advises choosing one of the readers among `functions`, if there are any. `missing_group` is the log group that a
/// reader in the given stack would have.
///
/// The tool never chooses, even if there is only one: `shop-staging` looks just like a stack that is nested in `shop`.
pub(super) fn advice(functions: &[FunctionConfiguration], missing_group: &str) -> Option<String> {
    // A nested stack's name begins with its parent's, so those readers come first.
    let is_unrelated =
        |function| !log_group(function).is_some_and(|it| it.starts_with(missing_group));
    let mut functions = Vec::from_iter(functions);
    functions.sort_by_key(|function| (is_unrelated(*function), function.function_name()));

    let readers = Vec::from_iter(functions.into_iter().filter_map(describe_reader));
    if readers.is_empty() {
        return None;
    }
    Some(format!(
        "if your reader is one of these, perhaps in a nested stack, give its name in --function: {}",
        cut_list(readers, MAX_LISTED, ", ")
    ))
}

/// `None` unless the function's variables show that it is a reader.
fn describe_reader(function: &FunctionConfiguration) -> Option<String> {
    let name = function.function_name()?;
    let streams = function.environment()?.variables()?.get(STREAMS)?;
    let group = log_group(function).map_or_else(|| format!("/aws/lambda/{name}"), str::to_owned);
    Some(format!("{name} (reads {streams}, logs to {group})"))
}
