//! With a learnt size and a retry limit, only bad records are given up, and no record is lost (§size-is-no-fault).

use leasehold::{Aggregate, CancellationToken};
use tokio::time::timeout;

use super::*;

/// Enough for each of four lanes to learn its size.
const RECORDS: usize = 1_600;
const FAILING: usize = 1_234;
const HANGING: usize = 1_450;

#[derive(Clone, Copy, Debug)]
struct Case {
    mode: Mode,
    lanes: usize,
    has_aggregates: bool,
}

const CASES: [Case; 6] = [
    Case { mode: Mode::Bisecting, lanes: 1, has_aggregates: false },
    Case { mode: Mode::Bisecting, lanes: 4, has_aggregates: false },
    Case { mode: Mode::Bisecting, lanes: 1, has_aggregates: true },
    Case { mode: Mode::Bisecting, lanes: 4, has_aggregates: true },
    Case { mode: Mode::Transactions, lanes: 1, has_aggregates: false },
    Case { mode: Mode::Transactions, lanes: 1, has_aggregates: true },
];

/// After these numbers of calls in each lane, the first run is interrupted: in the first half of the first batch, in the
/// second full batch, and in its first half.
const CALLS_BEFORE_INTERRUPTION: [usize; 3] = [2, 4, 5];

impl Case {
    fn site(self) -> Site {
        if !self.has_aggregates {
            return Site::with_backlog(RECORDS);
        }
        let site = Site::with_backlog(0);
        // With this many user records, both batches and their halves end inside an aggregate.
        for users in Vec::from_iter((0..RECORDS).map(|it| it.to_string())).chunks(32) {
            let aggregate =
                users.iter().fold(Aggregate::default(), |all, it| all.user(it, it.clone()));
            site.scene.stream.put(&site.scene.shard(0), &users[0], aggregate.seal()).unwrap();
        }
        site
    }

    fn reader(self, site: &Site) -> Broker {
        let subscription = in_lanes(self.mode.subscription(TIMEOUT), self.lanes)
            .bisect_batch_on_error(true)
            .maximum_retry_attempts(0)
            .on_failure(site.log.clone());
        site.reader(subscription, |batch| {
            let has = |bad| batch.iter().any(|record| number(record) == bad);
            if has(HANGING) {
                Ending::Hangs
            } else if has(FAILING) {
                Ending::FailsAfter(Duration::ZERO)
            } else {
                steadily(batch)
            }
        })
    }

    /// Returns once each lane has begun about so many `calls`.
    async fn after_calls(self, site: &Site, calls: usize) {
        let begun = async {
            while site.calls().len() < calls * self.lanes {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(Duration::from_secs(60), begun).await.expect("the calls begin");
    }

    /// Reads the rest, and asserts that each good record is handled, and only the bad ones are given up.
    async fn assert_only_bad_records_remain(self, site: &Site) {
        self.reader(site).run(until_caught_up()).await.unwrap();

        let mut given_up = site.log.0.lock().unwrap().given_up.clone();
        given_up.sort_unstable();
        assert_eq!(given_up, [FAILING, HANGING], "{self:?}");
        let good = Vec::from_iter((0..RECORDS).filter(|it| !given_up.contains(it)));
        assert!(site.handled() == good, "{self:?}: {} records", site.handled().len());
        if self.mode == Mode::Transactions {
            assert_eq!(site.table.count(TOTAL), good.len(), "{self:?}");
        }
    }
}

#[seeded::test]
async fn only_bad_records_are_given_up() {
    for case in CASES {
        let site = case.site();
        case.assert_only_bad_records_remain(&site).await;
        site.assert_done_once(case.mode, RECORDS - 2);

        let full_batches = site.calls().into_iter().filter(|records| *records == 100).count();
        assert_eq!(full_batches, 2 * case.lanes, "each lane has learnt its size: {case:?}");
    }
}

#[seeded::test]
async fn hand_over_during_the_search_loses_no_record() {
    for case in CASES {
        for calls in CALLS_BEFORE_INTERRUPTION {
            let site = case.site();
            let stop = CancellationToken::new();
            let reader = case.reader(&site);
            let stopping = async {
                case.after_calls(&site, calls).await;
                stop.cancel();
            };
            let run = reader.run(until_caught_up().stopped_by(stop.clone()));
            tokio::join!(biased; run, stopping).0.unwrap();
            case.assert_only_bad_records_remain(&site).await;
        }
    }
}

#[seeded::test]
async fn crash_during_the_search_loses_no_record() {
    for case in CASES {
        for calls in CALLS_BEFORE_INTERRUPTION {
            let site = case.site();
            let reader = case.reader(&site);
            tokio::select! {
                biased;
                ended = reader.run(until_caught_up()) => panic!("the run has ended: {ended:?}"),
                () = case.after_calls(&site, calls) => {}
            }
            drop(reader);
            // The lease expires.
            sleep(Duration::from_secs(11)).await;
            case.assert_only_bad_records_remain(&site).await;
        }
    }
}
