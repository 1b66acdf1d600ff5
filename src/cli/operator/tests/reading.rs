//! The reads behind `inspect`, `skip`, `reset` and `redrive`.

use std::assert_matches;

use super::*;
use crate::cli::operator::backlog::visit_backlog;
use crate::cli::operator::effect::MoveEffect;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{effect, reset, seek};
use crate::record::Record;
use crate::source::SourceErrorKind;
use crate::source::testing::TestSource;

fn context(source: &TestSource) -> StreamContext {
    let store = Arc::new(MemoryLeaseStore::with_clock(source.clock.clone()));
    let source = Arc::new(source.clone());
    StreamContext {
        scan: store.clone(),
        store,
        source,
        stream: TestSource::name(),
        namespace: None,
        is_previous: false,
        is_transactional: false,
        target_timeout: None,
    }
}

fn letters(records: &[Record]) -> String {
    records.iter().map(|record| char::from(record.data[0])).collect()
}

async fn between(context: &StreamContext, first: u64, last: u64) -> Result<String, ToolError> {
    Ok(letters(&seek::records_between(context, &id(0), &first.into(), &last.into()).await?))
}

/// §distrust-one-reply
#[seeded::test]
async fn empty_pages_hide_no_record_from_any_command() {
    let sources = [
        (TestSource::kinesis(), 1, Some(0)),
        (TestSource::kinesis(), 1, None),
        (TestSource::lagless(), 60, None),
    ];
    for (source, pages, lag) in sources {
        source.start_with_empty_pages(pages, lag);
        source.put("abc");
        sleep(secs(10)).await;
        let context = context(&source);
        let shard = id(0);
        let survey = Survey::read(&context).await.unwrap();

        let mut backlog = Vec::new();
        let keep = |record| {
            backlog.push(record);
            true
        };
        visit_backlog(&context, &survey, &shard, keep).await.unwrap();
        assert_eq!(letters(&backlog), "abc", "inspect and skip, lag {lag:?}");

        let moves = reset::plan(&context, &survey, &[id(0)], &LATEST).await.unwrap().moves;
        let effect = effect::assess(&context, &survey, moves).await.remove(0).1;
        assert_matches!(effect, MoveEffect::Skips { records: 3, .. });
        let before = seek::move_into(&context, &survey, &shard, &backlog[2], 0).await.unwrap();
        assert_eq!(before.to, edits::Place::After(2.into(), backlog[1].arrived_at));

        assert_eq!(seek::record(&context, &shard, &2.into()).await.unwrap(), backlog[1]);
        assert_eq!(between(&context, 1, 3).await.unwrap(), "abc", "redrive, lag {lag:?}");
    }
}

#[seeded::test]
async fn table_that_hides_changes_from_a_small_limit_is_still_read() {
    let source = TestSource::lagless();
    source.hide_records_below(1_000);
    source.put("abc");
    let context = context(&source);
    assert_eq!(between(&context, 1, 3).await.unwrap(), "abc");
    assert_eq!(seek::record(&context, &id(0), &2.into()).await.unwrap().data, "b");
}

#[seeded::test]
async fn only_a_tables_empty_page_raises_the_limit() {
    for (source, limits) in [(TestSource::lagless(), [1, 1_000]), (TestSource::kinesis(), [1, 1])] {
        source.start_with_empty_pages(1, Some(1));
        source.put("a");
        seek::record(&context(&source), &id(0), &1.into()).await.unwrap();
        assert_eq!(source.limits(), limits);
    }
}

#[seeded::test]
async fn call_that_is_cut_short_halves_the_raised_limit() {
    let source = TestSource::lagless();
    source.start_with_empty_pages(1, None);
    source.cut_short_above(250);
    source.put("a");
    seek::record(&context(&source), &id(0), &1.into()).await.unwrap();
    assert_eq!(source.limits(), [1, 1_000, 500, 250]);
}

#[seeded::test]
async fn a_range_includes_both_ends_over_any_number_of_pages() {
    let source = TestSource::kinesis();
    source.put(&"abcdefghij".repeat(30));
    let context = context(&source);
    assert_eq!(between(&context, 2, 4).await.unwrap(), "bcd");
    assert_eq!(between(&context, 10, 10).await.unwrap(), "j");
    assert_eq!(between(&context, 11, 300).await.unwrap(), "abcdefghij".repeat(29));
    assert_fails(between(&context, 299, 301).await, Exit::NotFound, "299 to 301");
    assert_fails(between(&context, 4, 2).await, Exit::NotFound, "4 to 2");
}

#[seeded::test]
async fn a_range_that_has_partly_expired_is_an_error() {
    for is_rejected in [false, true] {
        let source = TestSource::kinesis();
        source.stream.retain(DAY, is_rejected);
        source.put("ab");
        sleep(DAY + secs(1)).await;
        source.put("cd");
        let context = context(&source);
        assert_fails(between(&context, 2, 4).await, Exit::NotFound, "past its retention");
        assert_eq!(between(&context, 3, 4).await.unwrap(), "cd");
    }
}

#[seeded::test]
async fn records_that_expire_between_two_pages_of_a_range_are_noticed() {
    let source = TestSource::kinesis();
    source.stream.retain(DAY, false);
    source.put(&"a".repeat(150));
    sleep(DAY - Duration::from_millis(100)).await;
    source.put("b");
    assert_fails(between(&context(&source), 1, 151).await, Exit::NotFound, "past its retention");
}

#[seeded::test]
async fn a_read_outlasts_a_short_outage_and_fails_on_a_long_one() {
    let source = TestSource::kinesis();
    source.put("ab");
    let context = context(&source);
    source.fail(Some(SourceErrorKind::Unavailable));
    assert_fails(between(&context, 1, 2).await, Exit::Failed, "injected");
    let recovery = async {
        sleep(secs(5)).await;
        source.fail(None);
    };
    assert_eq!(tokio::join!(between(&context, 1, 2), recovery).0.unwrap(), "ab");
}

#[seeded::test]
async fn rewind_only_fails_if_it_cannot_rule_out_a_skip() {
    let source = TestSource::kinesis();
    let time = source.clock.wall();
    source.put("a");
    sleep(secs(120)).await;
    let context = context(&source);
    let plan = async |to| {
        let survey = Survey::read(&context).await.unwrap();
        let moves = reset::plan(&context, &survey, &[id(0)], &to).await.unwrap().moves;
        (survey, moves)
    };
    let (survey, moves) = plan(ResetTo::After(1.into())).await;
    moves::apply(&context, &survey, &moves, Unwritten::default()).await.unwrap();

    let (survey, moves) = plan(ResetTo::Position(Position::AtTimestamp(time))).await;
    source.fail(Some(SourceErrorKind::Unavailable));
    assert_eq!(effect::assess(&context, &survey, moves.clone()).await[0].1, MoveEffect::Replays);
    let refused = effect::rewind_only(&context, &survey, moves).await;
    assert_fails(refused, Exit::Failed, "--rewind-only needs to read");
}

#[seeded::test]
async fn a_failed_search_keeps_the_skips_that_it_has_found() {
    let source = TestSource::kinesis();
    source.put(&"a".repeat(150));
    sleep(secs(10)).await;
    let context = context(&source);
    let survey = Survey::read(&context).await.unwrap();
    let moves = reset::plan(&context, &survey, &[id(0)], &LATEST).await.unwrap().moves;
    let outage = async {
        sleep(Duration::from_millis(100)).await;
        source.fail(Some(SourceErrorKind::Unavailable));
    };
    let (assessed, ()) = tokio::join!(effect::assess(&context, &survey, moves), outage);
    assert_eq!(assessed[0].1, MoveEffect::Skips { records: 100, is_exact: false });
}
