//! A histogram of record ages with one bucket per millisecond.

use std::time::Duration;

#[derive(Debug, Default)]
pub struct Ages(Vec<u64>);

impl Ages {
    /// Adds a record that arrived at `arrival_ms` and was seen at `now`.
    pub fn add(&mut self, now: Duration, arrival_ms: i64) {
        let age = usize::try_from(now.as_millis() as i64 - arrival_ms).unwrap_or(0);
        if age >= self.0.len() {
            self.0.resize(age + 1, 0);
        }
        self.0[age] += 1;
    }

    /// The age in milliseconds that `percent` of the records do not exceed.
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let rank = (self.0.iter().sum::<u64>() * percent).div_ceil(100);
        let mut seen = 0;
        let age = self.0.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        age.map(|age| age as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let mut ages = Ages::default();
        assert_eq!(ages.percentile(50), None);
        (1..=200).for_each(|age| ages.add(Duration::ZERO, -age));
        assert_eq!((ages.percentile(50), ages.percentile(99)), (Some(100), Some(198)));
    }
}
