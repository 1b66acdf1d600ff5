//! The pause flag and the retention in a stream's own row.

use std::time::Duration;

use super::value::{Stored, Value, map, member};
use crate::time::Timestamp;

/// An operator has paused the stream.
// §pause
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paused;

/// How long a stream keeps its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The retention period that the stream last reported.
    pub lasts: Duration,
    /// Records that arrived before this time had already expired when the retention was last increased. An increase
    /// does not restore them.
    pub gone: Timestamp,
}

impl Retention {
    /// The value to store after the stream has reported the retention period `lasts` at `now`.
    pub(crate) fn updated(before: Option<Self>, lasts: Duration, now: Timestamp) -> Self {
        let gone = match before {
            Some(before) if before.lasts < lasts => before.gone.max(now - before.lasts),
            before => before.map_or(Timestamp::default(), |before| before.gone),
        };
        Self { lasts, gone }
    }
}

/// Stored as a map of the period in milliseconds and the time `gone`.
impl Stored for Retention {
    const EXPECTED: &'static str = "a map of lasts and gone";
    const IS_NEWS: bool = true;

    fn store(&self) -> Value {
        let millis = u64::try_from(self.lasts.as_millis()).unwrap_or(u64::MAX);
        map([("lasts", Some(millis.store())), ("gone", Some(self.gone.store()))])
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        let lasts = Duration::from_millis(member(members, "lasts")??);
        Some(Self { lasts, gone: member(members, "gone")?? })
    }
}
