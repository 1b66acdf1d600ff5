use super::*;
use crate::lease::{Behind, IssuedIterator, Partial};

const OPENED: Timestamp = Timestamp::from_secs(1_000);
const NOW: Timestamp = Timestamp::from_secs(1_000_000);
const DAY: Duration = Duration::from_secs(24 * 3_600);

fn terms(start_at: Position) -> StartTerms {
    StartTerms {
        start_at,
        until: None,
        deaggregate: true,
        opened_at: OPENED,
        created_at: None,
        retention: Some(DAY),
        is_young: false,
        reset_at: None,
        has_finished_parent: false,
        lost_parent: None,
        now: NOW,
        profile: SourceProfile::KINESIS,
    }
}

fn row(checkpoint: Option<&str>) -> Row {
    Row { checkpoint: checkpoint.map(|text| text.parse().unwrap()), ..Row::default() }
}

fn seconds_ago(secs: u64) -> Timestamp {
    NOW - Duration::from_secs(secs)
}

fn sequence(text: &str) -> SequenceNumber {
    SequenceNumber::parse(text).unwrap()
}

/// A row that tells of an iterator and of an empty page, each so many seconds old.
fn progress(checkpoint: Option<&str>, iterator: Option<u64>, empty: Option<u64>) -> Row {
    let mut row = row(checkpoint);
    let iterator = iterator
        .map(|secs| IssuedIterator { iterator: "iterator".to_owned(), at: seconds_ago(secs) });
    let told_at = iterator.as_ref().map(|issued| issued.at);
    let value = Resume { iterator, empty_at: empty.map(seconds_ago), told_at, ..Resume::default() };
    row.resume = Some(Behind { checkpoint: row.checkpoint.clone(), value });
    row
}

fn begun(row: &Row, start_at: Position) -> StartPosition {
    begin(row, Inherited::Nothing, &terms(start_at)).unwrap()
}

#[test]
fn a_stored_checkpoint_wins_over_start_at() {
    // §checkpoint-wins
    let begin =
        begin(&row(Some("17")), Inherited::Beginning, &terms(Position::TrimHorizon)).unwrap();
    assert_eq!(begin.start, Start::AfterSequenceNumber(sequence("17")));
    assert_eq!((begin.origin, begin.after), (Origin::Checkpoint, Some(sequence("17"))));
}

#[test]
fn a_finished_shard_is_not_read() {
    let terms = terms(Position::TrimHorizon);
    assert_eq!(begin(&row(Some("SHARD_END")), Inherited::Nothing, &terms), None);
}

#[test]
fn latest_means_since_the_stream_was_first_opened() {
    // §durable-latest
    let begin = begun(&row(None), Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(OPENED));
    assert_eq!((begin.origin, begin.not_before), (Origin::OpenedAt, Some(OPENED)));
}

#[test]
fn a_child_goes_on_at_its_beginning_whatever_start_at_says() {
    // §children-inherit
    let time = Position::AtTimestamp(Timestamp::from_secs(5));
    for start_at in [Position::Latest, Position::TrimHorizon, time] {
        let begin = begin(&row(None), Inherited::Beginning, &terms(start_at)).unwrap();
        assert_eq!((begin.start, begin.not_before), (Start::TrimHorizon, None));
    }
}

#[test]
fn a_time_ahead_of_kinesis_is_not_asked_for_and_holds_all_the_same() {
    // A time ahead of the service's clock is refused.
    let later = NOW + DAY;
    let begin = begun(&row(None), Position::AtTimestamp(later));
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(1)));
    assert_eq!((begin.not_before, begin.since), (Some(later), Some(later)));
}

#[test]
fn a_child_does_not_wait_for_a_time_to_come_that_its_parent_was_opened_at_by_mistake() {
    // §no-start-ahead
    let inherited = Inherited::Since(NOW + DAY);
    let begin = begin(&row(None), inherited, &terms(Position::TrimHorizon)).unwrap();
    assert_eq!((begin.start, begin.not_before), (Start::TrimHorizon, None));
    let soon = NOW + std::time::Duration::from_secs(60);
    let begin = super::begin(&row(None), Inherited::Since(soon), &terms(Position::TrimHorizon));
    assert_eq!(begin.unwrap().not_before, Some(soon), "clocks differ by that much");
}

#[test]
fn an_iterator_is_used_for_four_minutes() {
    // §resume
    for (age, used) in [(0, true), (239, true), (240, false), (9_999, false)] {
        let begin = begun(&progress(Some("17"), Some(age), None), Position::Latest);
        assert_eq!(begin.iterator.is_some(), used, "{age} s");
        assert_eq!(begin.origin == Origin::Resume, used, "{age} s");
        assert_eq!(begin.start, Start::AfterSequenceNumber(sequence("17")), "if it is refused");
        assert_eq!(begin.after, Some(sequence("17")));
    }
}

#[test]
fn what_was_told_is_void_once_the_checkpoint_was_moved() {
    // §bound-to-the-checkpoint
    let mut row = progress(Some("17"), Some(1), Some(1));
    row.checkpoint = Some("18".parse().unwrap());
    let begin = begun(&row, Position::Latest);
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Checkpoint));
    assert_eq!(begin.start, Start::AfterSequenceNumber(sequence("18")));
}

#[test]
fn a_shard_that_was_empty_is_read_from_an_hour_before_that_if_the_checkpoint_is_older() {
    // §resume
    let empty = Start::AtTimestamp(seconds_ago(7_200));
    for (done, start, origin) in [
        (None, &empty, Origin::Resume),
        (Some(7_201), &empty, Origin::Resume),
        (Some(7_200), &Start::AfterSequenceNumber(sequence("17")), Origin::Checkpoint),
    ] {
        let row =
            Row { checkpoint_at: done.map(seconds_ago), ..progress(Some("17"), None, Some(3_600)) };
        let begin = begun(&row, Position::Latest);
        assert_eq!((&begin.start, begin.origin), (start, origin), "{done:?}");
        assert_eq!((begin.after, begin.not_before), (Some(sequence("17")), None));
    }
}

/// §resume: an hour before that was told, for what comes late, and a minute before it, as arrivals step back.
#[test]
fn a_shard_that_was_read_in_part_is_read_on_from_there() {
    for (empty, start) in [(60, 3_700), (3_600, 3_700), (3_700, 3_760), (80_000, 80_060)] {
        let row = Row {
            checkpoint_at: Some(seconds_ago(99_999)),
            ..progress(Some("17"), Some(100), Some(empty))
        };
        let begin = begun(&row, Position::Latest);
        assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(start)), "{empty}");
    }
}

/// §distrust-one-reply: also in a row that an earlier release has written.
#[test]
fn a_record_that_waits_since_before_a_shard_was_empty_is_not_jumped() {
    let mut row =
        Row { checkpoint_at: Some(seconds_ago(90_000)), ..progress(Some("17"), None, Some(60)) };
    row.resume.as_mut().unwrap().value.waits_since = Some(seconds_ago(20_000));
    let begin = begun(&row, Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(23_600)));
}

#[test]
fn a_shard_that_was_opened_at_a_time_keeps_it_until_it_has_a_checkpoint() {
    // §durable-latest, §resume
    let row = Row { since: Some(OPENED), ..progress(None, Some(1), Some(600)) };
    let begin = begun(&row, Position::Latest);
    assert_eq!(begin.iterator.as_deref(), Some("iterator"));
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(3_601)));
    assert_eq!((begin.not_before, begin.since), (Some(OPENED), Some(OPENED)));
    assert_eq!((begin.origin, begin.after), (Origin::Resume, None));
}

#[test]
fn a_start_at_that_was_changed_before_the_first_checkpoint_is_obeyed() {
    // §resume: without a checkpoint, what was told belongs to the way the shard was opened.
    let row = Row { since: Some(OPENED), ..progress(None, Some(1), Some(600)) };
    let begin = begun(&row, Position::TrimHorizon);
    assert_eq!((begin.iterator, begin.start), (None, Start::TrimHorizon));
    assert_eq!(begin.origin, Origin::StartAt);
}

#[test]
fn inside_an_aggregate_the_checkpoint_is_the_place_to_begin() {
    // §inside-an-aggregate
    let mut row =
        Row { checkpoint_at: Some(seconds_ago(9)), ..progress(Some("17"), Some(1), Some(1)) };
    let value = Partial { sequence: sequence("18"), done: 3 };
    row.partial = Some(Behind { checkpoint: row.checkpoint.clone(), value });
    assert_eq!(begun(&row, Position::Latest).start, Start::AfterSequenceNumber(sequence("17")));
    let begin = begun(&row, Position::Latest);
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Partial));
    row.checkpoint_at = Some(seconds_ago(90_000));
    let begin = begun(&row, Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(3_601)), "nothing lies between them");
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Partial));
}

#[test]
fn a_shard_that_was_read_so_far_is_done_unless_its_checkpoint_was_moved() {
    // §ends-at-a-time
    let mut row = progress(Some("17"), None, None);
    if let Some(progress) = &mut row.resume {
        progress.value.read_until = Some(seconds_ago(100));
    }
    let until = |secs| StartTerms { until: Some(seconds_ago(secs)), ..terms(Position::Latest) };
    assert_eq!(begin(&row, Inherited::Nothing, &until(100)), None);
    assert_eq!(begin(&row, Inherited::Nothing, &until(101)), None);
    assert!(begin(&row, Inherited::Nothing, &until(99)).is_some(), "a later end");
    assert!(begin(&row, Inherited::Nothing, &terms(Position::Latest)).is_some(), "no end");
    row.checkpoint = Some("3".parse().unwrap());
    assert!(begin(&row, Inherited::Nothing, &until(100)).is_some(), "an operator's reset");
}

/// §ends-at-a-time: it may have more where it begins earlier.
#[test]
fn a_shard_without_a_checkpoint_was_read_so_far_by_a_read_that_began_as_this_one_does() {
    let beginnings =
        [Position::Latest, Position::TrimHorizon, Position::AtTimestamp(seconds_ago(900))];
    for read in beginnings {
        let mut row = progress(None, None, None);
        if let Some(progress) = &mut row.resume {
            progress.value.read_from = read.time();
            progress.value.read_until = Some(seconds_ago(100));
        }
        for start_at in beginnings {
            let terms = StartTerms { until: Some(seconds_ago(100)), ..terms(start_at) };
            let is_done = begin(&row, Inherited::Nothing, &terms).is_none();
            assert_eq!(is_done, read == start_at, "{read:?} {start_at:?}");
        }
    }
}

#[test]
fn a_position_is_past_retention_if_all_that_is_known_of_it_is() {
    // §gap-is-counted
    let day = DAY.as_secs();
    for (done, empty, expected) in [
        (Some(day + 1), None, Some(day + 1)),
        (Some(day), None, None),
        (Some(9 * day), Some(day + 1), Some(day + 1)),
        (Some(9 * day), Some(60), None),
        (None, None, None),
        (None, Some(2 * day), Some(2 * day)),
    ] {
        let row = Row { checkpoint_at: done.map(seconds_ago), ..progress(Some("17"), None, empty) };
        let found = begun(&row, Position::Latest).past_retention;
        assert_eq!(found, expected.map(seconds_ago), "{done:?} {empty:?}");
        let fallback = StartTerms { retention: None, ..terms(Position::Latest) };
        assert_eq!(begin(&row, Inherited::Nothing, &fallback).unwrap().past_retention, None);
    }
}

/// What is known of a shard without a checkpoint is its first record, or when it was begun.
#[test]
fn what_has_waited_for_longer_than_the_retention_is_past_it() {
    // §gap-is-counted
    let day = DAY.as_secs();
    let waiting = |checkpoint, secs| {
        let mut row = Row { since: Some(Timestamp::default()), ..progress(checkpoint, None, None) };
        row.resume.as_mut().unwrap().value.waits_since = Some(seconds_ago(secs));
        row
    };
    let past = |row: &Row| begun(row, Position::TrimHorizon).past_retention;
    assert_eq!(past(&waiting(None, day + 1)), Some(seconds_ago(day + 1)));
    assert_eq!(past(&waiting(None, day)), None);
    // Opened otherwise now, what was told is void.
    assert_eq!(begun(&waiting(None, day + 1), Position::Latest).past_retention, None);
    // The position is past it, and may be refused; what waits behind it is not.
    let row = Row { checkpoint_at: Some(seconds_ago(2 * day)), ..waiting(Some("17"), 60) };
    assert_eq!(past(&row), Some(seconds_ago(60)));
}

#[test]
fn the_time_of_a_checkpoint_that_another_service_has_moved_is_not_believed() {
    // §gap-is-counted
    let day = DAY.as_secs();
    let mut row = Row {
        checkpoint_at: Some(seconds_ago(9 * day)),
        ..progress(Some("17"), None, Some(9 * day))
    };
    assert!(begun(&row, Position::Latest).past_retention.is_some());
    row.checkpoint = Some("18".parse().unwrap());
    assert_eq!(begun(&row, Position::Latest).past_retention, None);
}

#[test]
fn a_shard_that_is_said_to_be_read_up_to_a_time_to_come_is_read_from_its_checkpoint() {
    for checkpoint in [None, Some("17")] {
        let mut row = progress(checkpoint, None, None);
        let stored = begun(&row, Position::TrimHorizon).start;
        if let Some(progress) = &mut row.resume {
            progress.value.empty_at = Some(NOW + Duration::from_secs(61));
        }
        assert_eq!(begun(&row, Position::TrimHorizon).start, stored);
    }
}

/// §gap-is-counted: its first owner was killed at once, say, or all runs were full.
#[test]
fn a_shard_that_nobody_has_read_may_have_lost_what_came_since_the_stream_was_opened() {
    let latest = terms(Position::Latest);
    let horizon = terms(Position::TrimHorizon);
    let past = |row: &Row, inherited, terms: &StartTerms| {
        begin(row, inherited, terms).unwrap().past_retention == Some(OPENED)
    };
    for terms in [latest, horizon, terms(Position::AtTimestamp(seconds_ago(90_000)))] {
        assert!(past(&row(None), Inherited::Nothing, &terms));
        assert!(past(&row(None), Inherited::Beginning, &terms), "its parent is gone, too");
        assert!(!past(&row(None), Inherited::Beginning, &StartTerms { is_young: true, ..terms }));
        let opened_at = seconds_ago(DAY.as_secs());
        assert!(!past(&row(None), Inherited::Nothing, &StartTerms { opened_at, ..terms }));
        assert!(!past(&row(None), Inherited::Nothing, &StartTerms { retention: None, ..terms }));
    }
    let lately = terms(Position::AtTimestamp(seconds_ago(60)));
    assert!(!past(&row(None), Inherited::Nothing, &lately), "nothing older is wanted");
    let begun = Row { since: Some(OPENED), ..row(None) };
    assert!(!past(&begun, Inherited::Nothing, &horizon), "it was read otherwise until now");
    assert!(
        !past(&progress(None, None, Some(60)), Inherited::Nothing, &latest),
        "a hand has set it back"
    );
}

#[test]
fn an_operators_time_wins_over_all_but_a_checkpoint() {
    let time = seconds_ago(60);
    let reset = |checkpoint, time| Row { start_at: Some(time), ..row(checkpoint) };
    let at_time = begin(&reset(None, time), Inherited::Beginning, &terms(Position::TrimHorizon));
    let at_time = at_time.unwrap();
    assert_eq!((at_time.start, at_time.origin), (Start::AtTimestamp(time), Origin::Reset));
    assert_eq!(begun(&reset(Some("7"), time), Position::Latest).origin, Origin::Checkpoint);

    let horizon = begun(&reset(None, Timestamp::default()), Position::Latest);
    assert_eq!((horizon.start, horizon.past_retention), (Start::TrimHorizon, None));
    let expired = NOW - 2 * DAY;
    assert_eq!(begun(&reset(None, expired), Position::Latest).past_retention, Some(expired));
}

/// §gap-is-counted, where a service gives milliseconds for seconds.
#[test]
fn a_creation_time_in_the_future_hides_no_gap() {
    let terms = StartTerms { created_at: Some(NOW + 1_000 * DAY), ..terms(Position::Latest) };
    for row in [row(None), Row { start_at: Some(OPENED), ..row(None) }] {
        assert_eq!(begin(&row, Inherited::Nothing, &terms).unwrap().past_retention, Some(OPENED));
    }
}
