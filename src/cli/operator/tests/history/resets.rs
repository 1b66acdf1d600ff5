//! §reset-spares-history, and the reads of a reset's plan.

use super::*;
use crate::cli::operator::effect::MoveEffect;
use crate::cli::operator::pause_state::PauseState;
use crate::cli::operator::reset;
use crate::cli::operator::snapshot::Snapshot;
use crate::lineage::Rows;
use crate::source::timing::ARRIVAL_SKEW;
use crate::util::visits::take_visits;

impl Site {
    async fn planned(&self, shards: &[String], to: ResetTo) -> ResetPlan {
        reset::plan(&self.context, &self.survey().await, shards, &to).await.unwrap()
    }

    async fn reset_all(&self, to: ResetTo, is_rewind_only: bool) -> Result<(), ToolError> {
        if is_rewind_only { self.rewind(to).await.map(drop) } else { self.reset(&[], to).await }
    }

    fn delete_rows(&self, shards: std::ops::Range<usize>) {
        for shard in shards {
            self.table.delete(&self.key(shard));
        }
    }
}

#[seeded::test]
async fn rewind_writes_only_the_shards_that_it_may_replay() {
    for (stream, rounds) in SOURCES.into_iter().flat_map(|it| [(it, 2), (it, 20)]) {
        let mut site = Site::aged(stream, rounds).await;
        site.put(3 * rounds, "a");
        site.reshard(3 * rounds, "b");
        site.catch_up().await;

        site.context.is_transactional = true;
        let table = site.count_calls();
        for is_rewind_only in [false, true] {
            site.reset_all(site.ago(2 * HOUR), is_rewind_only).await.unwrap();
            let writes = table.take().writes;
            assert_eq!(writes, 2 + 4 * 2, "the pause, and four rows with their rewind logs");
            assert_eq!(site.catch_up().await, "abbb");
        }
    }
}

#[seeded::test]
async fn restore_writes_only_the_shards_that_were_unfinished() {
    for rounds in [2, 20] {
        let mut site = Site::aged("orders", rounds).await;
        let saved = Snapshot::of(&site.context, &site.survey().await, false).unwrap();
        site.put(3 * rounds, "a");
        site.reshard(3 * rounds, "b");
        site.catch_up().await;

        let table = site.count_calls();
        let survey = site.survey().await;
        let plan = saved.plan(&survey).unwrap();
        moves::apply(&site.context, &survey, &plan.moves, finished(&plan.left_finished))
            .await
            .unwrap();
        assert_eq!(table.take().writes, 2 + 4);
        assert_eq!(site.catch_up().await, "abbb");
    }
}

#[seeded::test]
async fn shard_reopens_within_the_skew_or_if_it_is_named() {
    let site = Site::aged("orders", 1).await;
    let limit = site.survey().await.row(&id(0)).unwrap().passed_at().unwrap() + ARRIVAL_SKEW;
    assert_eq!(site.planned(&[], at(limit)).await.moves.len(), 4);
    assert_eq!(site.planned(&[], at(limit.shifted(1))).await.left_finished, [0, 1, 2].map(id));

    site.reset(&[1], site.ago(HOUR)).await.unwrap();
    assert!(!site.survey().await.is_finished(&id(1)));
}

#[seeded::test]
async fn ancestors_without_rows_stay_finished() {
    for (stream, rounds) in SOURCES.into_iter().flat_map(|it| [(it, 2), (it, 20)]) {
        let mut site = Site::aged(stream, rounds).await;
        site.delete_rows(0..3 * rounds);
        site.put(3 * rounds, "a");

        let table = site.count_calls();
        site.reset(&[], site.ago(HOUR)).await.unwrap();
        assert_eq!(table.take().writes, 2 + 3, "the pause, the open shard and its parents");
        assert_eq!(site.catch_up().await, "a");
    }
}

#[seeded::test]
async fn repeating_an_interrupted_rewind_ends_its_pause() {
    let cuts = [0, 4, 6].into_iter().flat_map(|it| (1..=5).map(move |n| (it, n)));
    for ((deleted, writes), is_rewind_only) in cuts.flat_map(|it| [(it, false), (it, true)]) {
        let site = Site::aged("orders", 2).await;
        site.reshard(6, "b");
        site.catch_up().await;
        site.delete_rows(0..deleted);

        site.link.loses_replies.store(false, Ordering::SeqCst);
        // The target stays the same, or `--rewind-only` would not move the first attempt's shards again.
        let to = site.ago(HOUR);
        site.link.cut_after(writes);
        assert_fails(
            site.reset_all(to.clone(), is_rewind_only).await,
            Exit::Failed,
            "stays paused",
        );
        site.link.cut_after(usize::MAX);
        site.reset_all(to, is_rewind_only).await.unwrap();
        assert_eq!(site.survey().await.pause, PauseState::Running);
        assert_eq!(site.catch_up().await, "bbb");
    }
}

#[seeded::test]
async fn plan_is_refused_if_a_spared_shard_was_reopened_since() {
    let site = Site::aged("orders", 1).await;
    site.reshard(3, "b");
    let survey = site.survey().await;
    let plan = site.planned(&[], site.ago(HOUR)).await;
    site.reset(&[], HORIZON).await.unwrap();
    let applied =
        moves::apply(&site.context, &survey, &plan.moves, finished(&plan.left_finished)).await;
    assert_fails(applied, Exit::Refused, "reopened");
}

/// Reshards, quiet shards, deleted rows and interrupted resets at random. Each record is another letter.
async fn play_rewinds(seed: u64) -> BTreeSet<&'static str> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let site = Site::named(rng.choice(SOURCES).unwrap(), 2);
    let began = site.clock.wall();
    let mut open = site.stream.shards();
    let mut puts = Vec::new();
    let mut sights = BTreeSet::new();
    for letter in 'a'..='x' {
        rng.shuffle(&mut open);
        site.stream.put(&open[0], "key", letter.to_string()).unwrap();
        puts.push((site.clock.wall(), letter));
        let parent = open.pop().unwrap();
        if open.len() > 1 {
            let other = open.pop().unwrap();
            open.push(site.stream.merge(&parent, &other));
        } else {
            open.extend(site.stream.split(&parent));
        }
        sleep(secs(rng.u64(2..300))).await;
        if rng.u8(..3) == 0 {
            site.catch_up().await;
        }
        if rng.u8(..4) > 0 {
            continue;
        }

        let survey = site.survey().await;
        for shard in survey.shards.keys().filter(|shard| survey.is_finished(shard)) {
            if rng.u8(..3) == 0 {
                site.table.delete(&site.context.shard_key(shard));
            }
        }
        let time = began + site.clock.wall().since(began).mul_f64(rng.f64());
        let plan = site.planned(&[], at(time)).await;
        if !plan.left_finished.is_empty() {
            sights.insert("a shard was left finished");
        }
        if plan.moves.iter().any(|it| matches!(it.to, edits::Place::End { .. })) {
            sights.insert("an ancestor got a row");
        }
        site.link.cut_after(rng.usize(..60));
        let first_attempt = site.reset(&[], at(time)).await;
        site.link.cut_after(usize::MAX);
        if first_attempt.is_err() {
            sights.insert("a reset was repeated");
            site.reset(&[], at(time)).await.unwrap();
        }
        let wanted = puts.iter().filter(|(at, _)| *at >= survey.profile.arrival_at(time));
        assert_eq!(sorted(site.catch_up().await), String::from_iter(wanted.map(|(_, it)| it)));
    }
    sights
}

#[test]
fn no_history_of_reshards_makes_a_rewind_inexact() {
    let sights = ["a shard was left finished", "an ancestor got a row", "a reset was repeated"];
    play_seeds(&sights, play_rewinds);
}

#[seeded::test]
async fn quiet_shards_are_read_only_for_a_target_after_their_silence() {
    for shards in [4, 40] {
        let site = Site::new(shards);
        site.put(0, "o");
        sleep(5 * HOUR).await;
        site.catch_up().await;
        let survey = site.survey().await;
        let idle = Vec::from_iter((0..shards).map(|shard| survey.idle_until(&id(shard)).unwrap()));
        let shards_read = async |time| {
            let before = site.stream.calls()["iterator"];
            assert_eq!(site.effects(&[], at(time)).await, vec![MoveEffect::Keeps; shards]);
            site.stream.calls()["iterator"] - before
        };
        assert_eq!(shards_read(*idle.iter().min().unwrap()).await, 0);
        assert_eq!(shards_read(idle.iter().max().unwrap().shifted(1)).await, shards as u64);

        // A record that arrives during a long pause is after the silence.
        site.put(0, "a");
        sleep(3 * HOUR).await;
        let effects = site.effects(&[], site.ago(2 * HOUR)).await;
        assert_eq!(effects[0], MoveEffect::Skips { records: 1, is_exact: true });
    }
}

#[seeded::test]
async fn rewind_only_visits_each_unread_child_once() {
    for parents in [5, 50] {
        let site = Site::new(parents);
        for parent in 0..parents {
            for child in site.stream.split(&id(parent)) {
                site.stream.put(&child, "key", "a").unwrap();
            }
        }
        sleep(2 * HOUR).await;
        let survey = site.survey().await;
        let mut assessed = site.assessed(&[], &site.ago(HOUR)).await;
        // A table's shard ids need not put parents first.
        assessed.reverse();

        take_visits();
        let (moves, unmoved) = survey.without_skips(assessed).unwrap();
        assert_eq!((take_visits(), moves.len(), unmoved), (3 * parents, 3 * parents, vec![]));
    }
}
