//! Whether a shard's lag falls or grows, and when that ends. Pure.

use std::time::Duration;

use serde::Serialize;

use crate::cli::commands::status::reader::Reader;
use crate::cli::output::text::duration;
use crate::lease::pace::Pace;
use crate::lineage::MIN_RETENTION;

/// The speed at which the lag stays the same, and how far from it a speed must be to count, in percent.
const STEADY: u64 = 100;
const TOLERANCE: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Trend {
    CatchingUp,
    FallingBehind,
    Unclear,
}

impl Trend {
    /// Both halves of the period must agree, because a quiet stretch or a short burst shows in only one.
    pub(super) fn from_pace(pace: &Pace) -> Self {
        if pace.speed_percent.iter().all(|speed| *speed > STEADY + TOLERANCE) {
            Self::CatchingUp
        } else if pace.speed_percent.iter().all(|speed| *speed < STEADY - TOLERANCE) {
            Self::FallingBehind
        } else {
            Self::Unclear
        }
    }
}

/// The lag at which records no longer reach the handler.
#[derive(Clone, Copy)]
pub(super) struct LagLimit {
    lag: Duration,
    /// What happens to them then.
    loss: &'static str,
}

impl LagLimit {
    pub(super) fn from_reader(reader: &Reader) -> Self {
        let retention = reader.retention.unwrap_or(MIN_RETENTION);
        match reader.age_limit {
            Some(age) if age < retention => {
                Self { lag: age, loss: "records reach the age limit and are given up" }
            }
            _ => Self { lag: retention, loss: "records expire unread" },
        }
    }

    /// A reader that passes over old records keeps its lag at the limit, and so seems to keep up.
    pub(super) fn warning(self, lag: Duration) -> Option<String> {
        let limit = duration(self.lag);
        (lag >= self.lag.mul_f64(0.95))
            .then(|| format!("The lag is near or past {limit}, at which {}", self.loss))
    }
}

/// By how many seconds the lag changes in each second at this speed.
fn change_at(speed_percent: u64) -> f64 {
    speed_percent.abs_diff(STEADY) as f64 / 100.0
}

/// The speed in the slower half of the period.
pub(super) fn lower_speed(pace: &Pace) -> u64 {
    let [earlier, later] = pace.speed_percent;
    earlier.min(later)
}

/// `None` unless the shard is catching up.
pub(super) fn time_to_catch_up(lag: Duration, pace: &Pace) -> Option<Duration> {
    // The mean would promise too much if one half had a quiet stretch, which the checkpoint crosses at once.
    (Trend::from_pace(pace) == Trend::CatchingUp).then(|| lag.div_f64(change_at(lower_speed(pace))))
}

/// The lines about the trend of the shard with this `name`.
pub(super) fn describe(name: &str, lag: Duration, pace: &Pace, limit: LagLimit) -> Vec<String> {
    let period = duration(Duration::from_secs(pace.period_s));
    let line = |text: &str| format!("Shard {name} {text} (measured over {period})");
    if let Some(left) = time_to_catch_up(lag, pace) {
        return vec![line(&format!("is catching up, and needs about {}", duration(left)))];
    }
    if Trend::from_pace(pace) == Trend::Unclear {
        return vec![line("is neither steadily catching up nor falling behind")];
    }

    let [earlier, later] = pace.speed_percent;
    let change = change_at(earlier.midpoint(later));
    let growth = duration(Duration::from_secs(60).mul_f64(change));
    let mut lines = vec![line(&format!("is falling further behind, by {growth} a minute"))];
    if let Some(room) = limit.lag.checked_sub(lag) {
        lines.push(format!("In {}, {}", duration(room.div_f64(change)), limit.loss));
    }
    let burst = "If the producer has only sent a burst, the lag will fall by itself once the reader has passed it";
    lines.push(burst.to_owned());
    lines
}
