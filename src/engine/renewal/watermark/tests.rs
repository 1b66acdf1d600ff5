use proptest::prelude::*;

use super::*;
use crate::engine::processor::item::{Disposition, Item};

fn record(sequence: u64, sub_sequence: Option<u64>) -> Record {
    Record {
        sequence: SequenceNumber::parse(&sequence.to_string()).unwrap(),
        sub_sequence,
        partition_key: None,
        data: Default::default(),
        arrived_at: Some(Timestamp::from_secs(sequence.cast_signed())),
    }
}

/// Records 1, 2, … of so many user records each (0: a plain one), as items.
fn items(aggregates: &[u64]) -> Vec<Item> {
    let mut items = Vec::new();
    for (sequence, users) in (1..).zip(aggregates) {
        let subs: Vec<_> = match users {
            0 => vec![None],
            users => (0..*users).map(Some).collect(),
        };
        for (n, sub) in subs.iter().enumerate() {
            let mark = ItemMark { index: items.len() as u64, last: n + 1 == subs.len() };
            items.push(Item { mark, record: record(sequence, *sub), what: Disposition::Handle });
        }
    }
    items
}

fn done(watermark: &mut Watermark, items: &[Item]) {
    watermark.mark_done(items.iter().map(|item| (item.mark, &item.record)), Completion::Handled);
}

fn checkpoint(watermark: &Watermark) -> Option<String> {
    watermark.owner_progress().checkpoint.map(|checkpoint| checkpoint.to_string())
}

fn partial(watermark: &Watermark) -> Option<(String, u64)> {
    let partial = watermark.owner_progress().progress.unwrap().partial;
    partial.map(|partial| (partial.sequence.to_string(), partial.done))
}

fn tries(tries: u32) -> Attempts {
    Attempts { tries, ..Attempts::default() }
}

fn reached(index: u64, secs: i64, empty: bool) -> ReaderPosition {
    let at = Timestamp::from_secs(secs);
    ReaderPosition {
        index,
        bookmark: Some(secs.to_string()),
        at,
        read_to: empty.then_some(at),
        is_quiet: false,
    }
}

fn resume(watermark: &Watermark) -> Option<(String, Option<i64>)> {
    let resume = watermark.owner_progress().progress.unwrap().resume?;
    let empty_at = resume.empty_at.map(|at| at.as_millis() / 1000);
    Some((resume.iterator.unwrap().iterator, empty_at))
}

/// A cursor that does not use iterators may have no bookmark.
#[test]
fn empty_time_is_stored_without_a_bookmark() {
    let mut watermark = Watermark::default();
    watermark.note_position(ReaderPosition { bookmark: None, ..reached(0, 7, true) });
    let resume = watermark.owner_progress().progress.unwrap().resume.unwrap();
    let at = Some(Timestamp::from_secs(7));
    assert_eq!((resume.iterator, resume.empty_at, resume.told_at), (None, at, at));
}

#[test]
fn the_checkpoint_passes_an_aggregate_only_when_all_of_it_is_done() {
    // §inside-an-aggregate
    let items = items(&[0, 3, 0]);
    let mut mark = Watermark::default();
    done(&mut mark, &items[..1]);
    assert_eq!((checkpoint(&mark), partial(&mark)), (Some("1".into()), None));
    done(&mut mark, &items[1..3]);
    assert_eq!((checkpoint(&mark), partial(&mark)), (Some("1".into()), Some(("2".into(), 2))));
    done(&mut mark, &items[3..]);
    assert_eq!((checkpoint(&mark), partial(&mark)), (Some("3".into()), None));
}

/// §ends-at-a-time: a later run reads the excluded record, and done items after it hold no memory.
#[test]
fn checkpoint_stays_before_an_excluded_record() {
    let items = items(&[0, 0, 2, 0]);
    for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [2, 0, 4, 3, 1]] {
        let mut mark = Watermark::default();
        mark.note_position(reached(1, 10, false));
        mark.stop_before(2);
        mark.stop_before(3);
        for n in order {
            mark.set_attempts(2, tries(1), Grouping::Consecutive);
            done(&mut mark, &items[n..=n]);
        }
        assert_eq!((checkpoint(&mark), partial(&mark)), (Some("2".into()), None), "{order:?}");
        assert_eq!(mark.owner_progress().progress.unwrap().attempts, None, "of what was left out");
        assert_eq!((mark.next_index, mark.done_ranges.len()), (5, 0), "all are done with");
    }
    let mut mark = Watermark::default();
    mark.stop_before(2);
    done(&mut mark, &items);
    assert_eq!(checkpoint(&mark), Some("2".into()), "all in one batch");
}

#[test]
fn stored_attempts_are_those_of_the_next_batch() {
    let items = items(&[0, 0, 0]);
    let progress = Progress { attempts: Some(tries(2)), ..Progress::default() };
    let mut mark = Watermark::new(None, progress, BTreeSet::new());
    assert_eq!(mark.attempts(0).tries, 2, "of an earlier run");
    mark.set_attempts(2, tries(1), Grouping::Consecutive);
    assert_eq!(mark.owner_progress().progress.unwrap().attempts.unwrap().tries, 2);
    done(&mut mark, &items[..1]);
    assert_eq!(mark.owner_progress().progress.unwrap().attempts, None);
    done(&mut mark, &items[1..2]);
    assert_eq!(mark.owner_progress().progress.unwrap().attempts.unwrap().tries, 1);
}

/// A filter may drop millions of records after a pending one.
#[test]
fn adjacent_done_items_merge_into_one_range() {
    let items = items(&[0; 1_000]);
    let mut mark = Watermark::default();
    for n in (1..1_000).step_by(2).chain((2..1_000).step_by(2).rev()) {
        done(&mut mark, &items[n..=n]);
    }
    assert_eq!((mark.next_index, mark.done_ranges.len(), mark.done_records.len()), (0, 1, 1));
    done(&mut mark, &items[..1]);
    assert_eq!(checkpoint(&mark), Some("1000".into()));
}

/// §any-bytes: if keys alternate between two lanes and one is stuck, no two done user records are adjacent.
#[test]
fn isolated_done_user_records_cost_only_a_range_each() {
    let items = items(&[2_000, 0, 2_000]);
    let mut mark = Watermark::default();
    for n in (1..items.len()).step_by(2) {
        done(&mut mark, &items[n..=n]);
    }
    assert_eq!(mark.done_ranges.len(), items.len() / 2);
    assert!(
        mark.done_records.len() <= 4,
        "one for each aggregate, and its end: {}",
        mark.done_records.len()
    );
    for n in (0..items.len()).step_by(2) {
        let next = n as u64 + 2;
        done(&mut mark, &items[n..=n]);
        let expected = match next {
            ..2_000 => (None, Some(("1".into(), next))),
            2_000 => (Some("1".into()), None),
            2_001..4_001 => (Some("2".into()), Some(("3".into(), next - 2_001))),
            _ => (Some("3".into()), None),
        };
        assert_eq!((checkpoint(&mark), partial(&mark)), expected, "{next}");
    }
}

#[test]
fn lack_of_time_is_stored_until_the_watermark_advances() {
    let attempts = |mark: &Watermark| mark.owner_progress().progress.unwrap().attempts;
    let [first, second, third] = [10, 20, 30].map(Timestamp::from_secs);
    let mut mark = Watermark::default();
    assert_eq!(
        [mark.note_no_time(first), mark.note_no_time(second)],
        [first; 2],
        "two lanes of one run"
    );
    let progress = Progress { attempts: attempts(&mark), ..Progress::default() };
    let mut mark = Watermark::new(None, progress, BTreeSet::new());
    assert_eq!(mark.attempts(0), Attempts::default(), "no try was made");
    mark.set_attempts(0, tries(1), Grouping::Consecutive);
    assert_eq!(mark.note_no_time(third), first);
    assert_eq!(attempts(&mark), Some(Attempts { left_at: Some(first), ..tries(1) }));
    done(&mut mark, &items(&[0]));
    assert_eq!(attempts(&mark), None);
    assert_eq!(mark.note_no_time(third), third);
}

#[test]
fn waiting_time_is_stored_until_the_checkpoint_passes_its_record() {
    // §gap-is-counted
    let waits = |mark: &Watermark| mark.owner_progress().progress.unwrap().resume?.waits_since;
    let [begun, arrived] = [10, 20].map(Timestamp::from_secs);
    let begins = Resume { waits_since: Some(begun), ..Resume::default() };
    let progress = Progress { resume: Some(begins), ..Progress::default() };
    let mut mark = Watermark::new(None, progress, BTreeSet::new());
    mark.note_position(reached(0, 11, false));
    assert_eq!(waits(&mark), Some(begun), "nothing was read, and there may be more");
    mark.note_position(reached(0, 9, true));
    assert_eq!(waits(&mark), Some(begun), "it was read up to a time before that");
    mark.note_page_start(0, arrived);
    let items = items(&[2, 0]);
    done(&mut mark, &items[..1]);
    assert_eq!(waits(&mark), Some(arrived), "inside an aggregate");
    done(&mut mark, &items[1..2]);
    assert_eq!(waits(&mark), None);

    let mut mark = Watermark::default();
    mark.note_page_start(0, begun);
    mark.note_position(reached(0, 11, true));
    assert_eq!(
        (waits(&mark), resume(&mark)),
        (None, Some(("11".into(), Some(11)))),
        "nothing waits"
    );
}

/// §distrust-one-reply
#[test]
fn late_record_disproves_the_empty_time() {
    let items = items(&[0, 0]);
    let state = |mark: &Watermark| {
        let resume = mark.owner_progress().progress.unwrap().resume.unwrap();
        (resume.empty_at.is_some(), resume.waits_since.is_some())
    };
    for is_done_first in [true, false] {
        let mut mark = Watermark::default();
        mark.note_position(reached(1, 10, true));
        if is_done_first {
            done(&mut mark, &items[..1]);
            assert_eq!(state(&mark), (true, false));
        }
        mark.note_page_start(1, Timestamp::from_secs(2));
        if !is_done_first {
            done(&mut mark, &items[..1]);
        }
        // A reader of the row uses the earlier of the two times.
        assert_eq!(state(&mark), (is_done_first, is_done_first));
    }
}

#[test]
fn waiting_time_is_that_of_the_first_excluded_record() {
    let mut mark = Watermark::default();
    for secs in [10, 20] {
        mark.note_page_start(0, Timestamp::from_secs(secs));
        mark.stop_before(0);
    }
    let resume = mark.owner_progress().progress.unwrap().resume.unwrap();
    assert_eq!(resume.waits_since, Some(Timestamp::from_secs(10)));
}

#[test]
fn gap_discards_the_progress_of_lost_records() {
    // §gap-is-counted
    let partial = Partial { sequence: SequenceNumber::parse("2").unwrap(), done: 2 };
    let attempts = Attempts { left_at: Some(Timestamp::from_secs(1)), ..tries(2) };
    let progress = Progress { partial: Some(partial), attempts: Some(attempts), resume: None };
    let mut mark = Watermark::new(None, progress.clone(), BTreeSet::new());
    mark.skip_gap(0);
    assert_eq!(
        (mark.attempts(0), mark.owner_progress().progress),
        (tries(0), Some(Progress::default()))
    );
    let mut mark = Watermark::new(None, progress.clone(), BTreeSet::new());
    mark.skip_gap(1);
    assert_eq!(mark.owner_progress().progress, Some(progress), "the gap is behind them");
}

#[test]
fn an_iterator_is_stored_only_where_everything_before_it_is_done() {
    // §resume
    let items = items(&[0, 0]);
    let mut mark = Watermark::default();
    mark.note_position(reached(0, 10, true));
    assert_eq!(resume(&mark), Some(("10".into(), Some(10))));
    mark.note_position(reached(0, 11, false));
    assert_eq!(resume(&mark), Some(("11".into(), Some(10))), "behind, but still nothing read");
    mark.note_position(reached(2, 12, false));
    assert_eq!(resume(&mark), Some(("11".into(), Some(10))), "nothing of the page is done");
    done(&mut mark, &items[..1]);
    assert_eq!(resume(&mark), None);
    done(&mut mark, &items[1..]);
    assert_eq!(resume(&mark), Some(("12".into(), None)));
    mark.finish();
    assert_eq!(resume(&mark), None);
}

#[test]
fn a_key_stays_parked_until_the_row_no_longer_has_it() {
    let keys = |text: &str| text.chars().map(String::from).collect::<BTreeSet<_>>();
    let mut mark = Watermark::new(None, Progress::default(), keys("a"));
    mark.park(keys("b"));
    let written = mark.owner_progress().parked.unwrap();
    assert_eq!(written, keys("ab"));
    // This key is parked during the write.
    mark.park(keys("c"));
    mark.sync_parked(&written, &keys("b"));
    assert_eq!(*mark.parked(), keys("bc"), "somebody released a");
}

proptest! {
    /// §nothing-skipped: whatever the order in which items are done, the watermark never falls and never passes
    /// one that is not.
    #[test]
    fn watermark_is_the_end_of_the_done_prefix(
        aggregates in prop::collection::vec(0..4u64, 1..20),
        seed: u64,
        end: bool,
    ) {
        let items = items(&aggregates);
        let mut order: Vec<usize> = (0..items.len()).collect();
        fastrand::Rng::with_seed(seed).shuffle(&mut order);
        let mut mark = Watermark::default();
        let mut is_done = vec![false; items.len()];
        for &n in &order {
            done(&mut mark, &items[n..=n]);
            is_done[n] = true;
            let prefix = is_done.iter().take_while(|done| **done).count();
            let whole = items[..prefix].iter().rev().find(|item| item.mark.last);
            prop_assert_eq!(
                checkpoint(&mark),
                whole.map(|item| item.record.sequence.to_string())
            );
            let top = items[..prefix].last().filter(|item| !item.mark.last);
            prop_assert_eq!(
                partial(&mark),
                top.map(|item| {
                    (item.record.sequence.to_string(), item.record.sub_sequence.unwrap() + 1)
                })
            );
        }
        prop_assert!(mark.done_ranges.is_empty());
        if end {
            mark.finish();
            done(&mut mark, &items);
            prop_assert_eq!(checkpoint(&mark), Some("SHARD_END".into()));
        }
    }
}
