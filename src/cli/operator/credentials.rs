//! Lets retries wait for a `credential_process`, which may take longer than all attempts of a call together.
//!
//! The wait lies between two attempts, so that no call's timeout grows. All of a command's calls depend on the same
//! credentials, so this is a static.

use std::sync::OnceLock;
use std::time::Duration;

use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider};
use tokio::sync::RwLock;
use tokio::time::timeout;

/// The timeout for each load from a `credential_process`, which may ask for a code or open a browser.
pub(crate) const PROCESS_TIMEOUT: Duration = Duration::from_secs(120);

static LOADING: RwLock<()> = RwLock::const_new(());

static PROCESS: OnceLock<SharedCredentialsProvider> = OnceLock::new();

/// Gives [`renew`] the provider that keeps the keys of the command's `credential_process`.
pub(crate) fn set_process(provider: SharedCredentialsProvider) {
    PROCESS.get_or_init(|| provider);
}

/// Starts the `credential_process` if its keys are due, so that the next call does not. Returns false if that failed.
pub(crate) async fn renew() -> bool {
    let Some(provider) = PROCESS.get() else { return true };
    matches!(timeout(PROCESS_TIMEOUT, provider.provide_credentials()).await, Ok(Ok(_)))
}

/// Makes [`until_loaded`] wait until `load` has ended or is dropped.
pub(crate) async fn hold_retries<T>(load: impl Future<Output = T>) -> T {
    let _loading = LOADING.write().await;
    load.await
}

/// Returns at once, unless a `credential_process` is running.
pub(crate) async fn until_loaded() {
    drop(LOADING.read().await);
}
