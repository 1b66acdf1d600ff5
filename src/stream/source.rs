//! Where records come from.
//!
//! A [`Source`] tells of a stream, and makes the [`Consumer`] that reads it in a run: [`Polling`] is the one that
//! there is. From there on nobody knows how a shard's pages are come by.

use std::sync::Arc;
use std::time::Duration;

use super::account::AccountPace;
use super::pages::Consumer;
use super::polling::Polling;
use super::polling::pace::Pace;
use super::{KinesisApi, Shard, SourceError, StreamDescription, StreamName};
use crate::engine::capacity::Ticks;

/// Where a [`Broker`](crate::Broker) reads from.
///
/// Create it from an AWS SDK client or any other implementation of [`KinesisApi`]. Both are read by polling.
pub struct Source {
    api: Arc<dyn KinesisApi>,
    account: AccountPace,
}

/// How a stream's pages are come by.
#[derive(Clone, Debug)]
pub(crate) struct PageSettings {
    /// How long a shard that has nothing new is left alone.
    pub(crate) poll: Duration,
    /// The part of what a shard serves that may be used: over 0, at most 1.
    pub(crate) share: f64,
    /// Whether reads keep to the shard's quota before the service has throttled one.
    pub(crate) is_paced: bool,
}

impl<K: KinesisApi> From<K> for Source {
    fn from(api: K) -> Self {
        Self { api: Arc::new(api), account: AccountPace::new() }
    }
}

#[cfg(feature = "kinesis")]
impl From<aws_sdk_kinesis::Client> for Source {
    fn from(client: aws_sdk_kinesis::Client) -> Self {
        super::KinesisSource::new(&client).into()
    }
}

impl Source {
    /// Tells which stream this is, at the pace of the account.
    pub(crate) async fn describe(
        &self,
        stream: &StreamName,
    ) -> Result<StreamDescription, SourceError> {
        self.account.call(self.api.describe(stream)).await
    }

    /// Lists all of its shards.
    pub(crate) async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        self.api.list_shards(stream).await
    }

    /// What reads a stream in a run that lasts so long, if it has an end, and may end where nothing is new.
    pub(crate) fn consumer(
        &self,
        stream: &StreamName,
        pages: &PageSettings,
        lasts: Option<Duration>,
        ends_at_tip: bool,
        ticks: Ticks,
    ) -> Arc<dyn Consumer> {
        let pace = Pace::new(pages, ends_at_tip).with_ticks(ticks);
        Arc::new(Polling::new(self.api.clone(), stream.clone(), pace, lasts))
    }
}
