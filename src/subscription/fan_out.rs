//! A subscription's settings for enhanced fan-out.

use super::{ReadSettings, Subscription};
use crate::source::fan_out::choice::ConsumerChoice;
use crate::util::limit::InvalidSetting;

impl Subscription {
    /// Reads by enhanced fan-out through this registered consumer, given by name or ARN, instead of polling.
    ///
    /// The broker's source must be an SDK client or a `KinesisSource`. Build the client with `sdk::http_client`, which
    /// keeps the buffers of subscriptions within the [memory bound](crate::Broker::read_ahead). A shard accepts one
    /// subscription per consumer, so each application needs its own.
    pub fn consumer(mut self, name_or_arn: impl Into<String>) -> Self {
        self.read.pages.fan_out.consumer = Some(name_or_arn.into());
        self
    }
}

/// The invalid settings and combinations.
pub(super) fn check(read: &ReadSettings) -> Vec<InvalidSetting> {
    let consumer = read.pages.fan_out.consumer.as_deref();
    let allowed = consumer.and_then(|text| ConsumerChoice::parse(text).err());
    let invalid =
        |allowed| InvalidSetting { name: "CONSUMER", builder: "Subscription::consumer", allowed };
    allowed.map(invalid).into_iter().collect()
}
