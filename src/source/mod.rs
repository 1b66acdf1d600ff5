//! Reads streams, for the engine and the tool alike. It knows nothing of leases or handlers.
//!
//! | Module | Job |
//! |---|---|
//! | [`api`], [`profile`] | The calls that a source implements, and what it declares about its streams. |
//! | [`catalog`] | Describes streams and lists their shards. |
//! | [`cursor`] | The next page of one shard. [`polling`] and [`fan_out`] implement it. |
//! | [`tracker`] | A shard's position, tip, end and gaps. |
//! | `view` | Cursors without a lease, for the tool. |
//! | `kinesis` | The calls through the AWS SDK, and their decoders. |

mod api;
pub(crate) mod bound;
mod catalog;
mod continuation;
mod cursor;
#[cfg(feature = "dynamodb-streams")]
mod dynamodb;
mod error;
pub(crate) mod fan_out;
#[cfg(feature = "kinesis")]
mod kinesis;
#[cfg(any(test, feature = "test-util"))]
mod memory;
mod name;
mod polling;
pub(crate) mod profile;
#[cfg(any(feature = "kinesis", feature = "dynamodb-streams"))]
mod sdk;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod timing;
pub(crate) mod tracker;
#[cfg(feature = "cli")]
pub(crate) mod view;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::api::is_same_creation;
pub use self::api::{KinesisApi, Page, Shard, Start, StreamDescription};
use self::catalog::Catalog;
pub(crate) use self::cursor::{
    CursorFactory, Opening, Retrieved, ShardCursor, ShardPhase, StreamFacts,
};
#[cfg(feature = "dynamodb-streams")]
pub use self::dynamodb::DynamoStreamsSource;
pub use self::error::{SourceError, SourceErrorKind};
use self::fan_out::FanOut;
#[cfg(feature = "kinesis")]
pub use self::kinesis::KinesisSource;
#[cfg(any(test, feature = "test-util"))]
pub use self::memory::MemoryStream;
pub use self::name::{InvalidStreamName, StreamName};
pub(crate) use self::name::{is_name, is_table_stream};
use self::polling::Polling;
use self::polling::pace::Pace;
pub(crate) use self::profile::{SourceProfile, TableFacts};
pub(crate) use self::tracker::tip::Tip;
use crate::util::ticks::Ticks;

/// Where a [`Broker`](crate::Broker) reads from.
///
/// Create it from an AWS SDK client or any other implementation of [`KinesisApi`]. Both can be polled. Only
/// the SDK supports [enhanced fan-out](crate::Subscription::consumer).
pub struct Source {
    api: Arc<dyn KinesisApi>,
    pub(crate) catalog: Catalog,
}

/// Shows nothing of the client, which holds credentials and need not implement `Debug`.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

/// The settings for fetching a stream's pages.
#[derive(Clone, Debug)]
pub(crate) struct PageSettings {
    /// The polling interval of a shard that has no new records.
    pub(crate) poll: Duration,
    /// The fraction of a shard's read throughput that may be used: above 0, at most 1.
    pub(crate) share: f64,
    /// Whether reads stay within the shard's quota even before the service throttles one.
    pub(crate) is_paced: bool,
    pub(crate) fan_out: FanOutSettings,
}

/// The settings for enhanced fan-out.
#[derive(Clone, Debug, Default)]
pub(crate) struct FanOutSettings {
    /// A consumer's name, or consumer ARNs separated by commas. `None` polls.
    pub(crate) consumer: Option<String>,
}

impl Default for PageSettings {
    fn default() -> Self {
        let fan_out = FanOutSettings::default();
        Self { poll: Duration::from_secs(1), share: 1.0, is_paced: true, fan_out }
    }
}

impl<K: KinesisApi> From<K> for Source {
    fn from(api: K) -> Self {
        let api: Arc<dyn KinesisApi> = Arc::new(api);
        Self { catalog: Catalog::new(api.clone()), api }
    }
}

#[cfg(feature = "kinesis")]
impl From<aws_sdk_kinesis::Client> for Source {
    fn from(client: aws_sdk_kinesis::Client) -> Self {
        KinesisSource::new(&client).into()
    }
}

impl Source {
    /// Creates the cursor factory for one run. `lasts` is the run's duration, if limited. `ends_at_tip` means that the
    /// run may end once it has caught up.
    pub(crate) fn cursor_factory(
        &self,
        stream: &StreamName,
        pages: &PageSettings,
        lasts: Option<Duration>,
        ends_at_tip: bool,
        ticks: Ticks,
    ) -> Arc<dyn CursorFactory> {
        let pace = Pace::new(pages, self.api.profile(stream), ends_at_tip).with_ticks(ticks);
        let polling = Polling::new(self.api.clone(), stream.clone(), pace, lasts);
        match &pages.fan_out.consumer {
            Some(consumer) => {
                Arc::new(FanOut::new(self.api.clone(), stream.clone(), consumer, polling, lasts))
            }
            None => Arc::new(polling),
        }
    }
}
