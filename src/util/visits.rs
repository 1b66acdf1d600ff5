//! Counts the shards visited by stream-wide work, such as planning and sharing memory. This lets a test detect
//! superlinear cost without measuring time.

/// Counts one visit to a shard. Does nothing outside tests.
#[inline]
pub(crate) fn visit() {
    #[cfg(test)]
    tests::VISITS.set(tests::VISITS.get() + 1);
}

/// The visits on this thread since the last call.
#[cfg(test)]
pub(crate) fn take_visits() -> usize {
    tests::VISITS.take()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;
    use std::time::Duration;

    use crate::broker::Broker;
    use crate::handler::Batch;
    use crate::lease::MemoryLeaseStore;
    use crate::record::position::Position;
    use crate::source::MemoryStream;
    use crate::subscription::Subscription;
    use crate::subscription::run::Run;
    use crate::time::{TestClock, Timestamp};

    thread_local! {
        pub(crate) static VISITS: Cell<usize> = const { Cell::new(0) };
    }

    /// The number of open shards in the test that lists many closed ones.
    const OPEN: usize = 8;

    /// Memory budgets: `PLENTY` fits any page, and `SHORT` is less than one record per shard.
    const PLENTY: usize = 1 << 30;
    const SHORT: usize = DATA.len() / 4;
    const DATA: &[u8] = &[b'.'; 64 << 10];

    fn clock() -> Arc<TestClock> {
        TestClock::starting_at(Timestamp::from_secs(1_800_000_000))
    }

    fn stream(shards: usize, clock: &Arc<TestClock>) -> MemoryStream {
        MemoryStream::new("orders".parse().unwrap(), shards, clock.clone())
    }

    fn put(stream: &MemoryStream, shards: &[String]) {
        for (number, shard) in shards.iter().enumerate() {
            // Mix the sizes: a small request does not check for larger ones that have waited longer.
            let size = if number % 2 == 0 { DATA.len() } else { DATA.len() / 16 };
            stream.put(shard, "key", &DATA[..size]).unwrap();
        }
    }

    /// Reads one record from each shard, with varying handler durations. Returns the average visits per shard.
    async fn visits(stream: MemoryStream, clock: Arc<TestClock>, memory: usize) -> usize {
        let shards = stream.shards().len();
        let handler = |batch: Batch| {
            let number: u64 = batch[0].sequence.as_str().parse().unwrap();
            tokio::time::sleep(Duration::from_millis(number * 7 % 1_000))
        };
        let subscription = Subscription::new("orders").start_at(Position::TrimHorizon);
        let broker = Broker::new(stream, MemoryLeaseStore::with_clock(clock.clone()));
        let broker = broker.read_ahead(memory);
        let run = Run::lasting(Duration::from_secs(3_600)).stop_when_caught_up(true);
        VISITS.set(0);
        let summary = broker.clock(clock).subscribe(subscription, handler).run(run).await;
        assert_eq!(summary.unwrap().records as usize, shards);
        VISITS.get() / shards
    }

    async fn of_open(shards: usize, memory: usize) -> usize {
        let clock = clock();
        let stream = stream(shards, &clock);
        put(&stream, &stream.shards());
        visits(stream, clock, memory).await
    }

    async fn of_listed(shards: usize) -> usize {
        let clock = clock();
        let stream = stream(OPEN, &clock);
        let mut open = stream.shards();
        for at in (0..OPEN - 1).cycle().take((shards - OPEN) / 3) {
            let pair = &mut open[at..at + 2];
            put(&stream, pair);
            let merged = stream.merge(&pair[0], &pair[1]);
            put(&stream, std::slice::from_ref(&merged));
            pair.clone_from_slice(&stream.split(&merged));
        }
        put(&stream, &open);
        visits(stream, clock, PLENTY).await
    }

    /// §same-cost-per-shard
    #[seeded::test]
    async fn many_shards_are_looked_at_no_more_often_than_few() {
        let count = leasehold_testkit::sample::sized(400, 1_000);
        let few = of_open(100, PLENTY).await;
        let many = of_open(count, PLENTY).await;
        assert!(many < 2 * few, "each {few} times of 100 open ones, {many} of {count}");
        let few = of_open(100, 100 * SHORT).await;
        let many = of_open(count, count * SHORT).await;
        assert!(many < 2 * few, "each {few} times of 100 that wait for memory, {many} of {count}");
        let few = of_listed(100).await;
        let many = of_listed(count).await;
        assert!(many < 2 * few, "each {few} times of 100 listed ones, {many} of {count}");
    }
}
