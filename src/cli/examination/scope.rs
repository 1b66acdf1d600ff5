//! Which checks to make. `check` makes all of them, and `set` those that its change concerns.

use std::collections::BTreeSet;

use crate::cli::session::variables::{
    BUCKET_OWNER, CONSUMER, DEAGGREGATE, EXTERNAL_ID, FILTER, HANDLER, LANES, MAXIMUM_AGE,
    NAMESPACE, ON_FAILURE, PARKS, ROLE, START_AT, STREAMS, TABLE, TABLES, TARGET_TIMEOUT, UNTIL,
};

/// Two parameters that set no variable.
pub(in crate::cli) const SCHEDULE_STATE: &str = "ScheduleState";
pub(in crate::cli) const TIMEOUT: &str = "Timeout";

/// The checks that make a call.
#[derive(Clone, Copy)]
pub(super) enum Check {
    StreamProbes,
    LeaseTableProbes,
    FanOutProbes,
    TransactionProbes,
    HandlerProbe,
    DestinationProbe,
    /// The state of the streams' rows, and whatever else feeds the handler.
    Rows,
    Sample,
    Lag,
    HandlerConfiguration,
}

impl Check {
    /// The settings whose change can give this check a new finding. A denied probe is none.
    fn settings(self) -> &'static [&'static str] {
        match self {
            Self::StreamProbes => &[STREAMS, ROLE, EXTERNAL_ID],
            Self::LeaseTableProbes => &[TABLE],
            Self::FanOutProbes => &[CONSUMER, STREAMS, ROLE],
            Self::TransactionProbes => &[TABLES, TABLE],
            Self::HandlerProbe => &[HANDLER],
            Self::DestinationProbe => &[ON_FAILURE, BUCKET_OWNER],
            Self::Rows => {
                &[STREAMS, ROLE, TABLE, NAMESPACE, HANDLER, TABLES, UNTIL, SCHEDULE_STATE]
            }
            Self::Sample => {
                &[FILTER, STREAMS, ROLE, START_AT, DEAGGREGATE, HANDLER, LANES, PARKS, ON_FAILURE]
            }
            Self::Lag => &[MAXIMUM_AGE, STREAMS, ROLE, TABLE, NAMESPACE, START_AT, SCHEDULE_STATE],
            Self::HandlerConfiguration => &[HANDLER, TARGET_TIMEOUT, TIMEOUT, TABLES],
        }
    }
}

/// A check that makes a call is left out of a change that touches none of its settings. So such a change is quick, even
/// during an outage. Every other check is always made.
pub(in crate::cli) enum Scope {
    Whole,
    /// The names of the variables and parameters that change.
    Change(BTreeSet<String>),
}

impl Scope {
    pub(super) fn includes(&self, check: Check) -> bool {
        self.touches(check.settings())
    }

    pub(super) fn touches(&self, settings: &[&str]) -> bool {
        match self {
            Self::Whole => true,
            Self::Change(changed) => settings.iter().any(|name| changed.contains(*name)),
        }
    }
}
