//! Converts errors to and from [`HandlerError`], and keeps its kind however it was wrapped.
//!
//! A [`HandlerError`] that a handler propagates with `?` may return inside a `Box<dyn Error>`, one of the program's own
//! errors, or another crate's. Boxed errors and their sources are searched by downcasting. Any other wrapper is
//! formatted, and a [`HandlerError`] inside it records its declaration in a thread-local when it is formatted too.

use std::any::{Any, type_name};
use std::cell::RefCell;
use std::error::Error;
use std::fmt::{self, Display, Write};
use std::mem::DropGuard;
use std::sync::Arc;

use super::causes::{Causes, first_line};
use super::{FailureKind, HandlerError, WITHHELD};

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// What an error declares about its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Classification {
    pub(super) kind: FailureKind,
    /// Not a kind of its own, because it is an ordinary failure wherever a record cannot be given up at once.
    pub(super) is_invalid: bool,
}

impl Classification {
    pub(super) const ORDINARY: Self = Self { kind: FailureKind::Failed, is_invalid: false };
    pub(super) const INVALID: Self = Self { kind: FailureKind::Failed, is_invalid: true };
}

impl From<FailureKind> for Classification {
    fn from(kind: FailureKind) -> Self {
        Self { kind, is_invalid: false }
    }
}

/// What a [`HandlerError`] passes on through the error that wraps it.
pub(super) struct Declaration {
    pub(super) class: Classification,
    /// It names the type that failed, where the wrapper's type would always be the same, such as `anyhow::Error`.
    pub(super) summary: Option<Box<str>>,
}

impl Declaration {
    pub(super) const NONE: Self = Self { class: Classification::ORDINARY, summary: None };
}

/// Converts any error. The text is that of the outermost error.
fn handler_error<E: Display + fmt::Debug + 'static>(error: &E) -> HandlerError {
    let any: &dyn Any = error;
    if let Some(content) = any.downcast_ref::<ErrorContent>() {
        return HandlerError(content.clone());
    }

    let text = error.to_string();
    let causes = match boxed(any) {
        Some(inner) => Causes::of_sources(&text, inner),
        None => Causes::of_alternate_form(&text, error),
    };
    HandlerError::declared(text, declaration_in(error), type_name::<E>()).with_causes(causes)
}

/// The declaration of the first [`HandlerError`] inside `error`, or that of an ordinary failure.
pub(super) fn declaration_in<E: Display + fmt::Debug + 'static>(error: &E) -> Declaration {
    let found = boxed(error).and_then(find_in_sources);
    found.or_else(|| find_by_formatting(error)).unwrap_or(Declaration::NONE)
}

/// The error inside one of the usual boxes.
fn boxed(any: &dyn Any) -> Option<&(dyn Error + 'static)> {
    if let Some(error) = any.downcast_ref::<Box<dyn Error + Send + Sync>>() {
        return Some(&**error);
    }
    if let Some(error) = any.downcast_ref::<Box<dyn Error + Send>>() {
        return Some(&**error);
    }
    if let Some(error) = any.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        return Some(&**error);
    }
    any.downcast_ref::<Box<dyn Error>>().map(|error| &**error)
}

/// The declaration of the first [`HandlerError`] in a chain of sources.
fn find_in_sources(error: &(dyn Error + 'static)) -> Option<Declaration> {
    std::iter::successors(Some(error), |&error| error.source())
        .find_map(|error| error.downcast_ref::<ErrorContent>())
        .map(ErrorContent::declaration)
}

thread_local! {
    static PROBE: RefCell<Probe> = const { RefCell::new(Probe::Off) };
}

/// The state of [`find_by_formatting`] on this thread.
enum Probe {
    Off,
    Searching,
    Found(Declaration),
}

/// The declaration of the first [`HandlerError`] that is formatted as a part of `error`.
pub(super) fn find_by_formatting<E: Display + fmt::Debug>(error: &E) -> Option<Declaration> {
    struct DiscardText;

    impl Write for DiscardText {
        fn write_str(&mut self, _: &str) -> fmt::Result {
            Ok(())
        }
    }

    // The probe must be reset even if formatting panics.
    let _reset = DropGuard::new((), |()| PROBE.set(Probe::Off));
    PROBE.set(Probe::Searching);
    // With `{:#}`, wrappers such as `anyhow` include their sources.
    let _ = write!(DiscardText, "{error:#}");
    if is_searching() {
        // `Debug` usually includes a source that `Display` omits.
        let _ = write!(DiscardText, "{error:?}");
    }
    match PROBE.replace(Probe::Off) {
        Probe::Found(declaration) => Some(declaration),
        Probe::Off | Probe::Searching => None,
    }
}

/// An error may be formatted while its thread ends, when the probe is gone.
fn is_searching() -> bool {
    PROBE.try_with(|probe| matches!(*probe.borrow(), Probe::Searching)).unwrap_or(false)
}

/// The content of a [`HandlerError`], as a standard error.
#[derive(Clone)]
pub(super) struct ErrorContent {
    pub(super) text: String,
    pub(super) causes: Option<Box<Causes>>,
    pub(super) kind: FailureKind,
    pub(super) is_invalid: bool,
    /// The message without anything that could quote a payload: see [`HandlerError::type_only`].
    pub(super) summary: Option<Box<str>>,
    /// The length of the beginning that names the function and its request, in `text` and in `summary`.
    pub(super) origin_len: usize,
    pub(super) fault: Option<super::WritesFault>,
    /// Set if the request to Lambda failed, and not the function.
    #[cfg(feature = "cli")]
    pub(super) failed_request: Option<Box<crate::aws::SdkFailure>>,
    #[cfg(feature = "cli")]
    pub(super) stage: Option<super::CallStage>,
}

/// Ignores the summary and the causes, so that an error converted by `?` equals one created from its text.
impl PartialEq for ErrorContent {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text && self.classification() == other.classification()
    }
}

impl Eq for ErrorContent {}

impl ErrorContent {
    pub(super) fn classification(&self) -> Classification {
        Classification { kind: self.kind, is_invalid: self.is_invalid }
    }

    fn declaration(&self) -> Declaration {
        Declaration { class: self.classification(), summary: self.summary.clone() }
    }

    /// Records the declaration, unless an earlier error has.
    fn report_to_probe(&self) {
        if is_searching() {
            PROBE.set(Probe::Found(self.declaration()));
        }
    }
}

impl fmt::Debug for ErrorContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report_to_probe();
        let mut fields = f.debug_struct("HandlerError");
        fields.field("text", &self.text).field("kind", &self.kind);
        if self.is_invalid {
            fields.field("is_invalid", &true);
        }
        if let Some(causes) = &self.causes {
            fields.field("causes", &causes.to_string());
        }
        fields.finish()
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Display for ErrorContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report_to_probe();
        f.write_str(&self.text)
    }
}

impl Error for ErrorContent {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.causes.as_deref()?)
    }
}

impl HandlerError {
    /// Converts an error that can be boxed. Unlike `From`, this sees the sources of every type.
    pub(super) fn from_standard<E: Into<BoxError>>(error: E) -> Self {
        let error: BoxError = error.into();
        match error.downcast::<ErrorContent>() {
            Ok(content) => Self(*content),
            Err(other) => Self::of_first_lines::<E>(&other, declaration_in(&other)),
        }
    }

    /// Converts the boxed form of an `E`. Its message is cut like a cause's, because it is usually a library's and not
    /// the handler's own.
    pub(super) fn of_first_lines<E>(error: &BoxError, declaration: Declaration) -> Self {
        let text = first_line(error);
        let causes = Causes::of_sources(&text, &**error);
        Self::declared(text, declaration, type_name::<E>()).with_causes(causes)
    }

    /// `own_type` is what [`Self::type_only`] keeps, unless the declaration knows the type that failed.
    pub(super) fn declared(text: String, declaration: Declaration, own_type: &str) -> Self {
        let Declaration { class, summary } = declaration;
        let summary = summary.map_or_else(|| format!("{own_type} {WITHHELD}"), String::from);
        Self::classified(text, class).with_summary(summary)
    }

    fn with_causes(self, causes: Option<Causes>) -> Self {
        Self(ErrorContent { causes: causes.map(Box::new), ..self.0 })
    }

    /// Converts this into a standard error, for error types that can only wrap one.
    pub fn into_error(self) -> impl Error + Send + Sync + 'static {
        self.0
    }

    pub(crate) fn as_error(&self) -> &(dyn Error + 'static) {
        &self.0
    }
}

impl<E: Display + fmt::Debug + 'static> From<E> for HandlerError {
    fn from(error: E) -> Self {
        handler_error(&error)
    }
}

impl From<HandlerError> for Box<dyn Error + Send + Sync> {
    fn from(error: HandlerError) -> Self {
        Box::new(error.0)
    }
}

impl From<HandlerError> for Box<dyn Error> {
    fn from(error: HandlerError) -> Self {
        Box::new(error.0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{batch, plain};
    use super::super::{Batch, Handled, Handler, each};
    use super::*;
    use crate::destination::GivenUp;
    use crate::util::truncate::ONE_ERROR;

    /// An error whose message omits its source.
    #[derive(Debug, thiserror::Error)]
    #[error("the table cannot be written to")]
    struct Hidden(#[source] Box<dyn Error + Send + Sync>);

    #[derive(Debug, thiserror::Error)]
    #[error(transparent)]
    struct Transparent(#[from] Box<dyn Error + Send + Sync>);

    #[derive(Debug, thiserror::Error)]
    #[error("writing: {0}")]
    struct Wrapped(Box<dyn Error + Send + Sync>);

    /// An error whose source appears in neither `Display` nor `Debug`.
    #[derive(thiserror::Error)]
    #[error("the table cannot be written to")]
    struct Silent(#[source] Box<dyn Error + Send + Sync>);

    impl fmt::Debug for Silent {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("Silent")
        }
    }

    /// Like `anyhow::Error` and `eyre::Report`: it does not implement `Error`, and displays its source only with
    /// `{:#}`.
    #[derive(Debug)]
    struct Report(Box<dyn Error + Send + Sync>);

    impl<E: Error + Send + Sync + 'static> From<E> for Report {
        fn from(error: E) -> Self {
            Self(boxed(error))
        }
    }

    impl Display for Report {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("while writing")?;
            if f.alternate() { write!(f, ": {}", self.0) } else { Ok(()) }
        }
    }

    fn throttled() -> impl Error + Send + Sync + 'static {
        HandlerError::throttled("slow down").into_error()
    }

    /// Converts as `?` does.
    fn failed(error: impl Display + fmt::Debug + 'static) -> HandlerError {
        error.into()
    }

    fn boxed(error: impl Error + Send + Sync + 'static) -> Box<dyn Error + Send + Sync> {
        error.into()
    }

    #[test]
    fn the_kind_survives_every_wrapper() {
        let hidden = || Hidden(boxed(Hidden(boxed(throttled()))));
        let local: Box<dyn Error> = throttled().into();
        let sent: Box<dyn Error + Send> = Box::new(hidden());
        let shared: Arc<dyn Error + Send + Sync> = Arc::new(hidden());
        for (error, text) in [
            (failed(throttled()), "slow down"),
            (failed(boxed(throttled())), "slow down"),
            (failed(local), "slow down"),
            (failed(hidden()), "the table cannot be written to"),
            (failed(boxed(hidden())), "the table cannot be written to"),
            (failed(boxed(Silent(boxed(throttled())))), "the table cannot be written to"),
            (failed(sent), "the table cannot be written to"),
            (failed(shared), "the table cannot be written to"),
            (failed(Transparent(boxed(throttled()))), "slow down"),
            (failed(boxed(Transparent(boxed(throttled())))), "slow down"),
            (failed(Wrapped(boxed(throttled()))), "writing: slow down"),
            (failed(boxed(Wrapped(boxed(throttled())))), "writing: slow down"),
            (failed(std::io::Error::other(throttled())), "slow down"),
            (failed(boxed(std::io::Error::other(throttled()))), "slow down"),
            (failed(Report::from(throttled())), "while writing"),
            (failed(Report::from(std::io::Error::other(throttled()))), "while writing"),
        ] {
            assert_eq!((error.kind(), error.text()), (FailureKind::Throttled, text));
        }
        let large = failed(boxed(HandlerError::too_large("2 MiB").into_error()));
        assert_eq!(large.kind(), FailureKind::Hopeless(GivenUp::RecordTooLarge));
    }

    #[test]
    fn errors_without_a_kind_are_attempts() {
        for error in [
            failed("no such table"),
            failed("no such table".to_owned()),
            failed(boxed(std::io::Error::other("no such table"))),
            failed(boxed(HandlerError::new("no such table").into_error())),
            // The kind of an earlier conversion must not leak into this one.
            failed({
                let _ = failed(boxed(throttled()));
                throttled().to_string().replace("slow down", "no such table")
            }),
        ] {
            assert_eq!(error, HandlerError::new("no such table"));
        }
    }

    /// The message is stored and logged several times, and may quote a whole reply.
    #[test]
    fn long_messages_are_truncated() {
        let long = || "x".repeat(10_000_000);
        for error in [failed(long()), failed(boxed(std::io::Error::other(long())))] {
            assert!(error.text().len() <= ONE_ERROR, "{}", error.text().len());
        }
    }

    #[test]
    fn a_panic_while_formatting_resets_the_probe() {
        #[derive(Debug)]
        struct Panics;

        impl Display for Panics {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                panic!("it cannot be shown")
            }
        }

        let shown = std::panic::catch_unwind(|| find_by_formatting(&Panics));
        assert!(shown.is_err());
        assert!(PROBE.with_borrow(|probe| matches!(probe, Probe::Off)));
    }

    #[tokio::test]
    async fn the_kind_survives_question_marks_in_handlers() {
        async fn write() -> Result<(), Box<dyn Error + Send + Sync>> {
            Err(HandlerError::throttled("slow down"))?;
            Ok(())
        }

        let whole = |_: Batch| async {
            write().await.map_err(Hidden)?;
            Ok(Handled::All)
        };
        let single = each(|_| async { Ok(write().await?) });
        for error in [whole.handle(batch([plain(1)])).await, single.handle(batch([plain(1)])).await]
        {
            assert_eq!(error.unwrap_err().kind(), FailureKind::Throttled);
        }
    }

    #[test]
    fn type_only_keeps_the_kind_and_the_type_but_no_message() {
        for (error, kept) in [
            (HandlerError::new("secret"), "the handler failed"),
            (HandlerError::throttled("secret"), "throttled or unavailable"),
            (HandlerError::too_large("secret"), "can never be handled"),
            (failed(std::io::Error::other("secret")), type_name::<std::io::Error>()),
            (failed(Wrapped(HandlerError::throttled("secret").into())), "Wrapped"),
        ] {
            let redacted = error.clone().type_only();
            assert_eq!(redacted.kind(), error.kind());
            assert!(redacted.text().contains(kept), "{redacted:?}");
            assert!(!format!("{redacted:?}").contains("secret"), "{redacted:?}");
            assert_eq!(redacted.clone().type_only(), redacted);
        }
    }
}
