//! The keys that calls are signed with, and what is done when a signature is refused.
//!
//! The SDK keeps keys until their stated end. A service may refuse them long before that: they were
//! revoked, the session is over, or the host's clock is off, so that they look older or younger than they
//! are. Keys that were refused are not used again: the provider is asked anew, and the call is made anew
//! for a while. A call whose signature is refused was not carried out, so this is as safe for a write as
//! for a read. The SDK itself corrects the time that it signs with by the `Date` of every reply, a refusal
//! included: the next try of the same client has it.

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
use crate::backoff::Backoff;
use crate::sync::lock;

/// How long a call that is refused for its signature is made again. What is still refused then is
/// refused for good: keys that were just made take a second or so to be known everywhere.
const PATIENCE: Duration = Duration::from_secs(2);

/// The waits between such calls. The first is short: the next try has new keys and the right time.
const FIRST_WAIT: Duration = Duration::from_millis(50);
const LONGEST_WAIT: Duration = Duration::from_millis(400);

/// The keys of one client. It is the client's identity cache, and makes its calls.
#[derive(Clone, Debug)]
pub(crate) struct Keys(Arc<KeyCache>);

#[derive(Debug)]
struct KeyCache {
    /// What keeps the keys until their stated end.
    cache: SharedIdentityCache,
    current: Mutex<Current>,
}

/// Which keys are in use.
#[derive(Debug, Default)]
struct Current {
    /// How often keys were refused.
    refusals: u64,
    /// The providers, in places of the cache that were empty when keys were last refused.
    anew: HashMap<IdentityCachePartition, SharedIdentityResolver>,
}

impl Keys {
    /// The keys of a client that has this cache.
    pub(crate) fn kept_in(cache: Option<SharedIdentityCache>) -> Self {
        let cache = cache.unwrap_or_else(|| IdentityCache::lazy().build());
        Self(Arc::new(KeyCache { cache, current: Mutex::default() }))
    }

    /// Makes a call; and makes it anew, signed anew, while it is refused for its signature, its keys or
    /// its time, for up to two seconds.
    pub(crate) async fn signed<T, E, F>(
        &self,
        call: impl FnMut() -> F,
    ) -> Result<T, SdkError<E, HttpResponse>>
    where
        E: Error + ProvideErrorMetadata + 'static,
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    {
        self.signed_within(PATIENCE, call).await
    }

    /// The same for so long only: for a call that its caller gives up soon, who would not be told then what
    /// it was refused for.
    pub(crate) async fn signed_within<T, E, F>(
        &self,
        patience: Duration,
        mut call: impl FnMut() -> F,
    ) -> Result<T, SdkError<E, HttpResponse>>
    where
        E: Error + ProvideErrorMetadata + 'static,
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
    {
        let mut backoff = Backoff::new(FIRST_WAIT, LONGEST_WAIT);
        let mut refused_at = None;
        loop {
            let used = self.current().refusals;
            let error = match call().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let failure = SdkFailure::of(&error);
            if failure.meaning != Meaning::Credentials {
                return Err(error);
            }
            self.refuse(used, &failure);
            let since: &mut Instant = refused_at.get_or_insert_with(Instant::now);
            let wait = backoff.next();
            if since.elapsed() + wait > patience {
                return Err(error);
            }
            sleep(wait).await;
        }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        lock(&self.0.current)
    }

    /// Gives up the keys that a call was signed with, unless another call has done that already.
    fn refuse(&self, used: u64, failure: &SdkFailure) {
        let mut current = self.current();
        if current.refusals == used {
            current.refusals += 1;
            current.anew.clear();
            drop(current);
            tracing::warn!(event = "credentials_rejected", %failure, "an AWS call failed because of its credentials or signature; reloading credentials and retrying");
        }
    }

    /// The provider behind `resolver`, in a place of the cache that has none of the refused keys.
    fn place(&self, resolver: SharedIdentityResolver) -> SharedIdentityResolver {
        let mut current = self.current();
        if current.refusals == 0 {
            return resolver;
        }
        let of = resolver.cache_partition();
        let anew = || SharedIdentityResolver::new(Anew(resolver));
        current.anew.entry(of).or_insert_with(anew).clone()
    }
}

impl ResolveCachedIdentity for Keys {
    fn resolve_cached_identity<'a>(
        &'a self,
        resolver: SharedIdentityResolver,
        components: &'a RuntimeComponents,
        bag: &'a ConfigBag,
    ) -> IdentityFuture<'a> {
        self.0.cache.resolve_cached_identity(self.place(resolver), components, bag)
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

/// A provider under a name of its own: the cache has nothing under it yet.
#[derive(Debug)]
struct Anew(SharedIdentityResolver);

impl ResolveIdentity for Anew {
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
