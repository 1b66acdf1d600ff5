//! The skipped records that a reset reports, positions inside aggregates, and saved positions.

use super::*;
use crate::cli::operator::effect::MoveEffect::{self, Keeps, Replays, Skips};
use crate::cli::operator::files::NewFile;
use crate::cli::operator::moves::Move;
use crate::cli::operator::reset_request::{ResetRequest, ResetTarget};
use crate::cli::operator::snapshot::Snapshot;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{effect, moves, reset};
use crate::record::Aggregate;

pub(super) fn at(time: Timestamp) -> ResetTo {
    ResetTo::Position(Position::AtTimestamp(time))
}

fn skips(records: usize) -> MoveEffect {
    Skips { records, is_exact: true }
}

impl Site {
    pub(super) async fn assessed(
        &self,
        shards: &[String],
        to: &ResetTo,
    ) -> Vec<(Move, MoveEffect)> {
        let survey = self.survey().await;
        let moves = reset::plan(&self.context, &survey, shards, to).await.unwrap().moves;
        effect::assess(&self.context, &survey, moves).await
    }

    pub(super) async fn effects(&self, shards: &[String], to: ResetTo) -> Vec<MoveEffect> {
        self.assessed(shards, &to).await.into_iter().map(|(_, effect)| effect).collect()
    }

    /// Resets all shards with `--rewind-only`, and returns those that stay.
    pub(super) async fn rewind(&self, to: ResetTo) -> Result<Vec<String>, ToolError> {
        let survey = self.survey().await;
        let target = ResetTarget::Named(to);
        let request = ResetRequest { context: &self.context, target, shards: &[] };
        let plan = request.plan(&survey).await?;
        let (survey, plan) = request.wait_for_late_records(survey, plan, |_| Ok(())).await?;
        let (planned, unmoved) = effect::rewind_only(&self.context, &survey, plan.moves).await?;
        let moves: Vec<_> = planned.into_iter().map(|(planned, _)| planned).collect();
        let unwritten = Unwritten { finished: &plan.left_finished, unmoved: &unmoved };
        moves::apply(&self.context, &survey, &moves, unwritten).await?;
        Ok(unmoved)
    }
}

#[seeded::test]
async fn rewind_only_keeps_a_lagging_shard_in_place() {
    let site = Site::new(3);
    let first = site.put(1, "x");
    site.put(1, &"y".repeat(20));
    site.put(2, "q");
    sleep(secs(30)).await;
    let time = site.clock.wall();
    site.put(0, "a");
    site.put(1, "z");
    site.run(Position::TrimHorizon).await;
    site.reset(&[1], ResetTo::After(first)).await.unwrap();

    assert_eq!(site.effects(&[], at(time)).await, [Replays, skips(20), Keeps]);
    assert_eq!(site.effects(&[], LATEST).await, [Keeps, skips(21), Keeps]);
    assert_eq!(site.effects(&[], HORIZON).await, [Replays, Replays, Replays]);
    assert_eq!(site.rewind(at(time)).await.unwrap(), [id(1)]);
    assert_eq!(sorted(site.run(Position::Latest).await), format!("a{}z", "y".repeat(20)));
}

impl Site {
    /// Puts a record whose arrival time is `time`.
    pub(super) fn put_at(&self, letter: &str, time: Timestamp) -> SequenceNumber {
        self.clock.skew(time.as_millis() - self.clock.wall().as_millis());
        let sequence = self.put(0, letter);
        self.clock.skew(0);
        sequence
    }
}

#[seeded::test]
async fn rewind_only_finds_an_older_record_after_a_newer_one() {
    for checkpoint_ms in [-30_000, -200, 200, 30_000] {
        for newer_ms in [500, 59_000] {
            let site = Site::new(1);
            let time = site.clock.wall() + secs(100);
            sleep(secs(300)).await;
            let handled = site.put_at("a", time.shifted(checkpoint_ms));
            site.reset(&[0], ResetTo::After(handled)).await.unwrap();
            site.put_at("b", time.shifted(newer_ms));
            site.put_at("c", time.shifted(-500));

            assert_eq!(site.effects(&[], at(time)).await, [skips(1)], "{checkpoint_ms}");
            assert_eq!(site.rewind(at(time)).await.unwrap(), [id(0)], "{checkpoint_ms}");
            assert_eq!(site.run(Position::Latest).await, "bc", "{checkpoint_ms}");
        }
    }
}

#[seeded::test]
async fn rewind_only_moves_a_shard_that_passes_nothing() {
    for (checkpoint_ms, effect, expected) in [(-200, Keeps, "bc"), (200, Replays, "abc")] {
        let site = Site::new(1);
        let time = site.clock.wall() + secs(100);
        sleep(secs(300)).await;
        let handled = site.put_at("a", time.shifted(checkpoint_ms));
        site.reset(&[0], ResetTo::After(handled)).await.unwrap();
        site.put_at("b", time.shifted(500));
        site.put_at("c", time);

        assert_eq!(site.effects(&[], at(time)).await, [effect]);
        assert!(site.rewind(at(time)).await.unwrap().is_empty());
        assert_eq!(site.run(Position::Latest).await, expected);
    }
}

#[seeded::test]
async fn the_search_ends_a_minute_past_the_time() {
    let site = Site::new(1);
    let time = site.clock.wall() + secs(1);
    sleep(secs(61)).await;
    site.put(0, &"a".repeat(5_000));
    assert_eq!(site.effects(&[], at(time)).await, [Keeps]);
    assert_eq!(site.stream.calls()["records"], 1);
}

#[seeded::test]
async fn rewind_only_to_a_recent_time_waits_for_late_records() {
    let site = Site::new(1);
    let time = site.clock.wall() + secs(100);
    sleep(secs(110)).await;
    let handled = site.put(0, "a");
    site.reset(&[0], ResetTo::After(handled)).await.unwrap();
    let late = async {
        sleep(secs(40)).await;
        site.put_at("b", time.shifted(-500));
    };
    assert_eq!(tokio::join!(site.rewind(at(time)), late).0.unwrap(), [id(0)]);
    assert_eq!(site.run(Position::Latest).await, "b");
}

#[seeded::test]
async fn rewind_only_to_latest_keeps_its_time_while_it_waits() {
    let site = Site::new(1);
    let handled = site.put(0, "a");
    site.reset(&[0], ResetTo::After(handled)).await.unwrap();
    let newer = async {
        sleep(secs(40)).await;
        site.put(0, "b");
    };
    assert!(tokio::join!(site.rewind(LATEST), newer).0.unwrap().is_empty());
    assert_eq!(site.run(Position::Latest).await, "b");
}

/// §edit-while-paused
#[seeded::test]
async fn repeated_rewind_only_ends_its_pause_although_a_shard_lags() {
    let site = Site::new(3);
    let first = site.put(2, "x");
    site.put(2, "y");
    sleep(secs(120)).await;
    let time = site.clock.wall();
    site.put(0, "a");
    site.put(1, "b");
    site.run(Position::TrimHorizon).await;
    site.reset(&[2], ResetTo::After(first)).await.unwrap();

    site.link.loses_replies.store(false, Ordering::SeqCst);
    site.link.cut_after(2);
    let error = site.rewind(at(time)).await.unwrap_err();
    assert!(error.to_string().ends_with("stays paused until this command is run again"), "{error}");
    site.link.cut_after(usize::MAX);
    assert_eq!(site.rewind(at(time)).await.unwrap(), [id(2)]);
    assert_eq!(sorted(site.run(Position::Latest).await), "aby");
}

#[seeded::test]
async fn interrupted_reset_of_some_shards_says_to_resume() {
    let site = Site::new(3);
    site.link.loses_replies.store(false, Ordering::SeqCst);
    site.link.cut_after(2);
    assert_fails(site.reset(&[0, 1], HORIZON).await, Exit::Failed, "and then `leasehold resume`");
}

#[seeded::test]
async fn a_long_backlog_is_counted_only_in_part() {
    let site = Site::new(1);
    site.put(0, &"a".repeat(10_500));
    assert_eq!(site.effects(&[], LATEST).await, [Skips { records: 10_000, is_exact: false }]);
}

#[seeded::test]
async fn with_rewind_only_an_unread_child_does_not_inherit_the_time() {
    for reopens_parent in [true, false] {
        let site = Site::new(1);
        site.put(0, "a");
        site.stream.split(&id(0));
        site.run(Position::TrimHorizon).await;
        site.table.delete(&site.key(1));
        site.put(1, "b");
        sleep(secs(30)).await;
        if reopens_parent {
            // Nothing then shows when it ended.
            let change = Change { checkpoint_at: Edit::Remove, ..Change::default() };
            site.table.update(&site.key(0), &Condition::Always, &change).await.unwrap();
        }
        let unmoved = site.rewind(at(site.clock.wall() - secs(10))).await.unwrap();
        assert_eq!(unmoved, if reopens_parent { vec![] } else { vec![id(1)] });
        assert_eq!(site.run(Position::Latest).await, "b");
    }
}

#[seeded::test]
async fn reset_counts_user_records_and_can_stop_inside_an_aggregate() {
    let site = Site::new(1);
    let a = site.put(0, "a");
    let shard = [id(0)];
    let aggregate = Aggregate::default().user("k", "b").user("k", "c").user("k", "d").seal();
    let sequence = site.stream.put(&id(0), "k", aggregate).unwrap();
    site.put(0, "e");
    for (to, effect, expected) in [
        (ResetTo::After(sequence.clone()), skips(3), "e"),
        (ResetTo::AfterUser(sequence.clone(), 0), skips(1), "cde"),
        (ResetTo::AfterUser(sequence.clone(), 2), skips(3), "e"),
        (ResetTo::AtUser(sequence.clone(), 0), Keeps, "bcde"),
        (ResetTo::AtUser(sequence.clone(), 2), skips(2), "de"),
    ] {
        site.reset(&[0], ResetTo::After(a.clone())).await.unwrap();
        assert_eq!(site.effects(&shard, to.clone()).await, [effect], "{to:?}");
        site.reset(&[0], to.clone()).await.unwrap();
        assert_eq!(site.run(Position::Latest).await, expected, "{to:?}");
    }
    let whole = site.assessed(&shard, &ResetTo::After(sequence.clone())).await;
    assert!(whole[0].0.notes[0].contains("aggregate of 3 user records"));
    assert_fails(site.reset(&[0], ResetTo::AfterUser(sequence, 3)).await, Exit::NotFound, "has 3");
}

#[seeded::test]
async fn saved_positions_undo_a_reset_even_after_a_split() {
    let site = Site::new(2);
    site.put(1, "i");
    for _ in 0..4 {
        site.run(Position::TrimHorizon).await;
        sleep(DAY / 2).await;
    }
    site.put(0, "a");
    let aggregate = Aggregate::default().user("k", "b").user("k", "c").seal();
    let sequence = site.stream.put(&id(0), "k", aggregate).unwrap();
    site.reset(&[0], ResetTo::AfterUser(sequence, 0)).await.unwrap();
    site.put(1, "d");

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("positions.json");
    let mut file = NewFile::create(&path).unwrap();
    let snapshot = Snapshot::of(&site.context, &site.survey().await, false).unwrap();
    file.write_line(&serde_json::to_string(&snapshot).unwrap()).unwrap();
    file.finish().unwrap();
    assert_fails(NewFile::create(&path).map(drop), Exit::Usage, "already exists");

    site.stream.split(&id(0));
    site.put(2, "e");
    site.reset(&[], LATEST).await.unwrap();
    assert_eq!(site.run(Position::Latest).await, "");
    let snapshot = Snapshot::load(&path).unwrap();
    let survey = site.survey().await;
    moves::apply(&site.context, &survey, &snapshot.moves(&survey).unwrap(), Unwritten::default())
        .await
        .unwrap();
    assert_eq!(sorted(site.run(Position::Latest).await), "cde");

    let other = StreamContext { namespace: Some("other".into()), ..site.context };
    // Another namespace's positions can be restored, and the command asks first.
    assert!(snapshot.moves(&Survey::read(&other).await.unwrap()).is_ok());
    assert_eq!(snapshot.other_namespace(&other), Some("orders"));
    std::fs::write(&path, "").unwrap();
    assert_fails(Snapshot::load(&path), Exit::Usage, "positions.json");
}
