//! §size-is-no-fault

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn commit(size: &mut SizeLimit, times: u32, records: usize, actions: usize) {
    (0..times).for_each(|_| size.record_success(Success { records, actions, took: SECOND }));
}

fn succeed_in(size: &mut SizeLimit, times: u32, records: usize, took: Duration) {
    (0..times).for_each(|_| size.record_success(Success { records, actions: 0, took }));
}

/// Each call takes a second, whatever its size.
fn succeed(size: &mut SizeLimit, times: u32, records: usize) {
    succeed_in(size, times, records, SECOND);
}

fn time_out(size: &mut SizeLimit, records: usize) -> usize {
    size.record_excess(records, Excess::Unmeasured)
}

/// Fails twice with 100 records, and has both halves succeed in between.
fn lower_to_50(size: &mut SizeLimit) {
    time_out(size, 100);
    succeed(size, 2, 50);
    time_out(size, 100);
    assert_eq!(size.records(), Some(50));
}

/// Returns how many full calls must succeed until the ceiling is raised.
fn calls_until_raise(size: &mut SizeLimit) -> u32 {
    let records = size.records().unwrap();
    let is_raised = |_: &u32| {
        succeed(size, 1, records);
        size.records() != Some(records)
    };
    (1..=2 * LONGEST_WAIT).find(is_raised).unwrap()
}

#[test]
fn replies_that_fit_set_no_limit() {
    let mut size = SizeLimit::default();
    commit(&mut size, 100, 250, 99);
    assert_eq!((size.records(), size.batch_size(1_000)), (None, 1_000));
}

#[test]
fn a_retry_follows_the_actions_and_halves_if_they_are_not_proportional() {
    let mut size = SizeLimit::default();
    assert_eq!(size.record_excess(100, Excess::Actions(200)), 49);
    assert_eq!(size.record_excess(49, Excess::Actions(100)), 25);
}

#[test]
fn proportional_actions_fill_every_transaction() {
    for (actions_per_record, records) in [(1, 99), (2, 49), (3, 33), (11, 9), (99, 1)] {
        let mut size = SizeLimit::default();
        size.record_excess(1_000, Excess::Actions(1_000 * actions_per_record));
        for _ in 0..100 {
            commit(&mut size, 1, records, records * actions_per_record);
            assert_eq!(size.records(), Some(records));
        }
        assert_eq!(size.batch_size(100), 100 - 100 % records);
    }
}

#[test]
fn headroom_follows_recent_overflows() {
    let mut size = SizeLimit::default();
    for _ in 0..20 {
        size.record_excess(100, Excess::Actions(100));
        commit(&mut size, 1, 50, 50);
    }
    assert_eq!(size.records(), Some(87));
    commit(&mut size, 150, 50, 50);
    assert_eq!(size.records(), Some(99));
}

#[test]
fn second_failure_lowers_the_size_only_if_just_its_halves_have_succeeded() {
    for (successes, limit) in [
        (&[50, 50][..], Some(50)),
        (&[], None),
        (&[25, 25], None),
        (&[50, 50, 100], None),
        (&[50, 50, 100, 50], None),
    ] {
        let mut size = SizeLimit::default();
        assert_eq!(time_out(&mut size, 100), 50);
        successes.iter().for_each(|records| succeed(&mut size, 1, *records));
        assert_eq!(size.records(), None);
        assert_eq!(time_out(&mut size, 100), 50);
        assert_eq!(size.records(), limit, "{successes:?}");
    }
}

#[test]
fn hang_lowers_no_size() {
    let mut size = SizeLimit::default();
    for records in [100, 50, 25, 13, 7, 4] {
        time_out(&mut size, records);
    }
    for records in [2, 2, 3, 6, 12, 25, 50] {
        succeed(&mut size, 1, records);
        assert_eq!(size.records(), None);
    }
}

#[test]
fn size_is_the_half_that_has_succeeded() {
    let mut size = SizeLimit::default();
    time_out(&mut size, 25);
    time_out(&mut size, 13);
    [7, 6, 12].into_iter().for_each(|records| succeed(&mut size, 1, records));
    assert_eq!((time_out(&mut size, 25), size.records()), (12, Some(12)));
}

#[test]
fn each_failed_raise_doubles_the_wait() {
    let mut size = SizeLimit::default();
    lower_to_50(&mut size);
    for wait in [32, 64, 128, 256, 512, 1_024, 1_024] {
        assert!(size.is_settled());
        assert_eq!((calls_until_raise(&mut size), size.records()), (wait, Some(100)));
        time_out(&mut size, 100);
        assert_eq!(size.records(), Some(50));
    }
    calls_until_raise(&mut size);
    assert_eq!(calls_until_raise(&mut size), 32, "a raise that holds ends the long waits");
}

/// The halves take a second each.
#[test]
fn wait_is_short_only_if_the_size_has_succeeded_and_its_halves_are_slower() {
    for (earlier_records, earlier_ms, wait) in
        [(100, 1_000, 2), (100, 1_490, 2), (100, 1_510, 32), (99, 1_000, 32)]
    {
        let mut size = SizeLimit::default();
        succeed_in(&mut size, 1, earlier_records, Duration::from_millis(earlier_ms));
        lower_to_50(&mut size);
        assert_eq!(size.is_settled(), wait == 32);
        assert_eq!(calls_until_raise(&mut size), wait, "{earlier_records} in {earlier_ms} ms");
    }
}

#[test]
fn short_wait_settles_after_four_failed_raises() {
    let mut size = SizeLimit::default();
    succeed(&mut size, 1, 100);
    lower_to_50(&mut size);
    for wait in [2, 4, 8, 16] {
        assert!(!size.is_settled());
        assert_eq!(calls_until_raise(&mut size), wait);
        time_out(&mut size, 100);
    }
    assert!(size.is_settled());
}

#[test]
fn call_that_takes_under_half_as_long_raises_the_size_at_once() {
    for (records, took_ms, limit) in [(50, 499, 100), (50, 500, 50), (49, 1, 50)] {
        let mut size = SizeLimit::default();
        lower_to_50(&mut size);
        succeed_in(&mut size, 1, records, Duration::from_millis(took_ms));
        assert_eq!(size.records(), Some(limit), "{records} in {took_ms} ms");
    }
}

#[test]
fn small_batches_raise_nothing() {
    let mut size = SizeLimit::default();
    lower_to_50(&mut size);
    succeed_in(&mut size, 2 * LONGEST_WAIT, 25, Duration::from_millis(1));
    assert_eq!(size.records(), Some(50));
}

#[test]
fn single_failure_of_the_lowered_size_does_not_delay_its_raise() {
    let mut size = SizeLimit::default();
    lower_to_50(&mut size);
    succeed(&mut size, 16, 50);
    time_out(&mut size, 50);
    succeed(&mut size, 2, 25);
    assert_eq!(calls_until_raise(&mut size), 14);
}

#[test]
fn a_record_that_fails_alone_leaves_the_size_as_it_was() {
    for excess in [Excess::Actions(200), Excess::RepeatedItem, Excess::Unmeasured] {
        let mut size = SizeLimit::default();
        // With this earlier failure, the next one lowers the ceiling.
        time_out(&mut size, 4);
        commit(&mut size, 2, 2, 2);

        size.record_excess(4, excess);
        commit(&mut size, 1, 2, 2);
        size.record_excess(2, excess);
        assert!(size.records().is_some());
        size.record_excess(1, excess);
        assert_eq!(size.records(), None, "{excess:?}");
    }
}

#[test]
fn failures_of_a_bad_record_do_not_count_as_the_first() {
    let mut size = SizeLimit::default();
    time_out(&mut size, 2);
    time_out(&mut size, 1);
    succeed(&mut size, 1, 1);
    time_out(&mut size, 2);
    assert_eq!(size.records(), None);
}

#[test]
fn a_later_bad_record_does_not_undo_a_size_that_succeeded() {
    let mut size = SizeLimit::default();
    lower_to_50(&mut size);
    succeed(&mut size, 2, 50);
    time_out(&mut size, 2);
    time_out(&mut size, 1);
    assert_eq!(size.records(), Some(50));
}
