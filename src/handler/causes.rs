//! The causes of a handler's error, as they are logged and stored.
//!
//! Only the first line of each cause's `Display` is kept. Later lines and `Debug` tend to quote payloads: PostgreSQL
//! adds `DETAIL: Failing row contains …`, and an SDK error's `Debug` has the whole response.

use std::error::Error;
use std::fmt::Display;
use std::iter::successors;

use crate::util::secrets::without_tokens;
use crate::util::truncate::{ONE_ERROR, cut};

const SEPARATOR: &str = ": ";

/// All causes of an error, in one line. It is that error's source, so a wrapper shows the causes too.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{line}")]
pub(super) struct Causes {
    line: String,
    /// The error's own text, followed by `line`.
    pub(super) message: String,
}

impl Causes {
    /// The sources of `error`, whose own text is `text`.
    pub(super) fn of_sources(text: &str, error: &dyn Error) -> Option<Self> {
        let mut lines: Vec<String> = Vec::new();
        for source in successors(error.source(), |&source| source.source()) {
            let line = first_line(source);
            // Many errors display their source as well as returning it.
            let previous = lines.last().map_or(text, String::as_str);
            if !previous.contains(&line) {
                lines.push(line);
            }
        }
        Self::new(text, lines.join(SEPARATOR))
    }

    /// The causes that `error` displays after `text` with `{:#}`, as anyhow's and eyre's errors do.
    ///
    /// That form does not show where a cause of several lines ends, so the causes after such a one are dropped too.
    pub(super) fn of_alternate_form(text: &str, error: &dyn Display) -> Option<Self> {
        let whole = format!("{error:#}");
        let causes = whole.strip_prefix(text)?.strip_prefix(SEPARATOR)?;
        Self::new(text, first_line(&causes))
    }

    fn new(text: &str, line: String) -> Option<Self> {
        if text.contains(&line) {
            return None;
        }
        let message = cut(format!("{text}{SEPARATOR}{line}"), ONE_ERROR);
        Some(Self { line: cut(line, ONE_ERROR), message })
    }
}

/// A cause's message up to its first line break, without AWS credentials.
pub(super) fn first_line(cause: &dyn Display) -> String {
    let text = cause.to_string();
    without_tokens(text.split(['\n', '\r']).next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;
    use crate::handler::convert::BoxError;
    use crate::handler::{HandlerError, ResultExt};

    /// An error whose `Debug` quotes a payload.
    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Link {
        text: String,
        _payload: &'static str,
        source: Option<BoxError>,
    }

    fn chain(texts: &[&str]) -> Link {
        let source = (texts.len() > 1).then(|| chain(&texts[1..]).into());
        Link { text: texts[0].to_owned(), _payload: "secret", source }
    }

    /// The error after each conversion that can see its causes.
    fn converted<E: Error + Send + Sync + 'static>(error: impl Fn() -> E) -> [HandlerError; 8] {
        let marked = || Err::<(), _>(error()).or_invalid().unwrap_err();
        [
            anyhow!(error()).into(),
            BoxError::from(error()).into(),
            BoxError::from(HandlerError::from(anyhow!(error()))).into(),
            HandlerError::from_standard(error()),
            HandlerError::from_standard(anyhow!(error())),
            marked().into(),
            anyhow!(marked()).into(),
            HandlerError::from_standard(anyhow!(marked())),
        ]
    }

    #[test]
    fn causes_are_shown_up_to_their_first_line_break() {
        for root in ["violated", "violated\nDETAIL: secret", "violated\r\nsecret: secret"] {
            for error in converted(|| chain(&["insert", "db error", root])) {
                assert_eq!(error.message(), "insert: db error: violated");
                assert_eq!(error.root_error(), error.message());
                assert_eq!(error.text(), "insert");
            }
        }
    }

    #[test]
    fn sources_after_a_cut_one_are_shown() {
        let error =
            HandlerError::from_standard(chain(&["insert", "db error\nsecret", "", "reset"]));
        assert_eq!(error.message(), "insert: db error: reset");
    }

    #[test]
    fn a_displayed_source_is_not_repeated() {
        for error in converted(|| chain(&["insert: db error", "db error"])) {
            assert_eq!(error.message(), "insert: db error");
        }
    }

    #[test]
    fn equality_ignores_causes() {
        let error = HandlerError::from(anyhow!("db error").context("insert"));
        assert_eq!(error, HandlerError::new("insert"));
    }

    #[test]
    fn another_alternate_form_is_no_cause() {
        let error = HandlerError::from(serde_json::json!({ "code": 1 }));
        assert_eq!(error.message(), r#"{"code":1}"#);
    }

    #[test]
    fn type_only_withholds_causes() {
        for error in converted(|| chain(&["insert", "secret"])) {
            let redacted = error.type_only();
            assert!(redacted.message().ends_with("(message withheld)"), "{redacted:?}");
            assert!(redacted.as_error().source().is_none(), "{redacted:?}");
        }
    }

    #[test]
    fn a_long_chain_keeps_its_root() {
        for error in converted(|| chain(&["insert", &"x".repeat(100_000), "reset"])) {
            let message = error.message();
            assert!(message.len() <= ONE_ERROR, "{}", message.len());
            assert!(message.starts_with("insert: x") && message.ends_with(": reset"), "{message}");
        }
    }

    /// The SDK escapes the line breaks of such a message, so cutting it would not be enough.
    #[cfg(feature = "dynamodb-lease")]
    #[test]
    fn an_sdk_error_shows_its_code_but_no_token() {
        use aws_sdk_dynamodb::error::{ErrorMetadata, SdkError};
        use aws_sdk_dynamodb::operation::put_item::PutItemError;

        let rejected = || {
            let metadata = ErrorMetadata::builder()
                .code("InvalidSignatureException")
                .message("the canonical request was\nx-amz-security-token:secret\n");
            SdkError::service_error(PutItemError::generic(metadata.build()), "secret response")
        };
        for error in converted(rejected) {
            let message = error.message();
            assert!(message.starts_with("service error: "), "{message}");
            assert!(message.contains("InvalidSignatureException"), "{message}");
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
