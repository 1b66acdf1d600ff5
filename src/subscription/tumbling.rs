//! A subscription's settings for tumbling windows.

use std::time::Duration;

use super::{PARALLELIZATION_FACTOR, ReadSettings, Subscription};
use crate::handler::ErasedHandler;
use crate::lease::LeaseStore;
use crate::record::position::Position;
use crate::util::limit::{InvalidSetting, Limit};

pub(crate) const TUMBLING_WINDOW: Limit =
    Limit::seconds("TUMBLING_WINDOW_IN_SECONDS", "Subscription::tumbling_window", 0..=900);

const WHOLE_SECONDS: &str = "give a whole number of seconds";

const ONE_LANE: &str = "give 1, or turn tumbling windows off: a window's state passes from each call of a \
                        shard to the next";

const NO_TRANSACTIONS: &str = "give 0, or remove LEASEHOLD_TRANSACTION_TABLES: tumbling windows cannot be \
                               combined with transactions";

const STATELESS_HANDLER: &str = "give 0, or use a handler that returns a window's state: lambda:, \
                                 `esm_windowed`, or a Rust handler of whole batches";

const STATELESS_STORE: &str = "give 0, or use a lease store that keeps a window's state (see \
                               LeaseStore::supports_windows)";

/// The settings for tumbling windows.
#[derive(Clone, Debug, Default)]
pub(crate) struct TumblingSettings {
    /// Zero turns them off.
    pub(crate) length: Duration,
}

impl TumblingSettings {
    pub(crate) fn is_on(&self) -> bool {
        !self.length.is_zero()
    }

    /// Rounds a time down to the start of its window, whose result would otherwise lack the earlier records.
    pub(crate) fn align(&self, start: Position) -> Position {
        match start {
            Position::AtTimestamp(time) => Position::AtTimestamp(time.rounded_down(self.length)),
            Position::Latest | Position::TrimHorizon => start,
        }
    }

    /// The reasons why this handler or this store cannot be used with these settings.
    pub(crate) fn check_support(
        &self,
        store: &dyn LeaseStore,
        handler: &dyn ErasedHandler,
    ) -> Vec<InvalidSetting> {
        let all = [
            (self.is_on() && !handler.supports_windows()).then_some(STATELESS_HANDLER),
            (self.is_on() && !store.supports_windows()).then_some(STATELESS_STORE),
        ];
        all.into_iter().flatten().map(|allowed| invalid(&TUMBLING_WINDOW, allowed)).collect()
    }
}

fn invalid(setting: &Limit, allowed: &str) -> InvalidSetting {
    InvalidSetting { name: setting.name, builder: setting.builder, allowed: allowed.into() }
}

/// The invalid settings and combinations.
pub(super) fn check(read: &ReadSettings) -> Vec<InvalidSetting> {
    let length = read.tumbling.length;
    let is_on = read.tumbling.is_on();
    let all = [
        TUMBLING_WINDOW.check_time(length),
        (length.subsec_nanos() > 0).then(|| invalid(&TUMBLING_WINDOW, WHOLE_SECONDS)),
        (is_on && read.lanes.get() > 1).then(|| invalid(&PARALLELIZATION_FACTOR, ONE_LANE)),
        (is_on && read.transactions.is_on()).then(|| invalid(&TUMBLING_WINDOW, NO_TRANSACTIONS)),
    ];
    all.into_iter().flatten().collect()
}

impl Subscription {
    /// Divides each shard's records into windows of this length, by arrival time (`TumblingWindowInSeconds`): whole
    /// seconds, at most 900; zero, the default, turns windows off.
    ///
    /// Each batch then belongs to one window, and the handler passes a state from call to call: see
    /// [`TumblingWindow`](crate::handler::TumblingWindow). Windows cannot be combined with transactions, or with a
    /// parallelization factor above 1.
    #[cfg(feature = "json")]
    pub fn tumbling_window(mut self, length: Duration) -> Self {
        self.read.tumbling.length = length;
        self
    }
}
