//! The documents of an owner that inherits positions, in the order of a redrive (§documents-in-order).
//!
//! A record's payload is its number.

use std::collections::BTreeMap;

use tokio::time::timeout;

use super::*;
use crate::destination::{Destination, DestinationError, FailedBatch, GivenUp};
use crate::lease::LEASE_DURATION;
use crate::lease::lanes::lane_of;
use crate::record::kpl::Aggregate;

const RECORDS: usize = 100;
const KEYS: usize = 20;

/// Long enough to give all records up.
const RUN_SECONDS: u64 = 40;

fn number_of(record: &Record) -> usize {
    text(record).parse().unwrap()
}

/// A destination that never answers the writes for which `hangs` is true.
struct Bucket<F> {
    documents: Arc<Mutex<Vec<FailedBatch>>>,
    hangs: F,
}

impl<F: Fn(&Record) -> bool + Send + Sync + 'static> Destination for Bucket<F> {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        if (self.hangs)(&batch.records[0]) {
            std::future::pending::<()>().await;
        }
        self.documents.lock().unwrap().push(batch.clone());
        Ok(())
    }
}

struct Incident {
    lanes: Lanes,
    documents: Arc<Mutex<Vec<FailedBatch>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Crash,
    Release,
}

/// What one owner did.
struct Owned {
    /// The number of records in each call.
    calls: Vec<usize>,
    documents: Vec<FailedBatch>,
}

impl Incident {
    /// The first owner gives records up singly, and gets further in each lane than in the one before.
    async fn after_first_owner(
        count: usize,
        is_aggregated: bool,
        reason: GivenUp,
        end: End,
    ) -> Self {
        println!("{count} lanes, aggregated: {is_aggregated}, {reason}");
        let lanes = Lanes::new("orders", count);
        // Positions need a checkpoint.
        lanes.put("o", "first");
        assert!(lanes.run(10).await);
        let records = (0..RECORDS).map(|it| (format!("key{}", it % KEYS), it.to_string()));
        if is_aggregated {
            let all = records.fold(Aggregate::default(), |all, (key, data)| all.user(&key, data));
            lanes.site.stream.put(&id(0), "all", all.seal()).unwrap();
        } else {
            records.for_each(|(key, data)| _ = lanes.put(&key, data));
        }
        sleep(secs(120)).await;

        let incident = Self { lanes, documents: Arc::default() };
        let hangs = move |it: &Record| number_of(it) >= KEYS + lane_of(it, count) * 60 / count;
        incident.own(reason, 1, hangs, end).await;
        if end == End::Crash {
            // Recovery, whose batches mix the lanes, starts after a second crash.
            incident.own(reason, 1, |_| true, end).await;
        }
        incident
    }

    /// Plays an owner whose handler always fails, and which gives records up for this `reason`.
    async fn own(
        &self,
        reason: GivenUp,
        batch_size: usize,
        hangs: impl Fn(&Record) -> bool + Send + Sync + 'static,
        end: End,
    ) -> Owned {
        let bucket = Bucket { documents: self.documents.clone(), hangs };
        let base =
            self.lanes.subscription().deaggregate(true).batch_size(batch_size).on_failure(bucket);
        let subscription = match reason {
            GivenUp::RecordAgeExceeded => base.maximum_record_age(secs(60)),
            GivenUp::KeyParked => base.maximum_retry_attempts(0).park_failing_keys(true),
            _ => base.maximum_retry_attempts(2),
        };
        let calls = Arc::new(Mutex::new(Vec::new()));
        let noted = calls.clone();
        let handler = move |batch: Batch| {
            noted.lock().unwrap().push(batch.len());
            async { Err::<(), _>(HandlerError::new("no stock")) }
        };

        let before = self.documents.lock().unwrap().len();
        let seconds = if end == End::Crash { 300 } else { RUN_SECONDS };
        let run = Box::pin(self.lanes.run_with(subscription, handler, seconds));
        assert_eq!(timeout(secs(RUN_SECONDS + 1), run).await.is_err(), end == End::Crash);
        sleep(LEASE_DURATION * 2).await;
        let calls = calls.lock().unwrap().clone();
        Owned { calls, documents: self.documents.lock().unwrap()[before..].to_vec() }
    }

    async fn finish(&self, reason: GivenUp) -> Owned {
        self.own(reason, RECORDS, |_| false, End::Release).await
    }

    fn unstored(&self) -> usize {
        RECORDS - self.documents.lock().unwrap().iter().map(|it| it.records.len()).sum::<usize>()
    }

    /// A redrive would deliver each record once, and each key in order.
    fn assert_in_order(&self) {
        let mut documents = self.documents.lock().unwrap().clone();
        documents.sort_by_key(|it| (it.records[0].sequence.clone(), it.records[0].sub_sequence));
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for number in documents.iter().flat_map(|it| it.records.iter().map(number_of)) {
            keys.entry(number % KEYS).or_default().push(number);
        }
        let expected = (0..KEYS).map(|key| (key, Vec::from_iter((key..RECORDS).step_by(KEYS))));
        assert_eq!(keys, BTreeMap::from_iter(expected));
    }
}

#[seeded::test]
async fn recovery_keeps_the_order_without_further_calls() {
    for (earlier, reason, attempts) in [
        (GivenUp::RecordAgeExceeded, GivenUp::RecordAgeExceeded, 0),
        (GivenUp::RecordAgeExceeded, GivenUp::RetryAttemptsExhausted, 3),
        (GivenUp::KeyParked, GivenUp::KeyParked, 0),
    ] {
        for (lanes, is_aggregated) in [(2, false), (2, true), (10, false), (10, true)] {
            let incident =
                Incident::after_first_owner(lanes, is_aggregated, earlier, End::Crash).await;
            let unstored = incident.unstored();
            let Owned { calls, documents } = incident.finish(reason).await;

            assert_eq!(calls, vec![unstored; attempts as usize]);
            assert!(documents.iter().all(|it| it.reason == reason && it.attempts == attempts));
            // Undivided, the batch would be one document.
            assert!(documents.len() <= lanes, "{} documents", documents.len());
            incident.assert_in_order();
        }
    }
}

#[seeded::test]
async fn crash_between_two_documents_repeats_no_call() {
    let reason = GivenUp::RetryAttemptsExhausted;
    for lanes in [2, 10] {
        let incident =
            Incident::after_first_owner(lanes, false, GivenUp::RecordAgeExceeded, End::Crash).await;
        let has_written = AtomicBool::new(false);
        let hangs = move |_: &Record| has_written.swap(true, Ordering::SeqCst);
        assert_eq!(incident.own(reason, RECORDS, hangs, End::Crash).await.calls.len(), 3);
        assert!(incident.unstored() > 0);

        let Owned { calls, documents } = incident.finish(reason).await;
        assert!(calls.is_empty(), "{calls:?}");
        assert!(documents.iter().all(|it| it.attempts == 3));
        incident.assert_in_order();
    }
}

#[seeded::test]
async fn batch_of_one_lane_stays_one_document() {
    let reason = GivenUp::RecordAgeExceeded;
    let incident = Incident::after_first_owner(10, false, reason, End::Release).await;
    let documents = incident.finish(reason).await.documents;
    let lanes = BTreeSet::from_iter(documents.iter().map(|it| lane_of(&it.records[0], 10)));
    assert!(lanes.len() > 1);
    assert_eq!(documents.len(), lanes.len());
    incident.assert_in_order();
}
