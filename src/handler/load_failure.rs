//! Recognises the error document of a function that never started, and so saw no record (§what-is-an-attempt).
//!
//! Lambda's reply does not say whether an error came from the start or from the call. The marks below are those in the
//! sources of AWS's runtime clients and of its runtime interface emulator. A false match would block a shard on a bad
//! record, which `skip` then refuses to pass, so whatever a record can cause is left out.

use crate::util::json::{self, Text};

/// The types that are reported only before the first event.
///
/// A record can cause `ModuleNotFoundError` through a late import, and `Runtime.ExitError` or `Extension.Crash` through
/// a crash.
const TYPES: [&str; 12] = [
    // Python and Node.
    "Runtime.ImportModuleError",
    "Runtime.UserCodeSyntaxError",
    "Runtime.HandlerNotFound",
    "Runtime.MalformedHandlerName",
    "Runtime.BuiltInModuleConflict",
    "Runtime.MalformedStreamingHandler",
    "Runtime.CallbackHandlerDeprecated",
    // Lambda itself.
    "Runtime.InvalidEntrypoint",
    "Runtime.InvalidWorkingDir",
    "Runtime.InvalidTaskConfig",
    "Extension.LaunchError",
    "Extension.InitError",
];

/// How Java's runtime begins its messages about a handler that it cannot call. They have no type.
const UNTYPED_JAVA_MESSAGES: [&str; 3] = [
    "Invalid handler: `",
    "No public method named ",
    "Class does not implement an appropriate handler interface",
];

/// How Node's trace begins if an ES module lacks a package. Its type is a plain `Error`.
///
/// A late `import()` of a package looks the same, and is the deployment's fault too. `Cannot find module` is left out,
/// because a handler may choose a file by the record. So are the frames of the runtime's loader: an error that a module
/// creates while it loads, and throws for a record later, has them too.
const MISSING_NODE_PACKAGE: &str = "Error [ERR_MODULE_NOT_FOUND]: Cannot find package";

/// Whether the function's code did not load. `error_type` is that of `document`.
pub(super) fn is_load_failure(error_type: Option<&str>, document: &[u8]) -> bool {
    let error_type = error_type.unwrap_or_default();
    let is_from_ruby = error_type.starts_with("Init<") && error_type.ends_with('>');
    TYPES.contains(&error_type)
        || is_from_ruby
        || is_from_python(document)
        || is_from_node(document)
        || is_from_java(error_type, document)
        || is_from_dotnet(error_type, document)
}

/// Python's runtime gives each error a `requestId`, which is empty until an event has arrived.
fn is_from_python(document: &[u8]) -> bool {
    member(document, "requestId").and_then(text).is_some_and(|id| id.equals(""))
}

fn is_from_node(document: &[u8]) -> bool {
    let first_line = || text(json::elements(member(document, "trace")?)?.next()?.ok()?);
    first_line().is_some_and(|line| line.starts_with(MISSING_NODE_PACKAGE))
}

/// Java's runtime keeps the type of what was thrown, which a record can cause too, and puts its own words in the message.
fn is_from_java(error_type: &str, document: &[u8]) -> bool {
    let Some(message) = member(document, "errorMessage").and_then(text) else { return false };
    match error_type {
        "" => UNTYPED_JAVA_MESSAGES.iter().any(|start| message.starts_with(start)),
        "java.lang.ClassNotFoundException" => message.starts_with("Class not found: "),
        // Only an `Error` can come from loading a class. An exception's message may quote a record.
        _ if error_type.starts_with("java.lang.") && error_type.ends_with("Error") => {
            message.starts_with("Error loading class ")
        }
        _ => false,
    }
}

/// A handler in another language may give its own error the name that .NET's loader uses. Python's documents have a
/// `requestId`, and Node's a `trace`.
fn is_from_dotnet(error_type: &str, document: &[u8]) -> bool {
    error_type == "LambdaValidationException"
        && member(document, "requestId").is_none()
        && member(document, "trace").is_none()
}

fn member<'a>(document: &'a [u8], name: &str) -> Option<&'a [u8]> {
    json::member(document, name).ok()?
}

fn text(value: &[u8]) -> Option<Text<'_>> {
    json::text(value)?.text()
}
