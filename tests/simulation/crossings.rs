//! Named histories in which features cross. Each starts from the template's defaults, and must keep every promise.

use crate::history::{Played, assert_holds};
use crate::plan::{Fault, Flaw, OnFailure, Plan, Trouble, situations};

fn situation(set_up: fn(&mut Plan)) -> Plan {
    let mut plan = Plan::default_stack();
    set_up(&mut plan);
    plan
}

/// The crashes before a shard's row first says why it stands still.
fn crashes_until_named(played: &Played) -> usize {
    assert!(played.count("is named") > 0);
    let before = played.events.iter().take_while(|event| !event.contains("is named"));
    before.filter(|event| event.contains("is killed")).count()
}

/// The retry limit would give up the next window's records if the crashes counted against them.
#[test]
fn crashing_final_call_is_isolated_delayed_and_shown() {
    let mut plan = situation(situations::crashing_final_call);
    plan.settings.on_failure = OnFailure::Queue;
    plan.settings.retries = Some(1);
    plan.settings.run_ms = 300_000;
    let played = assert_holds(plan);

    assert_eq!(crashes_until_named(&played), 3);
    assert!(played.count(r#""cause": Text("final_call")"#) > 0);
    assert_eq!(played.count("aside"), 0);
}

#[test]
fn filtered_records_do_not_hide_a_crashing_record() {
    let mut plan = situation(situations::crash_among_filtered_records);
    plan.settings.run_ms = 300_000;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

/// In recovery a page has one batch, of which the filter leaves a few records.
#[test]
fn suspect_batch_keeps_its_records_under_a_filter_with_lanes() {
    let mut plan = situation(situations::crash_among_filtered_records);
    plan.settings.lanes = 10;
    plan.settings.run_ms = 300_000;
    plan.workload.backlog = 2_000;
    plan.workload.interval_ms = 1_000;
    plan.trouble_at = -1_000;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

/// The bad record is the 25th, so once its batch has 25 records, four halves in a row succeed.
#[test]
fn bisecting_a_crashing_batch_does_not_start_again() {
    let mut plan = Plan { trouble: Trouble::Record(Flaw::Kills), ..Plan::default_stack() };
    plan.settings.bisects = true;
    plan.settings.run_ms = 300_000;
    plan.workload.shards = 1;
    plan.workload.backlog = 1_000;
    plan.trouble_at = -48_800;
    assert!(crashes_until_named(&assert_holds(plan)) <= 7);
}

/// In this seed, each run has a minute with the shard, which is less than half of its time.
#[test]
fn hanging_call_in_short_runs_is_named() {
    let played = assert_holds(Plan::of_deployment(928));
    assert!(played.count("did not finish") > 0);
}

/// In this seed, the function's timeout leaves each run time for a single call.
#[test]
fn final_call_that_times_out_once_in_each_run_is_named() {
    let played = assert_holds(Plan::of_deployment(102_638));
    assert!(played.count("failed on the final call") > 0);
}

/// In this seed, a run has time for one timeout, and its deadline cuts off the retry.
#[test]
fn final_call_that_times_out_and_is_then_cut_off_is_named() {
    assert!(assert_holds(Plan::of_deployment(206_259)).count("did not finish the final call") > 0);
}

/// In this seed, each run has time for a single timeout, which halves the batch and counts no attempt.
#[test]
fn batch_that_is_halved_once_in_each_run_is_named() {
    let played = assert_holds(Plan::of_deployment(190_836));
    assert!(played.count("the call timed out") > 0);
}

#[test]
fn crashes_do_not_restart_a_quiet_shards_batching_window() {
    for tumbling_window_ms in [0, 60_000] {
        let mut plan = situation(situations::quiet_shard_beside_crashes);
        plan.settings.tumbling_window_ms = tumbling_window_ms;
        plan.settings.poll_ms = 5_000;
        assert_holds(plan);
    }
}

/// In this seed, a function's timeouts on one shard raise the time that a call of the quiet shard needs.
#[test]
fn quiet_shards_batch_is_flushed_in_time_beside_long_calls() {
    assert_holds(Plan::of_deployment(2387));
}

/// In this seed, a deployment leaves a failed record, which the next owner retries first.
#[test]
fn first_batching_window_may_follow_other_batches() {
    assert_holds(Plan::of_deployment(134_720));
}

/// In this seed, a function without a declared timeout makes calls of 10 s, and one shard is quiet.
#[test]
fn relay_keeps_one_run_if_long_calls_end_runs_early() {
    assert_holds(Plan::of_deployment(132_277));
}

/// In this seed, a function's timeout ends a run before its announced release, and the standby has seen one before.
#[test]
fn standby_that_remembers_a_long_call_keeps_waiting() {
    assert_holds(Plan::of_deployment(159_508));
}

#[test]
fn invalid_key_does_not_block_its_lane() {
    let mut plan = situation(situations::invalid_key_with_lanes);
    plan.settings.run_ms = 300_000;
    let played = assert_holds(plan);
    assert!(played.count("RecordInvalid") > 50);
    assert_eq!(played.count("is named"), 0);
}

#[test]
fn lanes_repeat_nothing_despite_invalid_records() {
    assert_holds(situation(situations::invalid_records_with_a_hot_key));
}

/// Each fault lasts longer than a lease, and than the time between two ticks.
#[test]
fn scheduled_runs_recover_from_each_fault_of_the_services() {
    const HISTORIES: usize = 3;
    for first in 0..HISTORIES {
        let mut faults: Vec<_> = Fault::ALL.into_iter().skip(first).step_by(HISTORIES).collect();
        // An edit changes nothing while another fault holds the checkpoints back.
        faults.sort_by_key(|fault| !fault.is_instant());
        let trouble = Trouble::Faults(faults.into_iter().map(|fault| (fault, 90_000)).collect());
        let mut plan = Plan { trouble, ..Plan::default_stack() };
        plan.settings.run_ms = 300_000;
        plan.settings.poll_ms = 5_000;
        plan.workload.interval_ms = 5_000;
        plan.workload.has_second_stream = true;
        assert!(assert_holds(plan).count("an operator") > 0);
    }
}
