//! Reloads credentials and retries a call whose signature was rejected.
//!
//! The SDK caches credentials until they expire, but a service may reject them much earlier: they were revoked, the
//! session has ended, or the host's clock is wrong. Rejected credentials are discarded, and the call is retried for a
//! short time. That is safe for writes too, because a call with a rejected signature was not executed. The SDK corrects
//! its signing time from the `Date` of every response, including a rejection.

#[cfg(feature = "cli")]
pub(super) mod rejected;
#[cfg(feature = "cli")]
pub(super) mod reloading;

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use aws_config::identity::IdentityCache;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::identity::{
    IdentityCacheLocation, IdentityCachePartition, IdentityFuture, ResolveCachedIdentity,
    ResolveIdentity, SharedIdentityCache, SharedIdentityResolver,
};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_runtime_api::client::runtime_components::{
    RuntimeComponents, RuntimeComponentsBuilder,
};
use aws_smithy_types::config_bag::ConfigBag;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use tokio::time::{Instant, sleep};

use super::errors::Meaning;
use super::failure::SdkFailure;
use crate::util::backoff::Backoff;
use crate::util::sync::lock;

/// How long a call with a rejected signature is retried. New keys take about a second to become valid everywhere.
const RETRY_TIME: Duration = Duration::from_secs(2);

/// The backoff starts short, because the second attempt has new credentials and the corrected time.
const FIRST_WAIT: Duration = Duration::from_millis(50);
const LONGEST_WAIT: Duration = Duration::from_millis(400);

/// The identity cache of one client. Its calls go through [`Keys::signed`].
#[derive(Clone, Debug)]
pub(crate) struct Keys(Arc<KeyCache>);

#[derive(Debug)]
struct KeyCache {
    /// The SDK's cache, which keeps credentials until they expire.
    cache: SharedIdentityCache,
    current: Mutex<Generation>,
}

/// Identifies the credentials that are in use.
#[derive(Debug, Default)]
struct Generation {
    /// How often credentials have been discarded.
    rejections: u64,
    /// The providers, under cache partitions that were created after the last rejection.
    resolvers: HashMap<IdentityCachePartition, SharedIdentityResolver>,
    /// The credentials that were last given to a call.
    #[cfg(feature = "cli")]
    latest: Option<aws_credential_types::Credentials>,
}

impl Keys {
    /// Wraps a client's cache.
    pub(crate) fn new(cache: Option<SharedIdentityCache>) -> Self {
        let cache = cache.unwrap_or_else(|| IdentityCache::lazy().build());
        Self(Arc::new(KeyCache { cache, current: Mutex::default() }))
    }

    /// Makes a call, and retries it for up to two seconds while its signature, credentials or time are rejected.
    #[expect(clippy::result_large_err, reason = "callers get the SDK's own result")]
    pub(crate) async fn signed<T, E, F>(
        &self,
        call: impl FnMut() -> F,
    ) -> Result<T, SdkError<E, HttpResponse>>
    where
        E: Error + ProvideErrorMetadata + 'static,
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    {
        self.signed_within(RETRY_TIME, call).await
    }

    /// Like [`Keys::signed`], for a caller with a shorter timeout, which would otherwise never see the rejection.
    #[expect(clippy::result_large_err, reason = "callers get the SDK's own result")]
    pub(crate) async fn signed_within<T, E, F>(
        &self,
        retry_time: Duration,
        mut call: impl FnMut() -> F,
    ) -> Result<T, SdkError<E, HttpResponse>>
    where
        E: Error + ProvideErrorMetadata + 'static,
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    {
        let mut backoff = Backoff::new(FIRST_WAIT, LONGEST_WAIT);
        let mut rejected_at = None;
        loop {
            let used = self.current().rejections;
            let error = match call().await {
                Ok(output) => return Ok(output),
                Err(error) => error,
            };
            let failure = SdkFailure::of(&error);
            if failure.meaning != Meaning::Credentials {
                return Err(error);
            }
            #[cfg(feature = "cli")]
            self.note_rejection(used);
            self.discard(used, &failure);
            let since: &mut Instant = rejected_at.get_or_insert_with(Instant::now);
            let wait = backoff.next();
            if since.elapsed() + wait > retry_time {
                return Err(error);
            }
            sleep(wait).await;
        }
    }

    fn current(&self) -> MutexGuard<'_, Generation> {
        lock(&self.0.current)
    }

    /// Adds the credentials that signed a call to the [`rejected`] ones, unless another call has already discarded them.
    #[cfg(feature = "cli")]
    fn note_rejection(&self, used: u64) {
        let current = self.current();
        if current.rejections == used
            && let Some(keys) = &current.latest
        {
            rejected::note_rejection(keys.access_key_id());
        }
    }

    /// Discards the credentials that signed a call, unless another call has already done so.
    fn discard(&self, used: u64, failure: &SdkFailure) {
        let mut current = self.current();
        if current.rejections == used {
            current.rejections += 1;
            current.resolvers.clear();
            drop(current);
            tracing::warn!(event = "credentials_rejected", %failure, "an AWS call failed because of its credentials or signature; reloading credentials and retrying");
        }
    }

    /// `resolver`, under a cache partition that holds no rejected credentials.
    fn current_resolver(&self, resolver: SharedIdentityResolver) -> SharedIdentityResolver {
        let mut current = self.current();
        if current.rejections == 0 {
            return resolver;
        }
        let partition = resolver.cache_partition();
        let uncached = || SharedIdentityResolver::new(Uncached(resolver));
        current.resolvers.entry(partition).or_insert_with(uncached).clone()
    }
}

impl ResolveCachedIdentity for Keys {
    fn resolve_cached_identity<'a>(
        &'a self,
        resolver: SharedIdentityResolver,
        components: &'a RuntimeComponents,
        bag: &'a ConfigBag,
    ) -> IdentityFuture<'a> {
        let resolver = self.current_resolver(resolver);
        let identity = self.0.cache.resolve_cached_identity(resolver, components, bag);
        #[cfg(feature = "cli")]
        let identity = IdentityFuture::new(async {
            let identity = identity.await?;
            self.current().latest = identity.data().cloned();
            Ok(identity)
        });
        identity
    }

    fn validate_base_client_config(
        &self,
        components: &RuntimeComponentsBuilder,
        bag: &ConfigBag,
    ) -> Result<(), BoxError> {
        self.0.cache.validate_base_client_config(components, bag)
    }

    fn validate_final_config(
        &self,
        components: &RuntimeComponents,
        bag: &ConfigBag,
    ) -> Result<(), BoxError> {
        self.0.cache.validate_final_config(components, bag)
    }
}

/// Gives a provider a new, empty cache partition.
#[derive(Debug)]
struct Uncached(SharedIdentityResolver);

impl ResolveIdentity for Uncached {
    fn resolve_identity<'a>(
        &'a self,
        components: &'a RuntimeComponents,
        bag: &'a ConfigBag,
    ) -> IdentityFuture<'a> {
        self.0.resolve_identity(components, bag)
    }

    fn cache_location(&self) -> IdentityCacheLocation {
        self.0.cache_location()
    }
}

#[cfg(test)]
mod tests;
