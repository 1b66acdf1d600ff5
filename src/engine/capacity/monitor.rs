//! Warns, once per run for each, when CPU or memory is what limits it.

use std::future::pending;
use std::mem::discriminant;
use std::time::Duration;

use tokio::time::sleep;

use super::{Capacity, CpuSpan, Demand, Quota, advice};

/// A limit is reported when two periods of this length in a row show it: the start of a run is always busy.
const PERIOD: Duration = Duration::from_secs(10);

/// What limits a run, and the memory in MB that would be enough, or a `batch_size` that would be enough instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bottleneck {
    Cpu { percent: u64, needed_mb: u32, batch_size: Option<usize> },
    Memory { needed_mb: u32 },
}

impl Capacity {
    /// Watches a run, and never returns. `shortfall` says by what factor the read-ahead budget is too small, if it is.
    pub(crate) async fn monitor(&self, shortfall: impl Fn() -> Option<f64>) -> ! {
        if let Some(quota) = &self.0 {
            let first = quota.lasting_bottleneck(&shortfall, None).await;
            warn(quota.memory_mb, first);
            // A run that has caught up at the CPU's limit may later be stopped by blocked commits.
            warn(quota.memory_mb, quota.lasting_bottleneck(&shortfall, Some(first)).await);
        }
        pending().await
    }
}

impl Quota {
    /// Waits until two periods in a row have had a bottleneck, and returns that of the second. One of the kind that was
    /// `reported` does not count.
    async fn lasting_bottleneck(
        &self,
        shortfall: impl Fn() -> Option<f64>,
        reported: Option<Bottleneck>,
    ) -> Bottleneck {
        let is_new =
            |found: &Bottleneck| reported.as_ref().map(discriminant) != Some(discriminant(found));
        let mut cpu = CpuSpan::start(&self.cpu);
        let mut was_limited = false;
        loop {
            sleep(PERIOD).await;
            let percent = cpu.lap().unwrap_or(0);
            let shortfall = shortfall();
            let demand = std::mem::take(&mut *self.demand());
            match self.bottleneck(percent, shortfall, demand).filter(is_new) {
                Some(bottleneck) if was_limited => return bottleneck,
                found => was_limited = found.is_some(),
            }
        }
    }

    /// What limited the run in a period in which it used `percent` of its CPU quota, if anything did. `shortfall` is
    /// `None` unless shards wait for memory. `demand` compares the work that the shards needed with the work done.
    fn bottleneck(
        &self,
        percent: u64,
        shortfall: Option<f64>,
        demand: Demand,
    ) -> Option<Bottleneck> {
        // The CPU comes first, because pages that wait for it also fill the read-ahead budget. It is the limit from 85
        // to 120 %: any more shows that no quota is enforced. `overload` is the needed work over the work done.
        if advice::is_cpu_limited(percent) {
            let overload = demand.overload(PERIOD);
            let needed_mb = advice::memory_for_cpu(self.memory_mb, percent, overload);
            let batch_size =
                demand.is_met_by_large_batch(PERIOD, percent).then_some(advice::LARGE_BATCH);
            return Some(Bottleneck::Cpu { percent, needed_mb, batch_size });
        }
        let needed_mb = advice::memory_for_pages(self.memory_mb, shortfall?);
        Some(Bottleneck::Memory { needed_mb })
    }
}

/// Logs the bottleneck.
fn warn(memory_mb: u32, bottleneck: Bottleneck) {
    match bottleneck {
        Bottleneck::Cpu { percent, needed_mb, batch_size } => {
            let mut remedy = advice::remedy(needed_mb);
            if let Some(size) = batch_size {
                remedy += &format!(
                    ", or BatchSize to {size} if your function can handle that many records"
                );
            }
            tracing::warn!(
                event = "cpu_limit",
                cpu_percent = percent,
                memory_mb,
                needed_mb,
                needed_batch_size = batch_size,
                "CPU is the limit: this run uses {percent} % of what {memory_mb} MB give it, so records \
                 are read late. To keep up, {remedy}"
            );
        }
        Bottleneck::Memory { needed_mb } => tracing::warn!(
            event = "memory_limit",
            memory_mb,
            needed_mb,
            "memory is the limit: shards are waiting for room for their next record or reply. Check for stalled \
             handlers and blocked commits with `leasehold status`, or raise MemorySize from {memory_mb} to \
             {needed_mb} MB"
        ),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::engine::capacity::MB_PER_VCPU;

    /// What limits a 128 MB function that uses `percent` of its quota for the first `busy_secs`.
    async fn bottleneck(
        percent: u32,
        busy_secs: u64,
        shortfall: Option<f64>,
    ) -> Option<Bottleneck> {
        let began = Instant::now();
        let busy = move || began.elapsed().min(Duration::from_secs(busy_secs));
        let used = move || busy() * percent * 128 / (100 * MB_PER_VCPU);
        let quota = Capacity::measured_by(128, Box::new(used)).0.unwrap();
        timeout(10 * PERIOD, quota.lasting_bottleneck(|| shortfall, None)).await.ok()
    }

    #[seeded::test]
    async fn memory_is_reported_after_the_cpu_once_it_has_lasted_too() {
        let began = Instant::now();
        let used = move || began.elapsed().min(5 * PERIOD) * 128 / MB_PER_VCPU;
        let quota = Capacity::measured_by(128, Box::new(used)).0.unwrap();
        let cpu = quota.lasting_bottleneck(|| Some(3.0), None).await;
        let next = timeout(10 * PERIOD, quota.lasting_bottleneck(|| Some(3.0), Some(cpu))).await;
        assert_eq!(
            (next, began.elapsed()),
            (Ok(Bottleneck::Memory { needed_mb: 448 }), 7 * PERIOD)
        );
    }

    #[seeded::test]
    async fn only_a_lasting_limit_is_reported() {
        let cpu = Bottleneck::Cpu { percent: 100, needed_mb: 192, batch_size: None };
        assert_eq!(bottleneck(100, 900, None).await, Some(cpu));
        assert_eq!(bottleneck(100, 900, Some(3.0)).await, Some(cpu), "memory waits for the CPU");
        let memory = Bottleneck::Memory { needed_mb: 448 };
        assert_eq!(bottleneck(20, 900, Some(3.0)).await, Some(memory));
        assert_eq!(bottleneck(100, 12, None).await, None, "a busy start");
        assert_eq!(bottleneck(70, 900, None).await, None);
        assert_eq!(bottleneck(500, 900, None).await, None, "no quota is enforced");
    }
}
