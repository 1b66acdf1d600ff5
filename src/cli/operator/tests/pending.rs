//! What the operator sees of a call that makes no progress (§hanging-calls).

use std::num::NonZeroUsize;

use super::*;
use crate::cli::operator::pending::first_unfinished;
use crate::handler::each;
use crate::lease::pending::PendingCall;
use crate::lineage::Rows;
use crate::record::{Aggregate, Record};

impl Site {
    /// Plays `watch` beside a run whose handler takes 100 s for an `x`. The run then crashes.
    async fn beside_a_slow_call<T>(&self, lanes: usize, watch: impl Future<Output = T>) -> T {
        let handler = each(|record: Record| sleep(secs(if record.data == "x" { 100 } else { 0 })));
        let subscription = Subscription::new("orders")
            .start_at(Position::TrimHorizon)
            .parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let broker = Broker::new(self.stream.clone(), TableLink::to(&self.table))
            .clock(self.clock.clone())
            .subscribe(subscription, handler);
        tokio::select! {
            biased;
            ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
            seen = watch => seen,
        }
    }

    async fn pending_after(&self, seconds: u64) -> Option<PendingCall> {
        sleep(secs(seconds)).await;
        self.survey().await.pending_call(&id(0)).cloned()
    }
}

#[seeded::test]
async fn a_call_is_pending_from_a_minute_on_until_it_returns() {
    for (lanes, is_aggregate) in [(1, false), (4, false), (1, true)] {
        let site = Site::new(1);
        site.put(0, "ab");
        if is_aggregate {
            let aggregate = Aggregate::default().user("c", "c").user("x", "x").user("d", "d");
            site.stream.put(&id(0), "c", aggregate.seal()).unwrap();
        } else {
            site.put(0, "cxd");
        }

        let watch = async {
            assert_eq!(site.pending_after(59).await, None);
            let call = site.pending_after(7).await.unwrap();
            let survey = site.survey().await;
            assert!((secs(64)..=secs(66)).contains(&survey.now.since(call.since)), "{call:?}");
            assert!(survey.blockage(&id(0)).unwrap().is_none());
            let record = first_unfinished(&site.context, &survey, &id(0), &call).await.unwrap();
            assert_eq!(record.unwrap().data, "x");
            assert_eq!(site.pending_after(40).await, None);
        };
        site.beside_a_slow_call(lanes, watch).await;
    }
}

#[seeded::test]
async fn a_crashed_owners_call_is_not_shown() {
    let site = Site::new(1);
    site.put(0, "x");
    assert!(site.beside_a_slow_call(1, site.pending_after(70)).await.is_some());
    assert_eq!(site.pending_after(11).await, None);

    // As other software with the same owner id would, this leaves the attribute in the row.
    let owner = site.survey().await.row(&id(0)).unwrap().owner.clone().unwrap();
    site.take(0, owner.as_str()).await;
    let survey = site.survey().await;
    assert!(survey.row(&id(0)).unwrap().is_live(survey.now));
    assert_eq!(survey.pending_call(&id(0)), None);
}
