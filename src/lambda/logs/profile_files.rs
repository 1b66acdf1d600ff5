//! Keeps the contents of the AWS profile files out of the log. The SDK's warnings quote a malformed line, or the
//! whole of a file that is not UTF-8.

use serde_json::{Map, Value};

/// The SDK's parser of the files.
const TARGET: &str = "aws_runtime::env_config";

/// How the messages begin that name only a path, a section or a setting. A message that a later SDK adds or rewords is
/// withheld.
const HARMLESS: [&str; 9] = [
    "config file loaded",
    "config file not found",
    "config file overridden",
    "failed to read config file",
    "home directory",
    "ignoring empty value",
    "performing home directory",
    "profile ",
    "section [",
];

/// Reduces an event that may quote a file to its cause, and the name of the file or the profile.
pub(super) fn withhold_contents(target: &str, fields: &mut Map<String, Value>) {
    if !target.starts_with(TARGET) {
        return;
    }
    let message = fields.get("message").and_then(Value::as_str).unwrap_or_default();
    if HARMLESS.iter().any(|start| message.starts_with(start)) {
        return;
    }
    let cause = match message.contains("utf-8") {
        true => "ignoring an AWS profile file that is not UTF-8",
        false => "ignoring a malformed line of an AWS profile file",
    };
    fields.retain(|name, _| name == "path" || name == "profile");
    fields.insert("message".to_owned(), cause.into());
}
