//! The CPU time of the process, as a share of its quota.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::util::sync::lock;

/// Returns the CPU time that the process has used so far.
pub(crate) type CpuClock = Box<dyn Fn() -> Duration + Send + Sync>;

/// The window for admission: many of the 20 ms periods in which Lambda enforces the quota.
const BRIEF: Duration = Duration::from_millis(400);

/// The window for what operators see.
const SUSTAINED: Duration = Duration::from_secs(5);

/// From this use on, in percent, more work in flight would only wait for the CPU.
const SATURATED: u64 = 85;

#[cfg(feature = "environment")]
pub(crate) fn process_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().unwrap_or_default()
}

pub(crate) struct CpuMeter {
    vcpus: f64,
    clock: CpuClock,
    brief: Mutex<CpuWindow>,
    sustained: Mutex<CpuWindow>,
}

#[derive(Clone, Copy, Debug)]
struct CpuSample {
    at: Instant,
    used: Duration,
}

/// The start of the current window, and the use in the one before.
#[derive(Clone, Copy, Debug)]
struct CpuWindow {
    start: CpuSample,
    percent: Option<u64>,
    /// Whether nobody closed that one in time. It may then span a freeze.
    was_late: bool,
}

impl CpuMeter {
    pub(crate) fn new(vcpus: f64, clock: CpuClock) -> Self {
        let start = CpuSample { at: Instant::now(), used: clock() };
        let window = || Mutex::new(CpuWindow { start, percent: None, was_late: false });
        Self { vcpus, clock, brief: window(), sustained: window() }
    }

    pub(crate) fn is_saturated(&self) -> bool {
        self.percent_in(&self.brief, BRIEF) >= Some(SATURATED)
    }

    pub(crate) fn sustained_percent(&self) -> Option<u64> {
        self.percent_in(&self.sustained, SUSTAINED)
    }

    /// The use in the last complete windows, the longer first. They may be late, as after a long piece of work: a freeze
    /// only lowers them, so a high one is still true.
    pub(crate) fn recent_percents(&self) -> impl Iterator<Item = u64> {
        let windows = [self.current(&self.sustained, SUSTAINED), self.current(&self.brief, BRIEF)];
        windows.into_iter().filter_map(|window| window.percent)
    }

    /// The use in the last complete window, unless that was late.
    fn percent_in(&self, window: &Mutex<CpuWindow>, length: Duration) -> Option<u64> {
        let window = self.current(window, length);
        if window.was_late { None } else { window.percent }
    }

    /// Begins the next window if this one has lasted for `length`.
    fn current(&self, window: &Mutex<CpuWindow>, length: Duration) -> CpuWindow {
        let mut window = lock(window);
        let elapsed = window.start.at.elapsed();
        if elapsed >= length {
            window.percent = self.advance(&mut window.start);
            window.was_late = elapsed >= length + SUSTAINED;
        }
        *window
    }

    fn sample(&self) -> CpuSample {
        CpuSample { at: Instant::now(), used: (self.clock)() }
    }

    /// Moves `start` to now, and returns the use in between.
    fn advance(&self, start: &mut CpuSample) -> Option<u64> {
        let before = std::mem::replace(start, self.sample());
        let quota = (start.at - before.at).as_secs_f64() * self.vcpus;
        let used = start.used.saturating_sub(before.used).as_secs_f64();
        (quota > 0.0).then(|| (100.0 * used / quota).round() as u64)
    }
}

impl fmt::Debug for CpuMeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CpuMeter").field("vcpus", &self.vcpus).finish_non_exhaustive()
    }
}

/// Measures CPU use over consecutive periods.
#[derive(Clone, Debug)]
pub(crate) struct CpuSpan {
    meter: Arc<CpuMeter>,
    start: CpuSample,
}

impl CpuSpan {
    pub(crate) fn start(meter: &Arc<CpuMeter>) -> Self {
        Self { meter: meter.clone(), start: meter.sample() }
    }

    /// The use since the last call, or since the start, in percent of the quota; `None` if no time has passed.
    pub(crate) fn lap(&mut self) -> Option<u64> {
        self.meter.advance(&mut self.start)
    }
}
