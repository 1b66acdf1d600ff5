//! What the type of a function's error says about its batch.

use super::FailureKind;
use super::convert::Classification;

/// The kind of failure that a function declares by the name of its error's type (§what-is-an-attempt).
pub(super) fn declared_kind(error_type: &str) -> Option<Classification> {
    match last_identifier(error_type) {
        "LeaseholdUnavailable" => Some(FailureKind::NotTried.into()),
        "LeaseholdThrottled" => Some(FailureKind::Throttled.into()),
        "LeaseholdInvalid" => Some(Classification::INVALID),
        _ => None,
    }
}

/// Whether the error says that the call exceeded the size of a reply, its time or its memory.
#[cfg(feature = "lambda-target")]
pub(super) fn exceeds_limit(error_type: Option<&str>, message: &str) -> bool {
    // Lambda does not always know why a process was killed, so any exit may be for lack of memory.
    const LAMBDA_TYPES: [&str; 4] = [
        "Function.ResponseSizeTooLarge",
        "Sandbox.Timedout",
        "Runtime.OutOfMemory",
        "Runtime.ExitError",
    ];
    // Those of Python, Java, .NET and Ruby. The processes of Node, Go and Rust exit instead.
    const OUT_OF_MEMORY: [&str; 4] =
        ["MemoryError", "OutOfMemoryError", "OutOfMemoryException", "NoMemoryError"];
    const UNTYPED_MESSAGES: [&str; 3] =
        ["Task timed out after", "Process exited before completing request", "Runtime exited"];

    match error_type {
        // Only Lambda's own errors lack a type. A function's message may quote anything.
        None | Some("") => UNTYPED_MESSAGES.iter().any(|part| message.contains(part)),
        Some(name) => {
            LAMBDA_TYPES.contains(&name) || OUT_OF_MEMORY.contains(&last_identifier(name))
        }
    }
}

/// [`exceeds_limit`] for a root error in a lease row.
#[cfg(feature = "cli")]
pub(crate) fn text_exceeds_limit(root_error: &str) -> bool {
    let (error_type, text) = type_and_text(root_error);
    text.starts_with(super::TIMED_OUT) || exceeds_limit(error_type, text)
}

/// Whether Lambda's root error says that the handler's process chose to exit. Then a record is a likelier cause than a
/// lack of memory. This decides only the order of advice: [`exceeds_limit`] holds for such an exit too.
pub(crate) fn text_is_own_exit(root_error: &str) -> bool {
    let (None | Some("Runtime.ExitError"), text) = type_and_text(root_error) else { return false };
    let status = text
        .split_once("Runtime exited with error: exit status ")
        .and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
    // The second message is Lambda's for the status 0.
    status.is_some_and(is_own_exit_status)
        || text.contains("Runtime exited without providing a reason")
}

/// Whether a process has chosen this status. A shell or another wrapper reports a signal as 128 plus its number.
pub(crate) fn is_own_exit_status(status: i32) -> bool {
    status < 128
}

/// The type and the whole text of a root error: `TYPE: MESSAGE`, either part alone, or the type of a redacted error.
fn type_and_text(root_error: &str) -> (Option<&str>, &str) {
    let text = root_error.trim_end_matches(super::WITHHELD).trim_end();
    let head = text.split_once(": ").map_or(text, |(head, _)| head);
    // Lambda's messages without a type begin with a time and an id, or with this label.
    let is_type = !head.contains(' ') && head != "RequestId";
    (is_type.then_some(head), text)
}

/// A type's own name, without what its runtime puts around it.
///
/// Python, Node, .NET and Go report the bare name. Java reports `app.Handler$Name`, or `app.Handler$1Name` for a local
/// class, Ruby `Function<App::Name>`, and Rust whatever the `Diagnostic` has, which is usually `app::Name`.
fn last_identifier(error_type: &str) -> &str {
    let mut parts = error_type.rsplit(|c: char| !c.is_alphanumeric() && c != '_');
    let last = parts.find(|part| !part.is_empty()).unwrap_or_default();
    last.trim_start_matches(|c: char| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_runtimes_form_of_the_names_is_recognised() {
        let forms = [
            "NAME",
            "com.example.NAME",
            "com.example.Handler$NAME",
            "com.example.Handler$1NAME",
            "Function<NAME>",
            "Function<Orders::NAME>",
            "orders::errors::NAME",
            "&orders::NAME",
        ];
        for form in forms {
            let kind = |name| declared_kind(&form.replace("NAME", name));
            assert_eq!(kind("LeaseholdUnavailable"), Some(FailureKind::NotTried.into()), "{form}");
            assert_eq!(kind("LeaseholdThrottled"), Some(FailureKind::Throttled.into()), "{form}");
            assert_eq!(kind("LeaseholdInvalid"), Some(Classification::INVALID), "{form}");
        }
    }

    #[cfg(feature = "cli")]
    #[test]
    fn a_limit_is_recognised_in_a_rows_text() {
        for (text, is_limit) in [
            ("Sandbox.Timedout: RequestId: 1-2 Error: Task timed out after 3.00 seconds", true),
            ("Runtime.OutOfMemory (message withheld)", true),
            ("java.lang.OutOfMemoryError: Java heap space", true),
            ("MemoryError", true),
            ("2023-06-04T12:04:07Z 1-2 Task timed out after 3.00 seconds", true),
            ("RequestId: 1-2 Error: Runtime exited with error: signal: killed", true),
            (
                "the call timed out after 5000 ms without progress: give the handler's requests",
                true,
            ),
            ("RuntimeError: Task timed out after 3 seconds", false),
            ("KeyError: MemoryError", false),
            ("unknown variant MemoryError", false),
            ("the handler failed (message withheld)", false),
            ("", false),
        ] {
            assert_eq!(text_exceeds_limit(text), is_limit, "{text}");
        }
    }

    #[cfg(feature = "cli")]
    #[test]
    fn only_a_status_below_128_is_the_handlers_own_exit() {
        for (ending, is_own) in [
            ("with error: exit status 1", true),
            ("with error: exit status 127\nRuntime.ExitError", true),
            ("without providing a reason", true),
            ("with error: exit status 128", false),
            ("with error: exit status 137", false),
            ("with error: exit status ", false),
            ("with error: signal: killed", false),
        ] {
            let message = format!("RequestId: 1-2 Error: Runtime exited {ending}");
            assert_eq!(text_is_own_exit(&message), is_own, "{message}");
            assert_eq!(text_is_own_exit(&format!("Runtime.ExitError: {message}")), is_own);
            assert!(!text_is_own_exit(&format!("Runtime.OutOfMemory: {message}")));
            assert!(!text_is_own_exit(&format!("KeyError: {message}")));
        }
        assert!(!text_is_own_exit("Runtime.ExitError (message withheld)"));
    }

    #[test]
    fn similar_names_declare_nothing() {
        for name in [
            "",
            "<>",
            "Unavailable",
            "leaseholdunavailable",
            "NotLeaseholdUnavailable",
            "Not_LeaseholdUnavailable",
            "ÜberLeaseholdThrottled",
            "LeaseholdUnavailableException",
            "app.LeaseholdUnavailable$BadRecord",
            "Leasehold.Unavailable",
        ] {
            assert_eq!(declared_kind(name), None, "{name}");
        }
    }
}
