//! The arithmetic of Lambda's CPU limit: a quota per period, as in the kernel's bandwidth control.

use std::time::Duration;

/// The interval at which the quota is refilled.
pub const PERIOD: Duration = Duration::from_millis(20);

/// The memory size at which Lambda grants one whole core.
const MB_PER_CORE: f64 = 1769.0;

/// The shortest wait between two checks of a running process.
const SHORTEST_CHECK: Duration = Duration::from_micros(500);

/// The cores that Lambda grants a function of this memory size.
pub fn cores(memory_mb: u32) -> f64 {
    f64::from(memory_mb) / MB_PER_CORE
}

/// The CPU time that a process may still use. Debt carries over to later periods; unused time does not.
#[derive(Debug)]
pub struct CpuQuota {
    /// Seconds of CPU time per period.
    quota: f64,
    /// Seconds left in the current period; negative for debt.
    balance: f64,
    period: u32,
}

impl CpuQuota {
    pub fn new(cores: f64) -> Self {
        let quota = PERIOD.as_secs_f64() * cores;
        Self { quota, balance: quota, period: 0 }
    }

    /// Charges the CPU time `used` since the previous call, and refills for the periods begun by `now`.
    ///
    /// On a busy machine a call can be several periods late. A process that was stopped meanwhile had no chance to
    /// use those periods, so it receives their quota now.
    pub fn update(&mut self, now: Duration, used: Duration) {
        let was_stopped = self.is_exhausted();
        let period = (now.as_nanos() / PERIOD.as_nanos()) as u32;
        self.balance -= used.as_secs_f64();
        if period > self.period {
            let carried = self.balance + self.quota * f64::from(period - self.period - 1);
            self.balance = self.quota + if was_stopped { carried } else { carried.min(0.0) };
            self.period = period;
        }
    }

    /// Whether the process must be stopped.
    pub fn is_exhausted(&self) -> bool {
        self.balance <= 0.0
    }

    /// How long to wait before the next [`update`](Self::update).
    pub fn next_check(&self, now: Duration) -> Duration {
        let refill = (PERIOD * (self.period + 1)).saturating_sub(now);
        if self.is_exhausted() {
            return refill;
        }
        Duration::from_secs_f64(self.balance).max(SHORTEST_CHECK).min(refill)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The share of a core that a busy process gets if every check is `late`.
    fn achieved(cores: f64, threads: u32, late: Duration) -> f64 {
        let mut quota = CpuQuota::new(cores);
        let (mut now, mut total) = (Duration::ZERO, Duration::ZERO);
        while now < Duration::from_secs(200) {
            let step = quota.next_check(now) + late;
            let used = if quota.is_exhausted() { Duration::ZERO } else { step * threads };
            now += step;
            total += used;
            quota.update(now, used);
        }
        total.as_secs_f64() / now.as_secs_f64()
    }

    #[test]
    fn a_busy_process_gets_its_share_even_if_checks_are_late() {
        for memory in [128, 512, 1769] {
            for late in [MS / 10, MS * 3, MS * 50] {
                let ratio = achieved(cores(memory), 2, late) / cores(memory);
                assert!((0.99..1.01).contains(&ratio), "{memory} MB, {late:?} late: {ratio}");
            }
        }
    }

    #[test]
    fn idle_time_is_not_banked() {
        let mut quota = CpuQuota::new(0.1);
        quota.update(PERIOD * 100, Duration::ZERO);
        quota.update(PERIOD * 100 + MS * 3, MS * 3);
        assert!(quota.is_exhausted());
    }

    #[test]
    fn debt_is_repaid_over_several_periods() {
        let mut quota = CpuQuota::new(0.1);
        quota.update(MS * 7, MS * 7);
        for (period, exhausted) in [(1, true), (2, true), (3, false)] {
            quota.update(PERIOD * period, Duration::ZERO);
            assert_eq!(quota.is_exhausted(), exhausted, "period {period}");
        }
    }
}
