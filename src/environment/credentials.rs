//! The SDK's configuration: where the region and the credentials come from.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::imds;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::future;
use aws_credential_types::provider::{
    ProvideCredentials, Result as Provided, SharedCredentialsProvider,
};
use aws_sdk_kinesis::config::{Region, SharedHttpClient};
use aws_smithy_types::DateTime;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::aws::{causes, http_client};
use crate::error::Error;
use crate::time::{SharedClock, SystemClock, Timestamp};
use crate::words::{ONE_NAME, cut};

/// How long the instance's metadata service may take. On a host that has none, nobody answers, and the
/// SDK would go on asking for many seconds.
const METADATA: Duration = Duration::from_millis(1_500);

/// How long a provider may take that is at work: a container's endpoint, a process, STS. It is what the
/// SDK gives a container's endpoint.
const PROVIDER: Duration = Duration::from_secs(5);

/// Keys that are asked for more than this before their end are not trusted any more. The SDK asks for new
/// ones some ten seconds before the end of the old.
const NEAR_THE_END: Duration = Duration::from_secs(60);

/// What says where credentials come from, in the order in which it is looked at.
const SOURCES: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_PROFILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
];

/// The SDK's configuration, checked for what no call can do without.
pub(super) async fn config() -> Result<SdkConfig, Error> {
    let http = http_client(Arc::new(SystemClock));
    let load = aws_config::defaults(BehaviorVersion::latest()).http_client(http.clone());
    // Replaced below. Without any, the SDK would build its whole chain for nothing.
    let load = load.credentials_provider(EnvironmentVariableCredentialsProvider::new()).load();
    // Only the metadata service is asked over the network.
    let aws = timeout(METADATA, load).await.map_err(|_| no_region())?;
    with_credentials(aws, http, None).await
}

/// The same configuration with credentials that were tried: those of this profile alone, if one is named.
pub(crate) async fn with_credentials(
    aws: SdkConfig,
    http: SharedHttpClient,
    profile: Option<String>,
) -> Result<SdkConfig, Error> {
    let region = aws.region().cloned().ok_or_else(no_region)?;
    let chain = chain(&aws, region, http, profile.clone());
    let make = move || -> BoxFuture<'static, SharedCredentialsProvider> { Box::pin(chain()) };
    let provider = Provider::new(Arc::new(SystemClock), make);
    provider.try_out().await.map_err(|error| {
        let message = match profile {
            Some(name) => format!(
                "the profile {name} does not exist, or gives no credentials ({})",
                causes(&error)
            ),
            None => no_credentials(&error),
        };
        Error::Aws { message, source: Some(error.into()) }
    })?;
    let provider = SharedCredentialsProvider::new(provider);
    Ok(aws.into_builder().credentials_provider(provider).build())
}

/// Makes the SDK's own chain of providers, as it makes it itself, but for the metadata service's time.
fn chain(
    aws: &SdkConfig,
    region: Region,
    http: SharedHttpClient,
    profile: Option<String>,
) -> impl Fn() -> BoxFuture<'static, SharedCredentialsProvider> + Send + Sync + use<> {
    let mut config = ProviderConfig::without_region()
        .with_region(Some(region.clone()))
        .with_http_client(http)
        .with_use_fips(aws.use_fips())
        .with_use_dual_stack(aws.use_dual_stack())
        .with_behavior_version(aws.behavior_version());
    if let Some(retries) = aws.retry_config() {
        config = config.with_retry_config(retries.clone());
    }
    if let Some(timeouts) = aws.timeout_config() {
        config = config.with_timeout_config(timeouts.clone());
    }
    move || {
        // In the chain, keys in the environment would win over it, unlike in the AWS CLI.
        if let Some(name) = &profile {
            let profile =
                ProfileFileCredentialsProvider::builder().configure(&config).profile_name(name);
            return Box::pin(std::future::ready(SharedCredentialsProvider::new(profile.build())));
        }
        let (config, region) = (config.clone(), region.clone());
        Box::pin(async move {
            // The chain's first link, and where Lambda puts the keys. The others are a fifth of a cold start.
            let environment = EnvironmentVariableCredentialsProvider::new();
            if environment.provide_credentials().await.is_ok() {
                return SharedCredentialsProvider::new(environment);
            }
            let metadata = imds::Client::builder().configure(&config).operation_timeout(METADATA);
            let chain = DefaultCredentialsChain::builder()
                .configure(config)
                .region(region)
                .imds_client(metadata.build());
            SharedCredentialsProvider::new(chain.build().await)
        })
    }
}

fn no_region() -> Error {
    let profile = match std::env::var("AWS_PROFILE") {
        Ok(name) if !name.is_empty() => {
            format!(" (the profile {} does not exist, or has no region)", cut(name, ONE_NAME))
        }
        _ => String::new(),
    };
    Error::Aws { message: format!("there is no AWS region{profile}: set AWS_REGION"), source: None }
}

fn no_credentials(error: &CredentialsError) -> String {
    let is_nowhere = matches!(error, CredentialsError::CredentialsNotLoaded(_));
    let set = SOURCES.iter().filter_map(|name| {
        let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
        Some(match *name {
            // It is half of the keys, and of no use here.
            "AWS_ACCESS_KEY_ID" => (*name).to_owned(),
            // Where there are no profiles at all, the SDK does not say so.
            "AWS_PROFILE" if is_nowhere => {
                format!("the profile {} does not exist, or has none", cut(value, ONE_NAME))
            }
            _ => format!("{name}={}", cut(value, ONE_NAME)),
        })
    });
    let set = set.collect::<Vec<_>>().join(", ");
    let from = if set.is_empty() { String::new() } else { format!("; {set}") };
    format!(
        "there are no AWS credentials ({}{from}): give the function a role, or set \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
        causes(error)
    )
}

/// Loads credentials from `source` now, and returns a provider that refreshes them on the calling runtime.
pub(super) async fn refreshing(
    source: SharedCredentialsProvider,
) -> Result<SharedCredentialsProvider, CredentialsError> {
    let provider =
        Provider::new(Arc::new(SystemClock), move || Box::pin(std::future::ready(source.clone())));
    provider.try_out().await?;
    Ok(SharedCredentialsProvider::new(provider))
}

type MakeProvider = dyn Fn() -> BoxFuture<'static, SharedCredentialsProvider> + Send + Sync;

/// Loads credentials, at most [`PROVIDER`] long.
///
/// A load goes on when the call is given up that began it: calls to the lease table have a second, and a
/// provider may need more than that, each time. What it brings is for all who wait for it: the caches of
/// clients and of handlers ask at the same time, when their keys end. Files are read anew where keys are asked
/// for long before their end, as is done when a service has refused them.
///
/// Whoever asks, the work is done on the runtime that the provider was made on: one asks in a handler, and
/// the renewals of leases must not wait for a thread that handlers block.
struct Provider {
    runtime: Handle,
    shared: Arc<ProviderCache>,
}

struct ProviderCache {
    clock: SharedClock,
    make: Arc<MakeProvider>,
    /// How many loads have ended.
    ended: AtomicU64,
    state: Mutex<CredentialState>,
}

#[derive(Default)]
struct CredentialState {
    chain: Option<SharedCredentialsProvider>,
    load: Option<JoinHandle<Loaded>>,
    /// What was loaded last, if it was.
    latest: Option<Credentials>,
    /// Whether that was done before anybody asked for it.
    is_ready: bool,
}

type Loaded = (SharedCredentialsProvider, Provided);

impl Provider {
    fn new(
        clock: SharedClock,
        make: impl Fn() -> BoxFuture<'static, SharedCredentialsProvider> + Send + Sync + 'static,
    ) -> Self {
        let (ended, state) = (AtomicU64::default(), Mutex::default());
        let shared = Arc::new(ProviderCache { clock, make: Arc::new(make), ended, state });
        Self { runtime: Handle::current(), shared }
    }

    /// Loads credentials for whoever asks first.
    async fn try_out(&self) -> Result<(), CredentialsError> {
        self.credentials().await?;
        self.shared.state.lock().await.is_ready = true;
        Ok(())
    }

    async fn credentials(&self) -> Provided {
        let shared = self.shared.clone();
        let asked = self.runtime.spawn(async move { shared.credentials().await });
        AbortOnDropHandle::new(asked).await.map_err(CredentialsError::unhandled)?
    }
}

impl ProviderCache {
    async fn credentials(&self) -> Provided {
        let seen = self.ended.load(Ordering::Acquire);
        let mut state = self.state.lock().await;
        let CredentialState { chain, load, latest, is_ready } = &mut *state;
        // Of a load that has ended while this call waited, too.
        let is_ready = std::mem::take(is_ready) || self.ended.load(Ordering::Acquire) > seen;
        // Credentials that were loaded at start-up may have expired while the process was frozen.
        let is_valid =
            |latest: &&Credentials| ends_at(latest).is_none_or(|end| end > self.clock.wall());
        if let Some(latest) = latest.as_ref().filter(|_| is_ready).filter(is_valid) {
            return Ok(latest.clone());
        }
        let ended = load.get_or_insert_with(|| {
            let end = latest.as_ref().and_then(ends_at);
            let is_near = end.is_some_and(|end| end < self.clock.wall() + NEAR_THE_END);
            tokio::spawn(loaded(chain.take().filter(|_| is_near), self.make.clone()))
        });
        let ended = ended.await;
        *load = None;
        *latest = None;
        let (used, provided) = ended.map_err(CredentialsError::unhandled)?;
        *chain = Some(used);
        *latest = provided.as_ref().ok().cloned();
        self.ended.fetch_add(1, Ordering::Release);
        provided
    }
}

/// Loads credentials from a chain, or a new one.
async fn loaded(chain: Option<SharedCredentialsProvider>, make: Arc<MakeProvider>) -> Loaded {
    let chain = match chain {
        Some(chain) => chain,
        None => make().await,
    };
    let provided = timeout(PROVIDER, chain.provide_credentials()).await;
    let late = |_| Err(CredentialsError::provider_timed_out(PROVIDER));
    (chain, provided.unwrap_or_else(late))
}

fn ends_at(credentials: &Credentials) -> Option<Timestamp> {
    let end = DateTime::from(credentials.expiry()?);
    end.to_millis().ok().map(Timestamp::from_millis)
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}

impl ProvideCredentials for Provider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.credentials())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;
    use crate::time::TestClock;

    /// A provider at work.
    #[derive(Clone, Debug)]
    struct Slow {
        takes: Duration,
        end: Option<Timestamp>,
        asked: Arc<AtomicUsize>,
    }

    impl ProvideCredentials for Slow {
        fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
        where
            Self: 'a,
        {
            self.asked.fetch_add(1, Ordering::SeqCst);
            future::ProvideCredentials::new(async {
                tokio::time::sleep(self.takes).await;
                let end =
                    self.end.map(|end| std::time::UNIX_EPOCH + end.since(Timestamp::default()));
                Ok(Credentials::new("id", "secret", None, end, "test"))
            })
        }
    }

    struct Scene {
        provider: Provider,
        clock: Arc<TestClock>,
        asked: Arc<AtomicUsize>,
        made: Arc<AtomicUsize>,
    }

    const NOW: Timestamp = Timestamp::from_secs(1_800_000_000);

    fn scene(takes: Duration, lasting: Option<Duration>) -> Scene {
        let clock = TestClock::starting_at(NOW);
        let (asked, made) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let slow = Slow { takes, end: lasting.map(|time| NOW + time), asked: asked.clone() };
        let counted = made.clone();
        let provider = Provider::new(clock.clone(), move || {
            counted.fetch_add(1, Ordering::SeqCst);
            let slow = SharedCredentialsProvider::new(slow.clone());
            Box::pin(std::future::ready(slow))
        });
        Scene { provider, clock, asked, made }
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_provider_at_work_has_5_s() {
        scene(SECOND * 49 / 10, None).provider.credentials().await.unwrap();
        let error = scene(SECOND * 51 / 10, None).provider.credentials().await.unwrap_err();
        assert!(matches!(error, CredentialsError::ProviderTimedOut(_)), "{error:?}");
    }

    #[tokio::test]
    async fn a_load_that_a_handler_has_begun_does_not_wait_for_its_thread() {
        let scene = scene(Duration::from_millis(50), None);
        let provider = Arc::new(scene.provider);
        let handlers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build();
        let handlers = handlers.unwrap();
        let (go_on, until) = std::sync::mpsc::channel::<()>();
        let (started, begun) = tokio::sync::oneshot::channel();
        let asks = provider.clone();
        handlers.spawn(async move {
            let mut asked = Box::pin(asks.credentials());
            assert!(futures_util::FutureExt::now_or_never(&mut asked).is_none());
            started.send(()).unwrap();
            let _ = until.recv();
        });
        begun.await.unwrap();
        let loaded = timeout(PROVIDER * 4, provider.credentials()).await;
        drop(go_on);
        handlers.shutdown_background();
        loaded.expect("it is loaded").unwrap();
    }

    /// A call to the lease table is given up after a second.
    #[tokio::test(start_paused = true)]
    async fn a_load_goes_on_when_the_call_that_began_it_is_given_up() {
        let scene = scene(SECOND * 7 / 2, None);
        for _ in 0..3 {
            assert!(timeout(SECOND, scene.provider.credentials()).await.is_err());
        }
        timeout(SECOND, scene.provider.credentials()).await.unwrap().unwrap();
        assert_eq!(scene.asked.load(Ordering::SeqCst), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_load_brings_is_for_all_who_wait_for_it() {
        let scene = scene(SECOND * 5 / 2, Some(SECOND * 3_600));
        for loads in 1..=2 {
            let ask = || scene.provider.credentials();
            let (one, other) =
                timeout(SECOND * 3, async { tokio::join!(ask(), ask()) }).await.unwrap();
            assert_eq!(one.unwrap(), other.unwrap());
            assert_eq!(scene.asked.load(Ordering::SeqCst), loads);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_tried_out_is_used() {
        let scene = scene(SECOND * 3, None);
        scene.provider.try_out().await.unwrap();
        timeout(SECOND, scene.provider.credentials()).await.unwrap().unwrap();
        assert_eq!(scene.asked.load(Ordering::SeqCst), 1);
        scene.provider.credentials().await.unwrap();
        assert_eq!(scene.asked.load(Ordering::SeqCst), 2, "once");
    }

    #[tokio::test(start_paused = true)]
    async fn files_are_read_anew_where_keys_are_asked_for_long_before_their_end() {
        let Scene { provider, clock, asked, made } = scene(SECOND, Some(SECOND * 3_600));
        provider.credentials().await.unwrap();
        provider.credentials().await.unwrap();
        assert_eq!(made.load(Ordering::SeqCst), 2, "the first ones were refused");
        clock.skew(3_590_000);
        provider.credentials().await.unwrap();
        assert_eq!((made.load(Ordering::SeqCst), asked.load(Ordering::SeqCst)), (2, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn credentials_that_expired_before_their_first_use_are_loaded_again() {
        let scene = scene(SECOND, Some(SECOND * 3_600));
        scene.provider.try_out().await.unwrap();
        scene.clock.skew(7_200_000);
        scene.provider.credentials().await.unwrap();
        assert_eq!(scene.asked.load(Ordering::SeqCst), 2);
    }
}
