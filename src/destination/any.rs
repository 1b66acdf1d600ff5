//! Destinations whose types are forgotten: what a subscription keeps.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::{Destination, DestinationError, FailedBatch};

/// [`Destination`] as it can be called without its type. Every destination is one.
pub(crate) trait ErasedDestination: Send + Sync + 'static {
    fn put<'a>(&'a self, batch: &'a FailedBatch) -> BoxFuture<'a, Result<(), DestinationError>>;
}

impl<D: Destination> ErasedDestination for D {
    fn put<'a>(&'a self, batch: &'a FailedBatch) -> BoxFuture<'a, Result<(), DestinationError>> {
        // Called when it is awaited: where a destination may panic is known to whoever does that.
        Box::pin(async move { Destination::put(self, batch).await })
    }
}

/// A type-erased destination, for programs that choose one at run time. Clones share the same destination.
#[derive(Clone)]
pub struct AnyDestination(Arc<dyn ErasedDestination>);

impl AnyDestination {
    /// Erases the type of `destination`.
    pub fn new(destination: impl Destination) -> Self {
        Self(Arc::new(destination))
    }
}

impl std::fmt::Debug for AnyDestination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AnyDestination")
    }
}

impl Destination for AnyDestination {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        ErasedDestination::put(&*self.0, batch).await
    }
}
