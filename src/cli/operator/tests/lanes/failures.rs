//! A lane that fails ahead of the checkpoint, and a batch of which the row names one record (§lane-failures).

use super::*;
use crate::cli::operator::backlog::waiting_record;
use crate::cli::operator::next_records::blocking_records;
use crate::handler::{Handled, each};
use crate::lease::OwnerId;
use crate::lease::blocked::BlockedBy;
use crate::record::Aggregate;

#[seeded::test]
async fn failure_behind_a_slow_key_is_shown_during_and_between_runs() {
    for (payload, cause) in [("bad", BlockedBy::Records), ("down", BlockedBy::Unreachable)] {
        for lanes in Lanes::of_each_kind() {
            lanes.put_hot_key();
            let failing = lanes.put("x", payload);
            let shown = async |after| {
                sleep(after).await;
                let status = lanes.status().await;
                let failure = status.lane_failure.unwrap();
                assert_eq!((failure.cause, &failure.first), (cause, &failing));

                // Any tool would move the checkpoint past these, and runs would avoid a shard that has failed.
                assert!(status.blocked.is_none() && status.attempts == 0 && status.error.is_none());
                assert!(lanes.site.survey().await.blockage(&id(0)).unwrap().is_none());
                failure.since
            };
            let (has_succeeded, since) = tokio::join!(lanes.run(30), shown(secs(20)));
            assert!(!has_succeeded);
            assert_eq!(shown(secs(60)).await, since);
            // The next owner has not yet failed for long enough to report it by itself.
            assert_eq!(tokio::join!(lanes.run(30), shown(secs(2))).1, since);
            assert_eq!(shown(secs(0)).await, since);
        }
    }
}

#[seeded::test]
async fn failure_ends_when_its_record_is_done() {
    for is_fixed_between_runs in [false, true] {
        let lanes = Lanes::new("orders", 10);
        lanes.put_hot_key();
        lanes.put("x", "bad");
        let is_failing = Arc::new(AtomicBool::new(true));
        let handler = || {
            let is_failing = is_failing.clone();
            each(move |record: Record| {
                let fails = record.data == "bad" && is_failing.load(Ordering::SeqCst);
                async move {
                    sleep(secs(1)).await;
                    if fails { Err(HandlerError::new("no stock")) } else { Ok(()) }
                }
            })
        };
        let fix = async {
            sleep(secs(20)).await;
            assert!(lanes.status().await.lane_failure.is_some());
            is_failing.store(false, Ordering::SeqCst);
        };
        if is_fixed_between_runs {
            lanes.run_with(lanes.subscription(), handler(), 20).await;
            fix.await;
            assert!(lanes.run_with(lanes.subscription(), handler(), 20).await);
        } else {
            assert!(tokio::join!(lanes.run_with(lanes.subscription(), handler(), 90), fix).0);
        }
        assert!(lanes.site.survey().await.finished_ahead(&id(0)).is_some());
        assert!(lanes.status().await.lane_failure.is_none());
    }
}

#[seeded::test]
async fn failure_ends_when_a_filter_excludes_its_record() {
    let lanes = Lanes::new("orders", 10);
    lanes.put_hot_key();
    lanes.put("x", "bad");
    lanes.run(20).await;
    assert!(lanes.status().await.lane_failure.is_some());

    let filter = crate::filter::Filter::parse(r#"{"partitionKey":["hot"]}"#).unwrap();
    assert!(lanes.run_with(lanes.subscription().filter(filter), lanes.handler(), 20).await);
    assert!(lanes.status().await.lane_failure.is_none());
}

#[seeded::test]
async fn earliest_failure_is_shown_and_blocks_once_the_checkpoint_arrives() {
    let lanes = Lanes::new("orders", 10);
    (0..30).for_each(|number| _ = lanes.put("hot", format!("slow {number}")));
    let users = Aggregate::default().user("a", "good").user("x", "bad").user("o", "bad too");
    lanes.site.stream.put(&id(0), "a", users.seal()).unwrap();
    lanes.run(25).await;

    let survey = lanes.site.survey().await;
    let failure = survey.lane_failure(&id(0)).unwrap();
    let (sequence, user) = (&failure.blocked.first, failure.sub_sequence);
    let record = waiting_record(&lanes.site.context, &survey, &id(0), sequence, user).await;
    assert_eq!(record.unwrap().unwrap().data, "bad");

    lanes.run(30).await;
    let status = lanes.status().await;
    assert_eq!(status.blocked.unwrap().since, failure.blocked.since);
    assert!(status.lane_failure.is_none());
}

/// Otherwise `status` would take the handler's error for that of a failed run, and quote it to monitoring.
#[seeded::test]
async fn failure_is_shown_before_the_next_owners_first_renewal() {
    let lanes = Lanes::new("orders", 10);
    lanes.put_hot_key();
    lanes.put("x", "bad");
    lanes.run(20).await;

    let key = lanes.site.key(0);
    let seen = lanes.row().await;
    let owner = OwnerId::unique("next");
    lanes.site.table.acquire(&key, &owner, Some(&seen), None).await.unwrap();

    let status = lanes.status().await;
    assert!(status.owner.is_some() && status.lane_failure.is_some() && status.error.is_none());
}

/// The run's error quotes the handler, and `status --exit-code` would pass it on to monitoring.
#[seeded::test]
async fn failure_that_ends_before_the_checkpoint_moves_leaves_no_error() {
    let lanes = Lanes::new("orders", 10);
    lanes.put_hot_key();
    lanes.put("x", "bad");
    assert!(!lanes.run(20).await);

    let corrected = each(async |record: Record| {
        sleep(secs(if record.data == "bad" { 1 } else { 15 })).await;
        Ok::<(), HandlerError>(())
    });
    let look = async {
        sleep(secs(10)).await;
        let status = lanes.status().await;
        assert!(status.lane_failure.is_none());
        assert_eq!(status.error, None);
    };
    tokio::join!(lanes.run_with(lanes.subscription(), corrected, 60), look);
}

#[seeded::test]
async fn failure_is_void_after_any_other_write() {
    let lanes = Lanes::new("orders", 10);
    lanes.put_hot_key();
    lanes.put("x", "bad");
    lanes.run(20).await;
    assert!(lanes.status().await.lane_failure.is_some());

    lanes.reset_by_another_writer().await;
    assert!(lanes.status().await.lane_failure.is_none());
    let look = async {
        sleep(secs(2)).await;
        assert!(lanes.status().await.lane_failure.is_none(), "nor does the next owner revive it");
    };
    tokio::join!(lanes.run(20), look);
}

impl Lanes {
    /// Blocks the shard on a lane's batch of 64 records, of which the 41st is bad. Returns the batch's size if the row
    /// names only its first record, and the payloads that `skip` would take.
    async fn block_batch(
        &self,
        retries: Option<u32>,
        handler: impl Handler,
    ) -> (Option<usize>, Vec<String>) {
        for number in 0..640 {
            match number {
                401 => self.put("x", "bad"),
                _ => self.put(if number % 10 == 1 { "x" } else { "o" }, number),
            };
        }
        let subscription = self.subscription().batch_size(100).batching_window(secs(2));
        let subscription = match retries {
            Some(retries) => {
                subscription.maximum_retry_attempts(retries).on_failure(crate::Discard)
            }
            None => subscription,
        };
        let look = async {
            while self.status().await.blocked.is_none() {
                sleep(Duration::from_millis(100)).await;
            }
            let survey = self.site.survey().await;
            let shard = id(0);
            let blockage = survey.blockage(&shard).unwrap().unwrap();
            let read = blocking_records(&self.site.context, &survey, &shard, &blockage, None, true);
            (blockage.first_of(), read.await.unwrap().records.iter().map(text).collect())
        };
        tokio::select! {
            biased;
            _ = self.run_with(subscription, handler, 120) => panic!("the shard was never blocked"),
            seen = look => seen,
        }
    }
}

#[seeded::test]
async fn healthy_first_record_is_one_of_its_batchs_suspects() {
    for lanes in Lanes::of_each_kind() {
        assert_eq!(
            lanes.block_batch(Some(100), lanes.handler()).await,
            (Some(64), vec!["1".into()])
        );
    }
    // Without a retry limit the reader halves the batch, and names a healthy record until one is left.
    for lanes in Lanes::of_each_kind() {
        let (suspects, taken) = lanes.block_batch(None, lanes.handler()).await;
        assert!(
            suspects.is_some() && taken.len() == 1 && taken != ["bad"],
            "{suspects:?} {taken:?}"
        );
    }
}

#[seeded::test]
async fn record_that_the_handler_has_named_is_the_only_suspect() {
    for retries in [None, Some(100)] {
        // Many handlers report every record from the failed one on.
        for reported in [1, usize::MAX] {
            let reporting = move |batch: Batch| {
                let failed = batch.iter().skip_while(|record| record.data != "bad").take(reported);
                std::future::ready(Handled::Failed(failed.map(|it| it.sequence.clone()).collect()))
            };
            let seen = Lanes::new("orders", 10).block_batch(retries, reporting).await;
            assert_eq!(seen, (None, vec!["bad".into()]));
        }
        let one_by_one = each(|record: Record| {
            std::future::ready(if record.data == "bad" {
                Err(HandlerError::new("bad"))
            } else {
                Ok(())
            })
        });
        let seen = Lanes::new("orders", 10).block_batch(retries, one_by_one).await;
        assert_eq!(seen, (None, vec!["bad".into()]));
    }
}

/// The failure has not lasted long enough for `blocked`.
#[seeded::test]
async fn attempts_of_a_lanes_batch_have_its_suspects() {
    let lanes = Lanes::new("orders", 10);
    for payload in ["good", "bad", "good too"] {
        lanes.put("x", payload);
    }
    let subscription = lanes.subscription().batch_size(3).batching_window(secs(1));
    let look = async {
        sleep(secs(4)).await;
        assert!(lanes.status().await.blocked.is_none());
        let (survey, shard) = (lanes.site.survey().await, id(0));
        let blockage = survey.blockage(&shard).unwrap().unwrap();
        assert_eq!(blockage.first_of(), Some(3));
        let read = blocking_records(&lanes.site.context, &survey, &shard, &blockage, None, true);
        assert_eq!(read.await.unwrap().records.len(), 1);
    };
    tokio::join!(lanes.run_with(subscription, lanes.handler(), 60), look);
}
