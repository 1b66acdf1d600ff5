use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn number(n: u64) -> SequenceNumber {
    SequenceNumber::parse(&n.to_string()).unwrap()
}

fn empty(lag_secs: Option<u64>, at_secs: i64) -> Observation<'static> {
    let lag = lag_secs.map(Duration::from_secs);
    let at = Timestamp::from_secs(at_secs);
    Observation { lag, at, has_iterator: true, ..Observation::default() }
}

fn dead_end() -> Observation<'static> {
    Observation { is_dead_end: true, ..Observation::default() }
}

/// How far empty pages with these lags, one a second from 100 on, show the shard read; and whether that is all.
fn read(lags: &[Option<u64>]) -> Option<(i64, bool)> {
    let mut tip = TipTracker::new(None);
    let pages = (100..).zip(lags).map(|(at, lag)| tip.on_reply(empty(*lag, at), Instant::now()));
    pages.last().flatten().map(|read| (read.time.as_millis() / 1_000, read.is_all))
}

#[test]
fn an_empty_page_is_believed_when_the_next_one_agrees() {
    assert_eq!(read(&[Some(0)]), None);
    assert_eq!(read(&[Some(0), Some(0)]), Some((100, true)), "up to the first of them");
    assert_eq!(read(&[Some(0), None, Some(0)]), None, "no lag was reported");
    assert_eq!(read(&[Some(0), Some(9)]), None, "the second contradicts it");
    assert_eq!(read(&[Some(9), Some(0), Some(0)]), Some((101, true)));
    let mut tip = TipTracker::new(None);
    let now = Instant::now();
    let at = Timestamp::from_secs(7);
    let last = number(1);
    assert_eq!(tip.on_reply(empty(Some(0), 7), now), None);
    let record = Observation { last: Some((&last, Some(at))), ..empty(Some(0), 7) };
    assert_eq!(tip.on_reply(record, now), Some(ReadTo { time: at, is_all: false }), "a fact");
    assert_eq!(tip.on_reply(empty(Some(0), 7), now), None, "a record came between");
    assert_eq!(tip.state(), TipState::AtTip);
}

#[test]
fn a_backlog_is_read_as_far_as_its_lag_falls() {
    let falling = [90, 70, 50, 30, 10].map(Some);
    assert_eq!(read(&falling[..4]), None, "from 90 to 50");
    assert_eq!(read(&falling), Some((73, false)));
    assert_eq!(read(&[Some(90), Some(90), Some(0), Some(90)]), None, "one page is wrong");
    assert_eq!(read(&[Some(90); 9]), None, "it stays the same");
    assert_eq!(read(&[90, 91, 92, 93].map(Some)), None, "it grows with time");
}

#[test]
fn a_time_is_covered_at_the_tip_or_by_a_later_record() {
    let time = Timestamp::from_secs(100);
    let covers = |read_to, is_all| ReadTo { time: read_to, is_all }.covers(time);
    assert!(covers(time, true) && covers(time + CLOCK_RESOLUTION, false) && !covers(time, false));
}

/// Passes the tracker a reply with this last record and lag, and returns whether the shard is then stalled.
fn stalls(tip: &mut TipTracker, record: Option<u64>, lag: Option<u64>, now: Instant) -> bool {
    let last = record.map(number);
    let reply = Observation { last: last.as_ref().map(|last| (last, None)), ..empty(lag, 0) };
    tip.on_reply(reply, now);
    matches!(tip.state(), TipState::Stalled(_))
}

/// After how many empty pages with these lags, one a second, the shard is stalled.
fn stall(tip: &mut TipTracker, lag: impl Fn(u64) -> Option<u64>) -> Option<u64> {
    let start = Instant::now();
    (0..200).find(|n| stalls(tip, None, lag(*n), start + Duration::from_secs(*n)))
}

#[test]
fn a_lag_that_does_not_fall_for_a_minute_is_a_stall() {
    let tip = || TipTracker::new(None);
    assert_eq!(stall(&mut tip(), |_| Some(9)), Some(60));
    assert_eq!(stall(&mut tip(), |n| Some(9 + n)), Some(60), "it grows with time");
    assert_eq!(stall(&mut tip(), |n| Some(9 - n % 2)), Some(61), "up and down is no fall");
    assert_eq!(stall(&mut tip(), |n| Some(900 - n / 50)), None, "a fall every 50 s");
    assert_eq!(stall(&mut tip(), |_| Some(0)), None, "nothing is left");
    assert_eq!(stall(&mut tip(), |_| None), None, "unknown");
    let mut short = TipTracker::new(Some(40 * SECOND));
    assert_eq!(stall(&mut short, |_| Some(9)), Some(10), "a quarter of the run");
}

#[test]
fn new_records_are_progress_and_repeated_ones_are_not() {
    let start = Instant::now();
    let read = |record: fn(u64) -> u64| {
        let mut tip = TipTracker::new(None);
        (0..200).find(|n| stalls(&mut tip, Some(record((*n).into())), Some(9), start + *n * SECOND))
    };
    assert_eq!(read(|n| n), None);
    assert_eq!(read(|n| n % 2), Some(62));
}

#[test]
fn one_long_wait_for_a_reply_is_no_stall() {
    let mut tip = TipTracker::new(None);
    let start = Instant::now();
    assert_eq!(
        (0..9).find(|n| stalls(&mut tip, None, Some(9), start + *n * 3_600 * SECOND)),
        Some(3)
    );
}

#[test]
fn reopenings_without_progress_are_counted() {
    let mut tip = TipTracker::new(None);
    for n in 1..4 {
        assert!(stall(&mut tip, |_| Some(9)).is_some());
        assert_eq!((tip.resolve_stall(), tip.is_stuck()), (n, n > 1));
    }
    assert!(stall(&mut tip, |n| Some(900 - n)).is_none());
    assert!(!tip.is_stuck(), "the lag falls");
    let mut short = TipTracker::new(Some(40 * SECOND));
    for n in 1..9 {
        assert!(stall(&mut short, |_| Some(9)).is_some());
        short.resolve_stall();
        assert_eq!(short.is_stuck(), n > 6, "{n} times 10 s");
    }
}

#[test]
fn records_that_repeat_after_a_reopening_are_no_progress() {
    let mut tip = TipTracker::new(None);
    let start = Instant::now();
    let stalled = (0..400).filter(|n| {
        let stalls = stalls(&mut tip, Some(7), Some(9), start + *n * SECOND);
        stalls && tip.resolve_stall() > 0
    });
    assert_eq!(stalled.collect::<Vec<_>>(), [61, 122, 183, 244, 305, 366]);
    assert!(tip.is_stuck());
}

#[test]
fn an_iterator_is_dropped_after_three_consecutive_dead_ends() {
    let mut tip = TipTracker::new(None);
    let mut retries = |reply| {
        tip.on_reply(reply, Instant::now());
        tip.may_retry_iterator()
    };
    assert_eq!([dead_end(); 3].map(&mut retries), [true, true, false]);
    let interrupted = [empty(None, 0), dead_end(), dead_end(), empty(None, 0), dead_end()];
    assert_eq!(interrupted.map(retries), [true; 5]);
}

#[test]
fn a_closed_shard_ends_after_two_dropped_iterators() {
    let mut tip = TipTracker::new(None);
    assert_eq!(
        [false, true, false, true].map(|is_final| tip.resolve_dead_end(is_final)),
        [false, false, false, true]
    );
}

#[test]
fn reading_well_past_a_dead_iterator_disproves_it() {
    for (read_to, has_ended) in [(50, true), (159, true), (160, false)] {
        let mut tip = TipTracker::new(None);
        let mut is_empty_then_ends = |secs| {
            tip.on_open();
            tip.on_reply(empty(Some(0), secs), Instant::now());
            tip.on_reply(empty(Some(0), secs), Instant::now());
            tip.resolve_dead_end(true)
        };
        assert!(!is_empty_then_ends(100));
        assert_eq!(is_empty_then_ends(read_to), has_ended, "{read_to}");
    }
}
