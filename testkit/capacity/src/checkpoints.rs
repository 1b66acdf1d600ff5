//! The progress of each shard according to its stored checkpoints, for handlers that deliver nowhere.

use std::collections::BTreeMap;
use std::time::Duration;

/// For each shard, the times at which its row was written and the number of records up to its checkpoint.
#[derive(Debug, Default)]
pub struct Checkpoints(BTreeMap<usize, Vec<(Duration, u64)>>);

impl Checkpoints {
    pub fn add(&mut self, shard: usize, now: Duration, records: u64) {
        self.0.entry(shard).or_default().push((now, records));
    }

    /// The records up to the last checkpoints.
    pub fn total(&self) -> u64 {
        self.0.values().filter_map(|writes| writes.last()).map(|&(_, records)| records).sum()
    }

    /// The work done by `time`, by a `measure` of a shard's first records. Checkpoints are seconds apart, so this
    /// interpolates between them.
    pub fn at(&self, time: Duration, measure: impl Fn(u64) -> u64) -> f64 {
        let of_shard = |writes: &Vec<(Duration, u64)>| {
            let (before, after) = writes.split_at(writes.partition_point(|&(at, _)| at <= time));
            let Some(&(start, low)) = before.last() else { return 0.0 };
            let low = measure(low) as f64;
            let Some(&(end, high)) = after.first() else { return low };
            low + (measure(high) as f64 - low) * (time - start).div_duration_f64(end - start)
        };
        self.0.values().map(of_shard).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_interpolated_between_writes() {
        let mut checkpoints = Checkpoints::default();
        for (shard, second, records) in [(0, 1, 0), (0, 5, 400), (1, 4, 0), (1, 6, 10)] {
            checkpoints.add(shard, Duration::from_secs(second), records);
        }
        let at = |second| checkpoints.at(Duration::from_secs(second), |records| records);
        assert_eq!([at(0), at(2), at(5), at(9)], [0.0, 100.0, 405.0, 410.0]);
        assert_eq!(checkpoints.total(), 410);
    }
}
