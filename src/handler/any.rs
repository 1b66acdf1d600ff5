//! Type-erased handlers, as a broker stores them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{Batch, Handled, Handler, HandlerError};
use crate::source::StreamName;

/// The object-safe form of [`Handler`], implemented for every handler.
pub(crate) trait ErasedHandler: Send + Sync + 'static {
    fn handle(&self, batch: Batch) -> BoxFuture<'_, Result<Handled, HandlerError>>;

    fn function_arn(&self, stream_arn: &str) -> Option<String>;

    fn memory(&self, bytes: usize) -> usize;

    fn time(&self) -> Option<Duration>;

    fn lacks_timeout(&self) -> bool;

    fn together(&self, batch: &Batch, done: usize) -> usize;

    fn stops_between_records(&self) -> bool;

    fn deaggregate(&self) -> bool;

    fn supports_transactions(&self) -> bool;

    fn supports_windows(&self) -> bool;

    fn supports_stream(&self, stream: &StreamName) -> bool;
}

impl<H: Handler> ErasedHandler for H {
    fn handle(&self, batch: Batch) -> BoxFuture<'_, Result<Handled, HandlerError>> {
        // The call happens on the first poll, where the caller catches panics.
        Box::pin(async move { Handler::handle(self, batch).await })
    }

    fn function_arn(&self, stream_arn: &str) -> Option<String> {
        Handler::function_arn(self, stream_arn)
    }

    fn memory(&self, bytes: usize) -> usize {
        Handler::memory(self, bytes)
    }

    fn time(&self) -> Option<Duration> {
        Handler::time(self)
    }

    fn lacks_timeout(&self) -> bool {
        Handler::lacks_timeout(self)
    }

    fn together(&self, batch: &Batch, done: usize) -> usize {
        Handler::together(self, batch, done)
    }

    fn stops_between_records(&self) -> bool {
        Handler::stops_between_records(self)
    }

    fn deaggregate(&self) -> bool {
        Handler::deaggregate(self)
    }

    fn supports_transactions(&self) -> bool {
        Handler::supports_transactions(self)
    }

    fn supports_windows(&self) -> bool {
        Handler::supports_windows(self)
    }

    fn supports_stream(&self, stream: &StreamName) -> bool {
        Handler::supports_stream(self, stream)
    }
}

/// A type-erased handler, for programs that choose one at run time. Clones share the same handler.
///
/// ```
/// use leasehold::handler::{AnyHandler, Count};
/// use leasehold::each;
///
/// fn handler(quiet: bool) -> AnyHandler {
///     match quiet {
///         true => AnyHandler::new(Count),
///         false => AnyHandler::new(each(|record| async move { println!("{}", record.sequence) })),
///     }
/// }
/// ```
#[derive(Clone)]
pub struct AnyHandler(Arc<dyn ErasedHandler>);

impl AnyHandler {
    /// Erases the type of `handler`.
    pub fn new(handler: impl Handler) -> Self {
        Self(Arc::new(handler))
    }

    #[cfg(feature = "lambda")]
    pub(crate) fn of_erased(handler: Arc<dyn ErasedHandler>) -> Self {
        Self(handler)
    }
}

impl std::fmt::Debug for AnyHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AnyHandler")
    }
}

#[deny(clippy::missing_trait_methods)]
impl Handler for AnyHandler {
    fn handle(&self, batch: Batch) -> impl Future<Output = Result<Handled, HandlerError>> + Send {
        ErasedHandler::handle(&*self.0, batch)
    }

    fn function_arn(&self, stream_arn: &str) -> Option<String> {
        ErasedHandler::function_arn(&*self.0, stream_arn)
    }

    fn memory(&self, bytes: usize) -> usize {
        ErasedHandler::memory(&*self.0, bytes)
    }

    fn time(&self) -> Option<Duration> {
        ErasedHandler::time(&*self.0)
    }

    fn lacks_timeout(&self) -> bool {
        ErasedHandler::lacks_timeout(&*self.0)
    }

    fn together(&self, batch: &Batch, done: usize) -> usize {
        ErasedHandler::together(&*self.0, batch, done)
    }

    fn stops_between_records(&self) -> bool {
        ErasedHandler::stops_between_records(&*self.0)
    }

    fn deaggregate(&self) -> bool {
        ErasedHandler::deaggregate(&*self.0)
    }

    fn supports_transactions(&self) -> bool {
        ErasedHandler::supports_transactions(&*self.0)
    }

    fn supports_windows(&self) -> bool {
        ErasedHandler::supports_windows(&*self.0)
    }

    fn supports_stream(&self, stream: &StreamName) -> bool {
        ErasedHandler::supports_stream(&*self.0, stream)
    }
}
