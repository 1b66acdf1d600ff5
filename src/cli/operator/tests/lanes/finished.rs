//! The records that lanes have finished after the checkpoint, in `inspect` and in a reset's plan (§lane-positions).

use super::*;
use crate::cli::operator::effect;
use crate::cli::operator::effect::MoveEffect::{self, Keeps, Replays, Skips};
use crate::cli::operator::next_records::next_records;
use crate::cli::operator::snapshot::Snapshot;
use crate::cli::operator::tests::effects::at;
use crate::record::Aggregate;

const SKIPS_ONE: MoveEffect = Skips { records: 1, is_exact: true };

impl Lanes {
    /// The effect of a reset, and whether it says that finished records come again.
    async fn plan(&self, to: ResetTo) -> (MoveEffect, bool) {
        let (planned, effect) = self.site.assessed(&[id(0)], &to).await.remove(0);
        (effect, planned.repeats_finished)
    }

    /// Whether each of the next records is marked as finished.
    async fn marks(&self, limit: usize, unpacks: bool) -> Vec<bool> {
        let survey = self.site.survey().await;
        let next =
            next_records(&self.site.context, &survey, &id(0), limit, None, unpacks).await.unwrap();
        next.records.iter().map(|record| next.is_finished(record)).collect()
    }
}

#[seeded::test]
async fn plan_replays_finished_records_and_calls_none_unhandled() {
    for lanes in Lanes::of_each_kind() {
        let sequences = lanes.block_on_the_101st().await;
        let after = |number: usize| ResetTo::After(sequences[number].clone());
        assert_eq!(lanes.plan(after(99)).await, (Replays, true));
        assert_eq!(lanes.plan(after(100)).await, (SKIPS_ONE, true));
        assert_eq!(lanes.plan(after(298)).await, (SKIPS_ONE, true));
        assert_eq!(lanes.plan(after(299)).await, (SKIPS_ONE, false));
        assert_eq!(lanes.plan(LATEST).await, (SKIPS_ONE, false));

        let context = &lanes.site.context;
        let survey = lanes.site.survey().await;
        let restore =
            Snapshot::of(&lanes.site.context, &survey, false).unwrap().moves(&survey).unwrap();
        assert_eq!(effect::assess(context, &survey, restore.clone()).await[0].1, Replays);
        assert_eq!(effect::rewind_only(context, &survey, restore).await.unwrap().0[0].1, Replays);

        lanes.site.reset(&[0], after(100)).await.unwrap();
        assert_eq!(lanes.plan(after(100)).await, (Keeps, false));
        assert_eq!(lanes.finish().await.len(), 199);
    }
}

#[seeded::test]
async fn reset_to_a_time_replays_only_if_finished_records_follow_it() {
    for lanes in Lanes::of_each_kind() {
        let mut times = Vec::new();
        for (key, payload) in [("o", "first"), ("x", "bad"), ("o", "early"), ("o", "late")] {
            lanes.put(key, payload);
            sleep(secs(100)).await;
            times.push(at(lanes.site.clock.wall()));
            sleep(secs(100)).await;
        }
        lanes.run(30).await;
        let expected = [(Replays, true), (SKIPS_ONE, true), (SKIPS_ONE, true), (SKIPS_ONE, false)];
        for (time, expected) in times.into_iter().zip(expected) {
            assert_eq!(lanes.plan(time).await, expected);
        }
    }
}

#[seeded::test]
async fn finished_records_are_marked_while_the_next_owner_would_skip_them() {
    for lanes in Lanes::of_each_kind() {
        let sequences = lanes.block_on_the_101st().await;
        lanes.put("o", "new");
        assert_eq!(lanes.marks(300, true).await, [&[false][..], &[true; 199], &[false]].concat());

        lanes.reset_by_another_writer().await;
        assert_eq!(lanes.marks(300, true).await, [false; 201]);
        let skips_all = Skips { records: 200, is_exact: true };
        assert_eq!(lanes.plan(ResetTo::After(sequences[299].clone())).await, (skips_all, false));
    }
}

/// A whole aggregate goes to the lane of its own key, here `o`.
#[seeded::test]
async fn marks_follow_the_readers_view_of_aggregates() {
    for (reader_unpacks, of_users, of_whole) in [
        (true, [false, false, true, true], [false, false, true]),
        (false, [false, true, true, true], [false, true, true]),
    ] {
        let lanes = Lanes::new("orders", 10);
        lanes.put("o", "first");
        lanes.put("x", "bad");
        for users in [
            Aggregate::default().user("x", "1").user("a", "2"),
            Aggregate::default().user("a", "3"),
        ] {
            lanes.site.stream.put(&id(0), "o", users.seal()).unwrap();
        }
        let fails = |batch: Batch| {
            std::future::ready(if batch[0].data == "bad" {
                Err(HandlerError::new("bad"))
            } else {
                Ok(())
            })
        };
        lanes.run_with(lanes.subscription().deaggregate(reader_unpacks), fails, 30).await;
        assert_eq!(lanes.marks(10, true).await, of_users);
        assert_eq!(lanes.marks(10, false).await, of_whole);
    }
}

/// A backfill must know that the handler has had records.
#[seeded::test]
async fn lanes_ahead_of_the_very_first_record_are_progress_but_finish_nothing() {
    let lanes = Lanes::new("dynamodb:orders", 10);
    lanes.put("x", "bad");
    lanes.put("o", "handled");
    assert!(!lanes.site.survey().await.has_progress());
    lanes.run(30).await;
    assert!(lanes.site.survey().await.has_progress());
    assert_eq!(lanes.marks(10, true).await, [false; 2]);
}
