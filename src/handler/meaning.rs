//! What a handler's error means, however it comes wrapped.
//!
//! A [`HandlerError`] that a handler passes on with `?` comes back in a `Box<dyn Error>`, below errors
//! of the program's own, or in the error of a crate that this one does not know. So it is looked for where
//! errors are known to be wrapped: behind boxes, and among the sources of what is in them. Of everything
//! else it is known that it can be shown, to a user and to a programmer: whoever wraps an error shows it in one
//! way or the other, and a [`HandlerError`] that is being shown says so.

use std::any::{Any, type_name};
use std::cell::Cell;
use std::error::Error;
use std::fmt::{self, Display, Write};
use std::sync::Arc;

use super::{FailureKind, HandlerError, WITHHELD};

/// Makes a handler's error of any: its text is that of the whole, as far as that is kept.
fn handler_error<E: Display + fmt::Debug + 'static>(error: &E) -> HandlerError {
    let any: &dyn Any = error;
    let in_sources = boxed(any).and_then(in_sources);
    let kind = in_sources.or_else(|| shown_in(error)).unwrap_or(FailureKind::Failed);
    HandlerError::of(error.to_string(), kind)
        .with_summary(format!("{} {WITHHELD}", type_name::<E>()))
}

/// The error in a box of one of the usual kinds.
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

/// What the first error of ours says, from this one down.
fn in_sources(error: &(dyn Error + 'static)) -> Option<FailureKind> {
    std::iter::successors(Some(error), |&error| error.source())
        .find_map(|error| error.downcast_ref::<Passed>())
        .map(|passed| passed.kind)
}

thread_local! {
    static SHOWN: Cell<Shown> = const { Cell::new(Shown::NotAsked) };
}

/// Which error of ours was shown on this thread.
#[derive(Clone, Copy)]
enum Shown {
    NotAsked,
    None,
    First(FailureKind),
}

/// What the first error of ours says that is shown while `error` is.
pub(super) fn shown_in<E: Display + fmt::Debug>(error: &E) -> Option<FailureKind> {
    /// Text that nobody reads.
    struct Nowhere;

    impl Write for Nowhere {
        fn write_str(&mut self, _: &str) -> fmt::Result {
            Ok(())
        }
    }

    /// Ends the asking, even where showing panics.
    struct Asked;

    impl Drop for Asked {
        fn drop(&mut self) {
            SHOWN.set(Shown::NotAsked);
        }
    }

    let _asked = Asked;
    SHOWN.set(Shown::None);
    // The long form: errors that show only the outermost of what they wrap show all of it then.
    let _ = write!(Nowhere, "{error:#}");
    if let Shown::None = SHOWN.get() {
        // An error whose text leaves out its source has it among its fields.
        let _ = write!(Nowhere, "{error:?}");
    }
    match SHOWN.get() {
        Shown::First(kind) => Some(kind),
        Shown::NotAsked | Shown::None => None,
    }
}

/// What is in a [`HandlerError`], as an error among others.
#[derive(Clone, Eq)]
pub(super) struct Passed {
    pub(super) text: String,
    pub(super) kind: FailureKind,
    /// The message without anything that could quote a payload: see [`HandlerError::type_only`].
    pub(super) summary: Option<Box<str>>,
}

/// Ignores the summary, so that an error converted by `?` equals one created from its text.
impl PartialEq for Passed {
    fn eq(&self, other: &Self) -> bool {
        (&self.text, self.kind) == (&other.text, other.kind)
    }
}

impl Passed {
    /// It is being shown: the first one that is decides.
    fn show(&self) {
        if let Shown::None = SHOWN.get() {
            SHOWN.set(Shown::First(self.kind));
        }
    }
}

impl fmt::Debug for Passed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.show();
        let Self { text, kind, .. } = self;
        f.debug_struct("HandlerError").field("text", text).field("kind", kind).finish()
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Display for Passed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.show();
        f.write_str(&self.text)
    }
}

impl Error for Passed {}

impl HandlerError {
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
    use crate::words::ONE_ERROR;

    /// An error of a program, whose text does not tell its source's.
    #[derive(Debug, thiserror::Error)]
    #[error("the table cannot be written to")]
    struct Hidden(#[source] Box<dyn Error + Send + Sync>);

    #[derive(Debug, thiserror::Error)]
    #[error(transparent)]
    struct Transparent(#[from] Box<dyn Error + Send + Sync>);

    #[derive(Debug, thiserror::Error)]
    #[error("writing: {0}")]
    struct Wrapped(Box<dyn Error + Send + Sync>);

    /// One that shows nothing of its source at all: only who asks for that learns of it.
    #[derive(thiserror::Error)]
    #[error("the table cannot be written to")]
    struct Silent(#[source] Box<dyn Error + Send + Sync>);

    impl fmt::Debug for Silent {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("Silent")
        }
    }

    /// As `anyhow::Error` and `eyre::Report`: no error itself, and shows what it wraps in its long form
    /// only.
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

    /// What `?` makes of an error.
    fn failed(error: impl Display + fmt::Debug + 'static) -> HandlerError {
        error.into()
    }

    fn boxed(error: impl Error + Send + Sync + 'static) -> Box<dyn Error + Send + Sync> {
        error.into()
    }

    #[test]
    fn what_an_error_says_survives_each_way_of_wrapping_it() {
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
    fn errors_that_say_nothing_count_as_tries() {
        for error in [
            failed("no such table"),
            failed("no such table".to_owned()),
            failed(boxed(std::io::Error::other("no such table"))),
            failed(boxed(HandlerError::new("no such table").into_error())),
            // Not what was said of another error, before.
            failed({
                let _ = failed(boxed(throttled()));
                throttled().to_string().replace("slow down", "no such table")
            }),
        ] {
            assert_eq!(error, HandlerError::new("no such table"));
        }
    }

    /// It is kept, logged and written down several times over: an error may show a whole reply.
    #[test]
    fn no_text_is_kept_at_length() {
        let long = || "x".repeat(10_000_000);
        for error in [failed(long()), failed(boxed(std::io::Error::other(long())))] {
            assert!(error.text().len() <= ONE_ERROR, "{}", error.text().len());
        }
    }

    #[test]
    fn showing_an_error_that_panics_leaves_nothing_behind() {
        #[derive(Debug)]
        struct Panics;

        impl Display for Panics {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                panic!("it cannot be shown")
            }
        }

        let shown = std::panic::catch_unwind(|| shown_in(&Panics));
        assert!(shown.is_err());
        assert!(matches!(SHOWN.get(), Shown::NotAsked));
    }

    #[tokio::test]
    async fn handlers_pass_errors_on_as_programs_do() {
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
            (failed(std::io::Error::other("secret")), "std::io::error::Error"),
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
