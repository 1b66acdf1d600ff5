//! Starts a profile's `credential_process` as seldom as possible, because each start may ask the operator for a code.

use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use aws_credential_types::Credentials;
use aws_credential_types::provider::{
    ProvideCredentials, Result as Provided, SharedCredentialsProvider, future,
};
use tokio::sync::Mutex;

use crate::aws::take_rejection;
use crate::cli::operator::credentials::{PROCESS_TIMEOUT, hold_retries, set_process};
use crate::cli::output::text::progress;
use crate::environment::credentials::{LOAD_TIMEOUT, expiry};
use crate::time::{Clock, SystemClock, with_reminders};

/// Keys are renewed this long before they expire, as in the SDK's cache.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);

/// Keeps the program's keys until they expire or AWS rejects them.
///
/// The SDK's cache is not enough: the stream role bypasses it, and after a rejection each client has its own part of it.
#[derive(Debug)]
pub(super) struct CredentialProcess {
    profile: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    keys: Option<Credentials>,
    /// Whether the last load was dropped at its timeout.
    has_timed_out: bool,
}

impl CredentialProcess {
    pub(super) fn of_profile(profile: &str) -> Arc<Self> {
        Arc::new(Self { profile: profile.to_owned(), state: Mutex::default() })
    }

    /// A provider that asks `chain`, which starts the program, only if the kept keys cannot be used.
    pub(super) fn wrap(
        self: &Arc<Self>,
        chain: SharedCredentialsProvider,
    ) -> SharedCredentialsProvider {
        let provider = SharedCredentialsProvider::new(KeptKeys { process: self.clone(), chain });
        set_process(provider.clone());
        provider
    }

    async fn credentials(&self, chain: &SharedCredentialsProvider) -> Provided {
        let mut state = self.state.lock().await;
        state.keys.take_if(|keys| take_rejection(keys) || expires_soon(keys));
        if let Some(keys) = &state.keys {
            return Ok(keys.clone());
        }

        let note = format!(
            "note: waiting up to {} s for the credential_process of the profile {}; Ctrl-C ends this command",
            PROCESS_TIMEOUT.as_secs(),
            self.profile
        );
        let load =
            with_reminders(chain.provide_credentials(), once(LOAD_TIMEOUT), |_| progress(&note));
        // If nobody answered last time, retries do not wait again. Otherwise each of them would take two minutes.
        let has_timed_out = std::mem::replace(&mut state.has_timed_out, true);
        let loaded = if has_timed_out {
            // The error that follows is a call's own timeout, which does not name the cause.
            progress("note: the credential_process has timed out, and is started again");
            load.await
        } else {
            hold_retries(load).await
        };
        state.has_timed_out = false;

        let keys = loaded?;
        // A program may give new keys the old id, whose rejection then says nothing about them.
        take_rejection(&keys);
        Ok(state.keys.insert(keys).clone())
    }
}

fn expires_soon(keys: &Credentials) -> bool {
    expiry(keys).is_some_and(|end| end <= SystemClock.wall() + EXPIRY_MARGIN)
}

#[derive(Debug)]
struct KeptKeys {
    process: Arc<CredentialProcess>,
    chain: SharedCredentialsProvider,
}

impl ProvideCredentials for KeptKeys {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.process.credentials(&self.chain))
    }
}
