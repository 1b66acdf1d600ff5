use super::*;
use crate::lease::{AtCheckpoint, Partial};

const OPENED: Timestamp = Timestamp::from_secs(1_000);
const NOW: Timestamp = Timestamp::from_secs(1_000_000);
const DAY: Duration = Duration::from_secs(24 * 3_600);

fn terms(start_at: Position) -> StartTerms {
    StartTerms {
        start_at,
        keeps_stored_start: false,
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

/// A row with an iterator and an `empty_at`, each so many seconds old.
fn progress(checkpoint: Option<&str>, iterator: Option<u64>, empty: Option<u64>) -> Row {
    let mut row = row(checkpoint);
    let iterator = iterator
        .map(|secs| IssuedIterator { iterator: "iterator".to_owned(), at: seconds_ago(secs) });
    let told_at = iterator.as_ref().map(|issued| issued.at);
    let value = Resume { iterator, empty_at: empty.map(seconds_ago), told_at, ..Resume::default() };
    row.resume = Some(AtCheckpoint { checkpoint: row.checkpoint.clone(), value });
    row
}

fn begun(row: &Row, start_at: Position) -> StartPosition {
    choose_start(row, Inherited::Nothing, &terms(start_at)).unwrap()
}

#[test]
fn a_stored_checkpoint_wins_over_start_at() {
    // §checkpoint-wins
    let begin = choose_start(&row(Some("17")), Inherited::Beginning, &terms(Position::TrimHorizon))
        .unwrap();
    assert_eq!(begin.start, Start::AfterSequenceNumber(sequence("17")));
    assert_eq!((begin.origin, begin.after), (Origin::Checkpoint, Some(sequence("17"))));
}

#[test]
fn an_age_never_passes_the_stored_start() {
    let age = Position::AtTimestamp(seconds_ago(5));
    let earlier = Position::AtTimestamp(seconds_ago(60));
    for profile in [SourceProfile::KINESIS, SourceProfile::DYNAMODB] {
        for (since, expected) in [
            (seconds_ago(60), earlier),
            (Timestamp::default(), Position::TrimHorizon),
            (seconds_ago(1), age),
        ] {
            let row = Row { since: Some(since), ..Row::default() };
            let start = |start_at, keeps_stored_start| {
                let terms = StartTerms { keeps_stored_start, profile, ..terms(start_at) };
                choose_start(&row, Inherited::Nothing, &terms)
            };
            assert_eq!(start(age, true), start(expected, false), "{since}");
        }
    }
}

#[test]
fn the_default_start_never_passes_the_stored_one() {
    let earlier = OPENED - Duration::from_secs(60);
    for profile in [SourceProfile::KINESIS, SourceProfile::DYNAMODB] {
        for (since, expected) in [
            (Some(earlier), Position::AtTimestamp(earlier)),
            (Some(Timestamp::default()), Position::TrimHorizon),
            (Some(seconds_ago(1)), Position::Latest),
            (None, Position::Latest),
        ] {
            let row = Row { since, ..Row::default() };
            let start = |start_at, keeps_stored_start| {
                let terms = StartTerms { keeps_stored_start, profile, ..terms(start_at) };
                choose_start(&row, Inherited::Nothing, &terms).unwrap()
            };
            assert_eq!(start(Position::Latest, true), start(expected, false), "{since:?}");
            assert_eq!(start(Position::Latest, false).since, Some(OPENED), "an explicit latest");
        }
    }
}

#[test]
fn a_finished_shard_is_not_read() {
    let terms = terms(Position::TrimHorizon);
    assert_eq!(choose_start(&row(Some("SHARD_END")), Inherited::Nothing, &terms), None);
}

#[test]
fn latest_means_since_the_stream_was_first_opened() {
    // §durable-latest
    let begin = begun(&row(None), Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(OPENED));
    assert_eq!((begin.origin, begin.not_before), (Origin::OpenedAt, Some(OPENED)));
}

#[test]
fn child_starts_at_its_beginning_despite_start_at() {
    // §children-inherit
    let time = Position::AtTimestamp(Timestamp::from_secs(5));
    for start_at in [Position::Latest, Position::TrimHorizon, time] {
        let begin = choose_start(&row(None), Inherited::Beginning, &terms(start_at)).unwrap();
        assert_eq!((begin.start, begin.not_before), (Start::TrimHorizon, None));
    }
}

#[test]
fn future_start_opens_now_and_skips_earlier_records() {
    // A time ahead of the service's clock is refused.
    let later = NOW + DAY;
    let begin = begun(&row(None), Position::AtTimestamp(later));
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(1)));
    assert_eq!((begin.not_before, begin.since), (Some(later), Some(later)));
}

#[test]
fn child_does_not_inherit_a_future_start() {
    // §no-start-ahead
    let inherited = Inherited::Since(NOW + DAY);
    let begin = choose_start(&row(None), inherited, &terms(Position::TrimHorizon)).unwrap();
    assert_eq!((begin.start, begin.not_before), (Start::TrimHorizon, None));
    let soon = NOW + std::time::Duration::from_secs(60);
    let begin = choose_start(&row(None), Inherited::Since(soon), &terms(Position::TrimHorizon));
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
fn moved_checkpoint_voids_the_resume_point() {
    // §bound-to-the-checkpoint
    let mut row = progress(Some("17"), Some(1), Some(1));
    row.checkpoint = Some("18".parse().unwrap());
    let begin = begun(&row, Position::Latest);
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Checkpoint));
    assert_eq!(begin.start, Start::AfterSequenceNumber(sequence("18")));
}

#[test]
fn quiet_shard_reopens_an_hour_before_it_was_empty() {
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

/// §resume: an hour before it was observed, for late records, and a minute before `empty_at`, as arrivals step back.
#[test]
fn resume_time_allows_for_late_records_and_skew() {
    for (empty, start) in [(60, 3_700), (3_600, 3_700), (3_700, 3_760), (80_000, 80_060)] {
        let row = Row {
            checkpoint_at: Some(seconds_ago(99_999)),
            ..progress(Some("17"), Some(100), Some(empty))
        };
        let begin = begun(&row, Position::Latest);
        assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(start)), "{empty}");
    }
}

/// §distrust-one-reply: also in a row that already stores such a time.
#[test]
fn resuming_does_not_skip_a_waiting_record() {
    let mut row =
        Row { checkpoint_at: Some(seconds_ago(90_000)), ..progress(Some("17"), None, Some(60)) };
    row.resume.as_mut().unwrap().value.waits_since = Some(seconds_ago(20_000));
    let begin = begun(&row, Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(23_600)));
}

#[test]
fn start_time_is_kept_until_the_first_checkpoint() {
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
    // §resume: without a checkpoint, the progress belongs to the way the shard was opened.
    let row = Row { since: Some(OPENED), ..progress(None, Some(1), Some(600)) };
    let begin = begun(&row, Position::TrimHorizon);
    assert_eq!((begin.iterator, begin.start), (None, Start::TrimHorizon));
    assert_eq!(begin.origin, Origin::StartAt);
}

#[test]
fn partly_done_aggregate_ignores_the_iterator() {
    // §inside-an-aggregate
    let mut row =
        Row { checkpoint_at: Some(seconds_ago(9)), ..progress(Some("17"), Some(1), Some(1)) };
    let value = Partial { sequence: sequence("18"), done: 3 };
    row.partial = Some(AtCheckpoint { checkpoint: row.checkpoint.clone(), value });
    assert_eq!(begun(&row, Position::Latest).start, Start::AfterSequenceNumber(sequence("17")));
    let begin = begun(&row, Position::Latest);
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Partial));
    row.checkpoint_at = Some(seconds_ago(90_000));
    let begin = begun(&row, Position::Latest);
    assert_eq!(begin.start, Start::AtTimestamp(seconds_ago(3_601)), "nothing lies between them");
    assert_eq!((begin.iterator, begin.origin), (None, Origin::Partial));
}

#[test]
fn bounded_read_stays_complete_until_the_checkpoint_moves() {
    // §ends-at-a-time
    let mut row = progress(Some("17"), None, None);
    if let Some(progress) = &mut row.resume {
        progress.value.read_until = Some(seconds_ago(100));
    }
    let until = |secs| StartTerms { until: Some(seconds_ago(secs)), ..terms(Position::Latest) };
    assert_eq!(choose_start(&row, Inherited::Nothing, &until(100)), None);
    assert_eq!(choose_start(&row, Inherited::Nothing, &until(101)), None);
    assert!(choose_start(&row, Inherited::Nothing, &until(99)).is_some(), "a later end");
    assert!(choose_start(&row, Inherited::Nothing, &terms(Position::Latest)).is_some(), "no end");
    row.checkpoint = Some("3".parse().unwrap());
    assert!(choose_start(&row, Inherited::Nothing, &until(100)).is_some(), "an operator's reset");
}

/// §ends-at-a-time: an earlier start may find more records.
#[test]
fn bounded_read_without_a_checkpoint_counts_only_for_the_same_start() {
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
            let is_done = choose_start(&row, Inherited::Nothing, &terms).is_none();
            assert_eq!(is_done, read == start_at, "{read:?} {start_at:?}");
        }
    }
}

#[test]
fn position_expires_by_its_latest_known_time() {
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
        assert_eq!(choose_start(&row, Inherited::Nothing, &fallback).unwrap().past_retention, None);
    }
}

/// What is known of a shard without a checkpoint is its first record, or when it was begun.
#[test]
fn record_waiting_beyond_the_retention_is_a_suspected_gap() {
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
    // Another start voids the stored progress.
    assert_eq!(begun(&waiting(None, day + 1), Position::Latest).past_retention, None);
    // The position has expired, and may be rejected; the record after it has not.
    let row = Row { checkpoint_at: Some(seconds_ago(2 * day)), ..waiting(Some("17"), 60) };
    assert_eq!(past(&row), Some(seconds_ago(60)));
}

#[test]
fn arrival_time_of_a_moved_checkpoint_is_ignored() {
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
fn future_empty_time_is_ignored() {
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
fn old_unread_shard_is_a_suspected_gap() {
    let latest = terms(Position::Latest);
    let horizon = terms(Position::TrimHorizon);
    let past = |row: &Row, inherited, terms: &StartTerms| {
        choose_start(row, inherited, terms).unwrap().past_retention == Some(OPENED)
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
        "an operator has set it back"
    );
}

#[test]
fn an_operators_time_wins_over_all_but_a_checkpoint() {
    let time = seconds_ago(60);
    let reset = |checkpoint, time| Row { start_at: Some(time), ..row(checkpoint) };
    let at_time =
        choose_start(&reset(None, time), Inherited::Beginning, &terms(Position::TrimHorizon));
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
        assert_eq!(
            choose_start(&row, Inherited::Nothing, &terms).unwrap().past_retention,
            Some(OPENED)
        );
    }
}
