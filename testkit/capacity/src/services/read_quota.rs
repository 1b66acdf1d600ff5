//! The arithmetic of a shard's read quota: 5 calls and 2 MiB per second.

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const CALL_INTERVAL: Duration = Duration::from_millis(200);
pub const BYTES_PER_SECOND: usize = 2 << 20;

/// A token bucket for 5 calls per second that holds 5 calls.
#[derive(Clone, Debug, Default)]
pub struct CallQuota {
    full_at: Duration,
}

impl CallQuota {
    /// Takes one call from the quota, if there is one.
    pub fn admit(&mut self, now: Duration) -> bool {
        let full_at = self.full_at.max(now) + CALL_INTERVAL;
        let admitted = full_at <= now + SECOND;
        if admitted {
            self.full_at = full_at;
        }
        admitted
    }
}

/// The quota of `GetRecords`. A page is never cut to fit it; later calls are throttled until the page is paid for.
#[derive(Clone, Debug, Default)]
pub struct ReadQuota {
    calls: CallQuota,
    paid_at: Duration,
    blocked_until: Duration,
}

impl ReadQuota {
    pub fn admit(&mut self, now: Duration) -> bool {
        now >= self.blocked_until && self.calls.admit(now)
    }

    /// Charges a page. Small pages may run one second ahead of the quota. A larger page blocks the shard for its
    /// whole cost, as AWS documents: 5 seconds after 10 MiB.
    pub fn charge(&mut self, now: Duration, bytes: usize) {
        self.paid_at =
            self.paid_at.max(now) + SECOND.mul_f64(bytes as f64 / BYTES_PER_SECOND as f64);
        let allowance = if bytes > BYTES_PER_SECOND { Duration::ZERO } else { SECOND };
        self.blocked_until = self.paid_at.saturating_sub(allowance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_sixth_call_of_a_burst_is_throttled() {
        let mut quota = CallQuota::default();
        assert_eq!((0..9).filter(|_| quota.admit(SECOND * 60)).count(), 5);
        assert!(!quota.admit(SECOND * 60 + MS * 199));
        assert!(quota.admit(SECOND * 60 + MS * 200));
    }

    #[test]
    fn a_page_of_10_mib_blocks_the_shard_for_5_seconds() {
        let mut quota = ReadQuota::default();
        quota.charge(SECOND, 10 << 20);
        assert!(!quota.admit(SECOND * 6 - MS));
        assert!(quota.admit(SECOND * 6));
    }

    #[test]
    fn a_greedy_reader_gets_2_mib_per_second() {
        let (mut quota, mut mebibytes) = (ReadQuota::default(), 0);
        for now in (0..10_000).map(|step| MS * 10 * step) {
            if quota.admit(now) {
                quota.charge(now, 1 << 20);
                mebibytes += 1;
            }
        }
        assert!((200..=203).contains(&mebibytes), "{mebibytes} MiB in 100 s");
    }
}
